#!/bin/bash
# The program of the client pods in kubernetes.sh. All of them append to one journal, which `check_journal` reads.
set -u
log() { echo "$* $HOSTNAME" >>/journal/lines; }

if [ "${1:-}" = work ]; then
    log start "$TICKETING_KEY" "$TICKETING_TOKEN"
    sleep "$2"
    log end "$TICKETING_KEY" "$TICKETING_TOKEN"
    exit
fi

# These two never return unless they fail: one pod has the lock, and the other waits for it.
{ ticketing elect scheduler --value "$HOSTNAME" -- "$0" work infinity; log error scheduler $?; } &
{ ticketing hold singleton --lease 10 --wait 24h -- "$0" work infinity; log error singleton $?; } &
while true; do
    # A new process has no cached address, so its wait must cover the DNS outage.
    ticketing hold counter --lease 10 --wait 4m -- "$0" work 1 || { log error counter $?; sleep 1; }
done
