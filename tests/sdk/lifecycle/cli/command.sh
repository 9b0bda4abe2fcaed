#!/bin/bash
# The block or term. Its worker runs under `timeout`, and therefore in another process group.
set -u
# shellcheck source-path=SCRIPTDIR
source ./report.sh

[[ -e $REPORT.pid ]] && exit
echo "$PPID" >"$REPORT.pid"
report start

if [[ $CASE == stdio ]]; then
    exec </dev/null >/dev/null 2>&1
    echo output
    echo error >&2
elif [[ $CASE == busy ]]; then
    for _ in $(seq "$(nproc)"); do bash worker.sh & done
fi
timeout 1h bash worker.sh &

case $CASE in
failure) wait_for_go && exit 1 ;;
exit) wait_for_go && exit 3 ;;
subtask)
    # A term steps down by exiting. A block stops its client.
    if [[ $FORM == term ]]; then target=$$; else target=$PPID; fi
    (wait_for_go && kill "$target")
    ;;
fork)
    until [[ -e $REPORT.go ]]; do
        report fork
        if ticketing hold "$KEY.child" -- true; then report child ok; else report child error "exit code $?"; fi
        sleep 0.2
    done
    ;;
esac
wait
