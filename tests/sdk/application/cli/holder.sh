#!/bin/bash
# Three callers that run the `ticketing hold` calls which the store assigns. `holder.sh work ID` is their command.
set -u

if [[ ! $STORE_ADDRESS =~ ^(127\.[0-9]+\.[0-9]+\.[0-9]+):([0-9]+)$ ]]; then
    echo "STORE_ADDRESS must be a loopback address with a port: $STORE_ADDRESS" >&2
    exit 2
fi
store=/dev/tcp/${BASH_REMATCH[1]}/${BASH_REMATCH[2]}

ask() {
    { echo "$*" >&3 && read -r reply <&3; } 3<>"$store" || exit
}

if [[ ${1-} == work ]]; then
    trap '' TERM
    ask work "$2" "$TICKETING_TOKEN"
    exit 0
fi

repeat() {
    kinds=([0]=ok [102]=timeout busy not_connected indeterminate not_held insufficient_lease [110]=auth tls wrong_domain)
    while true; do
        ask next "$SERVICE_NAME"
        read -r verb id key <<<"$reply"
        flags=()
        [[ $verb == try ]] && flags=(--wait 0 --hold-at-least 60)
        message=$(ticketing hold "$key" "${flags[@]}" -- bash "$0" work "$id" 2>&1)
        code=$?
        kind=${kinds[code]-other}
        [[ $verb == try && $kind == timeout ]] && kind=skipped
        ask outcome "$id" "$kind" "exit code $code: ${message//$'\n'/ }"
    done
}

for _ in 1 2 3; do repeat & done
# A caller exits only if the store has failed.
wait -n
exit 1
