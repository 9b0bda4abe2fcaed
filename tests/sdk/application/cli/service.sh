#!/bin/bash
# ticketing reads TICKETING_SERVERS and TICKETING_CLIENT_SECRET_FILE.
set -u
work=$(dirname "$0")/work.sh

# Waiters leave their queues. Running commands get $1 seconds to finish under a renewed lease.
stop() {
    trap '' TERM
    for job in $(jobs -p); do kill "$job" 2>/dev/null; done
    deadline=$((SECONDS + $1))
    while [[ $(jobs -pr) ]] && ((SECONDS < deadline)); do sleep 0.1; done
    # If ticketing is killed, its watchdog kills the command, and the lease expires.
    for job in $(jobs -pr); do kill -KILL "$job"; done
    exit 0
}

repeat() {
    trap 'stop 25' TERM
    while true; do
        # In the background, because bash defers traps during a foreground command.
        ticketing "$@" --loss-signal USR1 -- "$work" &
        wait $! || { "$work" report $?; sleep 0.5; }
    done
}

trap 'stop 28' TERM
repeat elect scheduler --value "$SERVICE_NAME" --restart &
repeat hold stock --lease 10 &
repeat hold exports --limit 3 --lease 10 &
wait
