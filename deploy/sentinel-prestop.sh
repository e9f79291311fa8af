#!/bin/sh
# Hands a Sentinel service to a replica before its primary stops, so that no write is lost and
# redismutex makes no failover pause. Run it alongside each server, under `timeout 25`, and stop the
# server when it ends. It needs Redis 6.2 or Valkey, and a Sentinel that outlives it.
#
#   REDISMUTEX_URL             the clients' URL with logins and the greatest acknowledged_by
#   PRESTOP_OTHER_URLS         such a URL for each other database with locks, separated by spaces
#   PRESTOP_SERVICE            the name of the service; mymaster
#   PRESTOP_PORT               the port of this host's server; 6379
#   PRESTOP_PASSWORD           the servers' password, which also replaces {password} in a URL
#   PRESTOP_SENTINEL_HOST      the host of a Sentinel; 127.0.0.1
#   PRESTOP_SENTINEL_PORT      its port; 26379
#   PRESTOP_SENTINEL_PASSWORD  its password, which also replaces {sentinel_password} in a URL
#   PRESTOP_PASSWORD_FILE, PRESTOP_SENTINEL_PASSWORD_FILE  files to read those passwords from
#   PRESTOP_CLI                redis-cli, or such as "valkey-cli --tls --cacert /tls/ca.crt"
#   PRESTOP_STEP               the seconds for one step, a fifth of the longest write pause; 2
#   PRESTOP_LOG                a file that gets the messages too; a container's log is /proc/1/fd/1
#
# It exits with 0 after a proved failover, and on a replica. It exits with 69 if it began no
# failover because a login, a tool or CLIENT PAUSE is unavailable: only then may another hook run.
# Otherwise it says why it gave up, and exits with 1.

: "${REDISMUTEX_URL:?set it to the URL that the clients use}"
set -f # a URL is no file pattern
service=${PRESTOP_SERVICE:-mymaster}
step=${PRESTOP_STEP:-2}
client=${PRESTOP_CLI:-redis-cli}
old_id= # this server's replication id, once it is known to be the primary

main() {
  trap 'give_up "stopped before the end, so a failover pause may follow"' INT TERM
  read_settings
  started_at=$(now)
  own=$(server INFO 2>&1)
  role=$(field role "$own") ||
    fail "$own" "no reply to INFO: check PRESTOP_PORT, PRESTOP_PASSWORD and PRESTOP_CLI"
  if [ "$role" != master ]; then
    record_primary
    exit 0
  fi
  identify_primary
  record_primary
  within 4 "$started_at" lags_are_settled
  pause_writes
  fail_over
  prove_and_redirect
}

# The steps

read_settings() {
  for tool in "${client%% *}" timeout date sleep grep sed sort tr; do
    has "$tool" || fall_back "$tool is not in PATH"
  done
  [ -z "$PRESTOP_SENTINEL_PASSWORD_FILE" ] ||
    PRESTOP_SENTINEL_PASSWORD=$(tr -d '\r' <"$PRESTOP_SENTINEL_PASSWORD_FILE") ||
    fall_back "cannot read PRESTOP_SENTINEL_PASSWORD_FILE"
  [ -z "$PRESTOP_PASSWORD_FILE" ] || PRESTOP_PASSWORD=$(tr -d '\r' <"$PRESTOP_PASSWORD_FILE") ||
    fall_back "cannot read PRESTOP_PASSWORD_FILE"
}

identify_primary() {
  watched=$(sentinel MASTER 2>&1)
  primary >/dev/null ||
    fail "$watched" "the Sentinel names no primary: check PRESTOP_SERVICE and PRESTOP_SENTINEL_*"
  { run_id=$(field run_id "$own") && contains "$watched" "$run_id"; } ||
    give_up "the Sentinel has another server as the primary"
  # Late in somebody else's failover, `primary` already prints the successor.
  # shellcheck disable=SC2005,SC2046 # the outer echo joins the two lines
  old=$(echo $(echo "$watched" | sed -n '/^ip$/{n;p;}; /^port$/{n;p;}'))
  old_id=$(field master_replid "$own")
}

# The proof needs this record. One that is first made after the replicas' restart begins a pause.
# It fails during an earlier pause, and that is fine.
record_primary() {
  for url in "$REDISMUTEX_URL" $PRESTOP_OTHER_URLS; do
    ! has redismutex || with_url "$url" timeout $((step + 1)) redismutex pause --prove >/dev/null
  done
}

pause_writes() {
  # A replication ping after the promotion would count as a write that the new primary lacks.
  period=$(server CONFIG GET repl-ping-replica-period | sed -n 2p)
  if [ -n "$period" ]; then
    trap 'server CONFIG SET repl-ping-replica-period "$period" >/dev/null' EXIT
    server CONFIG SET repl-ping-replica-period 3600 >/dev/null
  fi
  paused_at=$(now)
  reply=$(server CLIENT PAUSE $((5000 * step)) WRITE)
  [ "$reply" = OK ] || fail "$reply" "CLIENT PAUSE is refused"
}

