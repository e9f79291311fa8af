#!/bin/sh
# Runs its arguments as on a Mac: without /proc, with a working ps, and with 256 open files.
# Only the mounts of a private namespace change.
exec unshare --map-root-user --mount sh -ec '
# The ps of Linux reads /proc, so it runs in a copy of the mounts that still has one.
mount -t tmpfs none /tmp
mkdir /tmp/copy
mount --rbind / /tmp/copy
printf "#!/bin/sh\nexec %s /proc/copy /bin/ps \"\$@\"\n" \
    "$(PATH=$PATH:/usr/sbin command -v chroot)" > /tmp/ps
chmod 755 /tmp/ps
mount --bind /tmp/ps /bin/ps
# This uncovers /tmp again, and hides /proc.
mount --no-mtab --move /tmp /proc
ulimit -S -n 256
exec "$@"' host "$@"
