#!/bin/sh
# Appends ten lines under the lock `ledger`. Run several instances concurrently.
# Usage: take-turns.sh LEDGER. TICKETING_SERVERS lists the servers.
set -eu

for _ in 1 2 3 4 5 6 7 8 9 10; do
    ticketing hold ledger -- sh -eu -c '
        ledger=$1
        [ -e "$ledger" ] || touch "$ledger"
        last=$(tail -n 1 "$ledger")
        set -- ${last:-0 0}
        if [ "$TICKETING_TOKEN" -le "$2" ]; then
            echo "token $TICKETING_TOKEN is stale: the ledger has seen $2" >&2
            exit 1
        fi
        echo "$(($1 + 1)) $TICKETING_TOKEN shell" >> "$ledger"
    ' sh "$1"
done