# Once a failover may be under way, writes stay paused: this server would acknowledge and lose them.
fail_over() {
  within 1 "$paused_at" successor_has_all && obstacle=
  if ! failover_has_begun; then
    [ "$new" = "$old" ] || give_up "the Sentinel no longer answers"
    [ -z "$obstacle" ] || resume_and_give_up "$obstacle"
    is_within 2 "$paused_at" || resume_and_give_up "too little of the write pause is left"
    reply=$(sentinel FAILOVER)
    case $reply in
      OK | INPROG* | "") ;;
      *) resume_and_give_up "SENTINEL FAILOVER is refused: $reply" ;;
    esac
  fi
  within 3 "$paused_at" primary_has_changed || give_up "no replica was promoted in time"

  # Left to the Sentinels, this server would resync in full, and could then prove nothing.
  # shellcheck disable=SC2086 # the host and the port are two arguments
  server REPLICAOF $new | grep -q ^OK || give_up "REPLICAOF is refused"
  server CLIENT UNPAUSE >/dev/null
  say "handed over to $new"
}

prove_and_redirect() {
  # The proof may need a replica that the Sentinel has skipped.
  until try_proof; do
    redirect_followers
    sleep 1
  done
  within 10 "$started_at" redirect_followers || say "could not redirect:$followers"
  # A silent replica keeps the Sentinel's failover open for long.
  ! is_within 10 "$started_at" || within 1 "$(now)" sentinel_is_idle
  [ -z "$no_proof" ] || give_up "no proof: $no_proof"
  say "no failover pause remains"
}

# Fails if another try may help. One database without a proof must not keep the others from theirs.
try_proof() {
  has redismutex || { no_proof="redismutex is not in PATH"; return 0; }
  no_proof='' should_retry=''
  for url in "$REDISMUTEX_URL" $PRESTOP_OTHER_URLS; do
    { error=$(with_url "$url" redismutex pause --prove 2>&1 >&3); } 3>&1
    case $? in
      0) ;;
      1 | 69) should_retry=yes ;; # a pause or an outage, which may pass
      *) no_proof="check the logins and settings in the URLs" ;;
    esac
    [ -z "$error" ] || say "$error"
  done
  [ -z "$should_retry" ]
}

# Removes those from $followers that need nothing more, and fails if any remain.
redirect_followers() {
  followers=$(for it in $followers; do redirect "$it" || printf ' %s' "$it"; done)
  [ -z "$followers" ]
}

# Points the replica at $1 to the new primary, and fails if it is too early to decide. The address
# may by now be another server's, which REPLICAOF would wipe.
redirect() {
  [ "${1##*:}" != 0 ] || return 0 # a sync tool without a port
  new_id=$(successor_id "${new% *}:${new#* }")
  its=$(peer "$1" INFO replication)
  case $its in ERR* | NOPERM* | *role:master*) return 0 ;; esac # a sync tool, or a primary
  its_id=$(field master_replid "$its") && [ "$its_id" != "$old_id" ] || return 1
  [ "$(field master_host "$its") $(field master_port "$its")" != "$new" ] || return 0
  named=$(primary) || return 1
  [ "$named" = "$new" ] || return 0
  [ -n "$new_id" ] || return 1
  [ "$(field role "$its") $its_id" = "slave $new_id" ] || return 0
  # shellcheck disable=SC2086 # the host and the port are two arguments
  say "redirecting $1: $(peer "$1" REPLICAOF $new)"
}

# The checks

# The Sentinel ranks replicas by offsets that are up to 10 s old. Until a replica has been silent
# for that long, it may look as good as the others.
lags_are_settled() { ! server INFO replication | grep -Eq 'online,.*lag=([3-9]|10)(,|$)'; }

# Whether the replica that the Sentinel will promote has every write. If not, $obstacle says why.
successor_has_all() {
  obstacle="a replica lags, or there is none"
  own=$(server INFO replication)
  followers=$(live_replicas '[0-9]*')
  written=$(field master_repl_offset "$own") && [ -n "$followers" ] &&
    [ "$(live_replicas "$written")" = "$followers" ] || return 1

  obstacle="the Sentinel would promote a replica that lags, or none"
  ranked=$(candidates)
  [ -n "$ranked" ] || return 1
  [ -n "$(strays "$ranked")" ] || return 0
  for it in $(echo "$ranked" | sed -n "s/^${ranked%% *} //p"); do
    its=$(peer "$it" INFO replication)
    [ "$(field master_replid "$its") $(field slave_repl_offset "$its")" = "$old_id $written" ] &&
      return 0
  done
  return 1
}

# A failover on top of somebody else's would lose the writes of the primary in between.
failover_has_begun() {
  if [ -n "$old_id" ]; then
    own=$(server INFO replication)
    # A promotion closes the other Sentinels' connections to that replica.
    for it in $(strays "$(candidates or_disconnected)"); do
      successor_id "$it" >/dev/null && return 0
    done
  fi
  ! sentinel_is_idle || { [ -n "$old_id" ] && primary_has_changed; }
}
sentinel_is_idle() { ! contains "$(sentinel MASTER)" failover_in_progress; }
# Leaves the Sentinel's answer in $new.
primary_has_changed() { new=$(primary) && [ "$new" != "$old" ]; }

