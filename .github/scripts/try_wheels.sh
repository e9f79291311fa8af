#!/bin/sh
# Usage: try_wheels.sh PYTHON WHEEL...
# Installs each wheel into an environment of its own, and takes a lock with it. PYTHON runs the
# wheel with the stable ABI. Any other needs its own interpreter on the PATH, such as python3.14t.
set -eu

stable_python=$1
shift
: "${1:?name at least one wheel}"
for wheel; do
  case $wheel in
    *-abi3-*) python=$stable_python ;;
    *) python=$(basename "$wheel" | cut -d - -f 4 | sed 's/^cp3/python3./') ;;
  esac
  echo "$wheel, with $python"
  environment=$(mktemp -d)
  "$python" -m venv "$environment"
  "$environment/bin/pip" install --quiet --disable-pip-version-check "$wheel"
  # Free-threaded Python warns of an extension that needs the GIL.
  "$environment/bin/python" -W error -c "import redis, redismutex"
  PATH="$environment/bin:$PATH" sh "$(dirname "$0")/take_lock.sh"
  rm -r "$environment"
done
