#!/bin/bash
# ticketing reads TICKETING_SERVERS and TICKETING_CLIENT_SECRET_FILE.
set -u
work=$(dirname "$0")/work.sh

# Waiters leave their queues. Running commands finish under a renewed lease.
stop() {
    trap '' TERM
    for job in $(jobs -p); do kill "$job" 2>/dev/null; done
    wait
    exit 0
}

repeat() {
    trap stop TERM
    while true; do
        # In the background, because bash defers traps during a foreground command.
        ticketing lock "$@" --wait 60 --lease 10 --keep 1h --loss-signal USR1 -- "$work" &
        wait $! || { "$work" report $?; sleep 0.5; }
    done
}

trap stop TERM
ticketing elect scheduler --value "$SERVICE_NAME" --restart --loss-signal USR1 -- "$work" &
repeat stock &
repeat exports --limit 3 &
wait
