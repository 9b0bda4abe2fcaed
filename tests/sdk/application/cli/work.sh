#!/bin/bash
# The application logic of service.sh. `work.sh` works under a lock; `work.sh report CODE` reports a failure.
# `work.sh calls` makes the `ticketing hold` calls that the store assigns.
set -u
state=running
is_lost=false
trap 'state=stopping' TERM
trap 'is_lost=true' USR1

if [[ ! $STORE_ADDRESS =~ ^(127\.[0-9]+\.[0-9]+\.[0-9]+):([0-9]+)$ ]]; then
    echo "STORE_ADDRESS must be a loopback address with a port: $STORE_ADDRESS" >&2
    exit 2
fi
exec 3<>"/dev/tcp/${BASH_REMATCH[1]}/${BASH_REMATCH[2]}" || exit

request() {
    echo "$*" >&3 || exit
    read -r reply <&3 || exit
}

kinds=([102]=timeout busy not_connected indeterminate not_held insufficient_lease [110]=auth tls wrong_domain)

case ${1-} in
report)
    request error "$SERVICE_NAME" "${kinds[$2]-other}" "ticketing exited with $2"
    exit
    ;;
calls)
    for _ in 1 2 3; do bash "$0" caller & done
    # A caller exits only if the store has failed.
    wait -n
    exit 1
    ;;
caller)
    kinds[0]=ok
    while true; do
        request next "$SERVICE_NAME"
        read -r verb id key <<<"$reply"
        flags=()
        [[ $verb == try ]] && flags=(--wait 0 --hold-at-least 60)
        message=$(ticketing hold "$key" "${flags[@]}" -- bash "$0" block "$id" 2>&1)
        code=$?
        kind=${kinds[code]-other}
        [[ $verb == try && $kind == timeout ]] && kind=skipped
        request outcome "$id" "$kind" "exit code $code: ${message//$'\n'/ }"
    done
    ;;
block)
    trap '' TERM
    request work "$2" "$TICKETING_TOKEN"
    exit 0
    ;;
esac

request start "$SERVICE_NAME" "$TICKETING_KEY" "$TICKETING_TOKEN" "$TICKETING_GENERATION" "$TICKETING_SHARE_SLOT"
until [[ $reply == "done" ]]; do
    if $is_lost; then
        # A signal carries no reason.
        request lost unknown
        break
    fi
    request step "$state"
done
request end
