#!/bin/bash
# The application logic of service.sh. `work.sh` works under a lock; `work.sh report CODE` reports a failure.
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

if [[ ${1-} == report ]]; then
    kinds=([102]=timeout busy not_connected indeterminate not_held insufficient_lease [110]=auth tls wrong_domain)
    request error "$SERVICE_NAME" "${kinds[$2]-other}" "ticketing exited with $2"
    exit
fi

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
