#!/bin/bash
# Reports the signals that it has received, until its case lets it finish.
set -u
# shellcheck source-path=SCRIPTDIR
source ./report.sh

state=held
trap '[[ $state == lost ]] || state=stop' TERM
trap 'state=lost' USR1

stopped_at=
while true; do
    read_clock
    checked=$state
    echo "$now step $checked" >&3
    [[ $checked == stop ]] && : "${stopped_at:=$now}"
    [[ $checked == lost && $CASE != hang ]] && break
    case $CASE in
    hang) ;;
    failure | exit | subtask) [[ $stopped_at ]] && break ;;
    cancel | sigterm) [[ $stopped_at ]] && ((now > stopped_at + 1000)) && break ;;
    *) [[ -e $REPORT.go ]] && break ;;
    esac
    if [[ $CASE == busy ]]; then for ((n = 0; n < 20000; n++)); do :; done; else sleep 0.05; fi
done
report "done"
