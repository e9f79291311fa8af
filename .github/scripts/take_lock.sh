#!/bin/sh
# Takes a lock with the installed wheel's library and its command line, on a server of its own.
set -eu

directory=$(mktemp -d)
redis-server --port 0 --unixsocket "$directory/socket" --dir "$directory" --save '' >/dev/null &
server=$!
trap 'kill "$server"' EXIT
until [ -S "$directory/socket" ]; do
  kill -0 "$server"
  sleep 1
done
export REDISMUTEX_URL="redis+unix://$directory/socket"

python - <<'PYTHON'
import os
import time

from redismutex import RedisMutex

url = os.environ["REDISMUTEX_URL"]
guard = RedisMutex(url, expiry=3, renew=True).acquire("wheel")
time.sleep(4)  # Only a renewed lease lasts this long.
assert RedisMutex(url).try_acquire("wheel") is None
guard.release()
PYTHON
python -m redismutex run -n wheel echo "the wheel takes locks"
