# One host: it asks for its run again and again, and notes what came of it.
#
# Arguments: the program, the URL of the server, a directory that all hosts share. FAKETIME says by
# how much this host's wall clock is wrong; the notes are by the right one.
hostname "$HOST"
command='echo "run $REDISMUTEX_DUE_AT $HOST $(date +%s)" >> "$0/runs"; sleep 0.03'
while :; do
    began=$EPOCHREALTIME
    # Two commands at one time: the second finds the file locked. The system unlocks it when a
    # command ends, whatever ended it.
    LD_PRELOAD=$CLOCK REDISMUTEX_URL=$2 "$1" once --every 500ms --expiry 400ms --json report -- \
        flock --nonblock --conflict-exit-code 99 "$3/alone" sh -c "$command" "$3" 2>> "$3/told-$HOST"
    echo "ask $began $EPOCHREALTIME $? $HOST" >> "$3/asks"
    sleep 0.1
done
