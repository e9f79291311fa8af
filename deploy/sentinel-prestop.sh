#!/bin/sh
# Hands a Sentinel service to a replica before its primary stops, so that no write is lost and
# redismutex makes no failover pause. Run it beside the server, under `timeout 25`, and stop the
# server when it ends. It needs Redis 6.2 or Valkey, and a Sentinel that outlives it.
#
#   REDISMUTEX_URL             the clients' URL with logins and the greatest acknowledged_by
#   PRESTOP_OTHER_URLS         such a URL for each other database with locks, separated by spaces
#   PRESTOP_SERVICE            the name of the service; mymaster
#   PRESTOP_PORT               the port of this host's server; 6379
#   PRESTOP_PASSWORD           its password
#   PRESTOP_SENTINEL_HOST      the host of a Sentinel; 127.0.0.1
#   PRESTOP_SENTINEL_PORT      its port; 26379
#   PRESTOP_SENTINEL_PASSWORD  its password
#   PRESTOP_CLI                redis-cli, or such as "valkey-cli --tls --cacert /tls/ca.crt"
#   PRESTOP_STEP               the seconds for one step, a fifth of the longest write pause; 2
#
# It exits with 0 after a proved failover, and on a replica. Otherwise it says why it gave up.

: "${REDISMUTEX_URL:?set it to the URL that the clients use}"
set -f # a URL is no file pattern
url=$REDISMUTEX_URL
service=${PRESTOP_SERVICE:-mymaster}
step=${PRESTOP_STEP:-2}

# The password goes through the environment, where `ps` does not show it.
cli() (
  unset REDISCLI_AUTH VALKEYCLI_AUTH
  [ -z "$1" ] || export REDISCLI_AUTH="$1"
  shift
  timeout "$step" ${PRESTOP_CLI:-redis-cli} "$@"
)
server() { cli "$PRESTOP_PASSWORD" -p "${PRESTOP_PORT:-6379}" "$@"; }
sentinel() {
  cli "$PRESTOP_SENTINEL_PASSWORD" -h "${PRESTOP_SENTINEL_HOST:-127.0.0.1}" \
    -p "${PRESTOP_SENTINEL_PORT:-26379}" SENTINEL "$1" "$service"
}
# Prints what follows $1 in the lines of INFO, and fails if there is nothing.
info() { server INFO | tr -d '\r' | sed -n "s/^$1//p" | grep .; }
# Prints the primary's host and port, and fails after any other reply.
primary() { set -- $(sentinel GET-MASTER-ADDR-BY-NAME) && [ $# = 2 ] && echo "$1 $2"; }

replicas_have_all() {
  written=$(info master_repl_offset:) &&
    [ "$(info 'slave.*online,offset=' | cut -d, -f1 | sort -u)" = "$written" ]
}
primary_has_changed() { new=$(primary) && [ "$new" != "$old" ]; }
# Repeats the check $2 until $1 steps after the start of the write pause.
within() {
  until $2; do
    [ "$(date +%s)" -le $((paused_at + $1 * step)) ] || return 1
    sleep 0.1
  done
}
give_up() { echo "sentinel-prestop: $1" >&2; exit 1; }
resume_and_give_up() { server CLIENT UNPAUSE >/dev/null; give_up "$1"; }
trap 'give_up "stopped before the end, so a failover pause may follow"' INT TERM

role=$(info role:) || give_up "no reply to INFO: check PRESTOP_PORT, PRESTOP_PASSWORD and PRESTOP_CLI"
[ "$role" = master ] || exit 0
old=$(primary) || give_up "the Sentinel names no primary: check PRESTOP_SERVICE and PRESTOP_SENTINEL_*"
run_id=$(info run_id:) && sentinel MASTER | grep -q "$run_id" ||
  give_up "the Sentinel has another server as the primary"
command -v redismutex >/dev/null || give_up "redismutex is not in PATH"

# Records this primary, which the proof needs. It fails during an earlier pause, and that is fine.
for REDISMUTEX_URL in "$url" $PRESTOP_OTHER_URLS; do
  timeout $((step + 1)) redismutex pause --prove >/dev/null
done

# A replication ping after the promotion would count as a write that the new primary lacks.
period=$(server CONFIG GET repl-ping-replica-period | sed -n 2p)
if [ -n "$period" ]; then
  trap 'server CONFIG SET repl-ping-replica-period "$period" >/dev/null' EXIT
  server CONFIG SET repl-ping-replica-period 3600 >/dev/null
fi

paused_at=$(date +%s)
[ "$(server CLIENT PAUSE $((5000 * step)) WRITE)" = OK ] || give_up "CLIENT PAUSE is refused"
within 1 replicas_have_all || resume_and_give_up "a replica lags, or there is none"

# Once a failover may be under way, writes stay paused: this server would acknowledge and lose them.
reply=$(sentinel FAILOVER)
case $reply in
  OK | INPROG* | "") ;;
  *) resume_and_give_up "SENTINEL FAILOVER is refused: $reply" ;;
esac
within 3 primary_has_changed || give_up "no replica was promoted in time"

# Left to the Sentinels, this server would resync in full, and could then prove nothing.
server REPLICAOF $new | grep -q ^OK || give_up "REPLICAOF is refused"
server CLIENT UNPAUSE >/dev/null

# One database without a proof must not keep the others from theirs.
until
  failures=
  for REDISMUTEX_URL in "$url" $PRESTOP_OTHER_URLS; do
    redismutex pause --prove || failures="$failures $?"
  done
  [ -z "$failures" ]
do
  case "$failures " in
    *" 1 "* | *" 69 "*) sleep 1 ;; # a pause or an outage, which may pass
    *) give_up "no proof: check the logins and settings in the URLs" ;;
  esac
done

# This Sentinel has yet to redirect the other replicas.
while sentinel MASTER | grep -q failover_in_progress; do sleep 1; done