# The queries

# Prints the addresses of the replicas in $own that have acknowledged the offset $1 within 5 s.
live_replicas() {
  echo "$own" |
    sed -En "s/^slave[0-9]+:ip=(.*),port=([0-9]+),state=online,offset=$1,lag=[0-5](,.*)?$/\1:\2/p"
}
# Prints the priority and address of each replica that the Sentinel may promote, preferred first.
# With an argument, it includes those to which the Sentinel has just lost its connection.
candidates() {
  sentinel REPLICAS | while read -r name && read -r value; do
    case $name in
      ip) host=$value is_fit=yes ;;
      port) port=$value ;;
      flags) case $1:$value in *_down* | :*disconnected*) is_fit= ;; esac ;;
      last-ok-ping-reply) [ "$value" -le 5000 ] || is_fit= ;;
      *-priority) [ -z "$is_fit" ] || [ "$value" = 0 ] || echo "$value $host:$port" ;;
    esac
  done | sort -n
}
# Prints the addresses of the candidates $1 that are no live replicas of this server.
strays() {
  live=" $(live_replicas '[0-9]*' | tr '\n' ' ')"
  echo "$1" | while read -r _ address; do contains "$live" " $address " || echo "$address"; done
}
# Prints the replication id of the server at $1, and fails unless it has taken over from this one.
successor_id() {
  set -- "$(peer "$1" INFO replication)"
  [ "$(field role "$1") $(field master_replid2 "$1")" = "master $old_id" ] &&
    field master_replid "$1"
}
# Prints the primary's host and port, and fails after any other reply.
# shellcheck disable=SC2046 # the reply is split into its words
primary() { set -- $(sentinel GET-MASTER-ADDR-BY-NAME) && [ $# = 2 ] && echo "$1 $2"; }
# Prints the value of $1 in the INFO reply $2, and fails if there is none.
field() { echo "$2" | sed -n "s/^$1://p" | grep .; }

# Passwords go through the environment, where `ps` does not show them.
cli() (
  unset REDISCLI_AUTH VALKEYCLI_AUTH
  [ -z "$1" ] || export REDISCLI_AUTH="$1"
  shift
  # shellcheck disable=SC2086 # PRESTOP_CLI may have options
  timeout "$step" $client "$@" | tr -d '\r'
)
server() { cli "$PRESTOP_PASSWORD" -p "${PRESTOP_PORT:-6379}" "$@"; }
peer() (
  address=$1
  shift
  cli "$PRESTOP_PASSWORD" -h "${address%:*}" -p "${address##*:}" "$@" 2>/dev/null
)
sentinel() {
  cli "$PRESTOP_SENTINEL_PASSWORD" -h "${PRESTOP_SENTINEL_HOST:-127.0.0.1}" \
    -p "${PRESTOP_SENTINEL_PORT:-26379}" SENTINEL "$1" "$service"
}
# shellcheck disable=SC2030 # the URL with its passwords is meant for this subshell alone
with_url() (
  REDISMUTEX_URL=$1
  shift
  fill_url '{password}' "$PRESTOP_PASSWORD"
  fill_url '{sentinel_password}' "$PRESTOP_SENTINEL_PASSWORD"
  exec "$@"
)
# shellcheck disable=SC2031 # it runs in the subshell of with_url
fill_url() {
  while contains "$REDISMUTEX_URL" "$1"; do
    encoded=$(for byte in $(printf %s "$2" | od -An -v -tx1); do printf %s "%$byte"; done)
    REDISMUTEX_URL=${REDISMUTEX_URL%%"$1"*}$encoded${REDISMUTEX_URL#*"$1"}
  done
}

# Waiting and ending

has() { command -v "$1" >/dev/null; }
contains() { case $1 in *"$2"*) ;; *) return 1 ;; esac; }
now() { date +%s; }
is_within() { [ "$(now)" -le $(($2 + $1 * step)) ]; }
# Repeats the check $3 until $1 steps after the time $2.
within() {
  until $3; do
    is_within "$1" "$2" || return 1
    sleep 0.1
  done
}
say() {
  echo "sentinel-prestop: $1" >&2
  [ -z "$PRESTOP_LOG" ] || echo "sentinel-prestop: $1" >>"$PRESTOP_LOG" || true
}
give_up() { say "$1"; exit 1; }
resume_and_give_up() { server CLIENT UNPAUSE >/dev/null; give_up "$1"; }
fall_back() {
  say "$1"
  ! failover_has_begun 2>/dev/null || give_up "another failover has begun"
  exit 69
}
# Ends with the message $2. Only a lasting refusal in the reply $1 allows another hook.
fail() {
  [ -z "$1" ] || say "$(echo "$1" | sed 1q)"
  case $1 in
    *NOAUTH* | *WRONGPASS* | NOPERM* | "ERR "[Uu]nknown* | "ERR syntax"*) fall_back "$2" ;;
    *) give_up "$2" ;;
  esac
}

main
