#!/bin/bash
# Runs command.sh under `ticketing hold` (argument `block`) or `elect` (`term`), as the guide's service does.
set -u
# shellcheck source-path=SCRIPTDIR
source ./report.sh
PATH=$TARGET/debug:$PATH
export FORM=$1

stop() {
    trap '' TERM
    kill "$job"
    deadline=$((SECONDS + 4))
    while [[ $(jobs -pr) ]] && ((SECONDS < deadline)); do sleep 0.1; done
    for job in $(jobs -pr); do kill -KILL "$job"; done
    exit 0
}

if [[ $FORM == block ]]; then
    line=(hold "$KEY")
else
    line=(elect "$KEY" --value cli)
    # With --restart, the command cannot end the process.
    [[ $CASE == exit ]] || line+=(--restart)
fi
line+=(--lease "$LEASE" --grace 2 --loss-signal USR1 -- bash command.sh)

trap stop TERM
if [[ $CASE == stdio ]]; then
    ticketing "${line[@]}" <&- >&- 2>&- &
else
    ticketing "${line[@]}" &
fi
job=$!
if [[ $CASE == cancel ]]; then
    wait_for_go
    kill "$job"
fi
wait "$job"
code=$?
[[ $CASE == exit ]] && exit "$code"

if [[ $FORM == block ]]; then
    if ((code == 0)); then report result ok; else report result error "exit code $code"; fi
    if ticketing hold "$KEY.again" -- true; then report again ok; else report again error "exit code $?"; fi
fi
exec sleep 600
