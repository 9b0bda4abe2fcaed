#!/bin/bash
# Sourced by the other scripts.
exec 3>>"$REPORT"

# Sets `now` to the Unix time in milliseconds.
read_clock() { now=$((${EPOCHREALTIME//[.,]/} / 1000)); }

report() {
    read_clock
    echo "$now $*" >&3
}

wait_for_go() { until [[ -e $REPORT.go ]]; do sleep 0.05; done; }
