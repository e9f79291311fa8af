#!/bin/sh
# Runs jobs under `redismutex run` as PID 1, in a root whose only other program is busybox.
# Usage: pid_1.sh REDISMUTEX UNPACKED, where UNPACKED has the files of Debian's busybox-static.
# REDISMUTEX_URL names the Unix socket of a private server.

# The job's own shell expands the variables in single quotes.
# shellcheck disable=SC2016
set -eu
redismutex=$1
unpacked=$2
socket=${REDISMUTEX_URL#redis+unix://}

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
mkdir "$root/bin" "$root/dev" "$root/proc"
touch "$root/dev/null" "$root/socket"
cp "$redismutex" "$root/bin"
# Left in place, this busybox could be on the PATH of the gate, whose tests expect the usual one.
find "$unpacked" -path '*/bin/busybox' -exec mv {} "$root/bin" ';'
"$root/bin/busybox" --install "$root/bin"

enter='
mount --bind /dev/null "$1/dev/null"
mount --bind "$2" "$1/socket"
mount -t proc proc "$1/proc"
exec env -i PATH=/bin REDISMUTEX_URL=redis+unix:///socket \
    "$1/bin/chroot" "$1" redismutex run --nonblock job -c "$3"'

# Usage: expect CODE CLAIM JOB. No job waits, so each also shows that the last one freed the lock.
expect() {
    code=0
    output=$(timeout --signal=KILL 120 unshare --map-root-user --mount --pid --kill-child \
        sh -ec "$enter" sh "$root" "$socket" "$3" 2>&1) || code=$?
    if [ "$code" != "$1" ]; then
        printf '%s\n' "$output" "as PID 1, \"$2\" exited with $code instead of $1" >&2
        exit 1
    fi
    echo "  as PID 1 with busybox: $2"
}

expect 42 'the job holds the lock, and its exit code is passed on' '
    grep -q redismutex /proc/1/comm && redismutex run -n -E 42 job -- true'
expect 43 'TERM reaches the job' '
    trap "exit 43" TERM
    kill -TERM 1
    while :; do sleep 0.1; done'
expect 0 'an orphan is reaped' '
    orphan=$(sleep 0.2 & echo $!)
    while [ -e "/proc/$orphan" ]; do sleep 0.1; done'
expect 79 'a loss stops the job' '
    redismutex release --force --yes job && sleep 600'
