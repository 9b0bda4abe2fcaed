# shellcheck shell=bash
# What kotlin.sh and swift.sh share. They set `pages`, and `built` to the folder of the commands and the library.
# shellcheck source=tests/manual/blocks.sh
. "${pages:?}/tests/manual/blocks.sh"

# need PACKAGE…: installs those of Debian.
need() {
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "missing, and installed only as root on Debian: $*" >&2
        return 1
    fi
    await apt-get update
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -qq --no-install-recommends "$@"
}

# Goes to a folder that looks like a clone after its build, and starts a server. Both end with the script.
set_up() {
    work=$(mktemp -d)
    server=
    trap '[ -z "$server" ] || stop; rm -rf "$work"' EXIT
    cd "$work" || return
    mkdir target
    ln -s "${built:?}" target/release
    ln -s "$pages/bindings" bindings

    unset "${!TICKETING_@}"
    "$built/ticketing-server" --listen 127.0.0.1:0 2>log &
    server=$!
    await grep listening log
    address=$(sed -n 's/.*listening client=\([^ ]*\).*/\1/p' log)
}

# Gives a program our server, a shorter wait, and a lease that does not free the lock in its place.
adapt() { sed -E "s/127.0.0.1:5225/$address/; s/(wait( =|:)) 30/\1 5/; s/(lease( =|:)) 10/\1 250/"; }

# sells COMMAND…: checks the program that the command runs.
sells() {
    local token next
    step "it has its turn"
    "$@" | tee said
    token=$(grep -x 'our turn, token [0-9]\+' said)

    step "the lock is free afterwards, and the next token is a greater one"
    next=$("$built/ticketing" --server "$address" acquire seat:12 --wait 0 --lease 250 --token-only)
    [ "$next" -gt "${token##* }" ]

    step "it gives up while somebody else holds the lock"
    "$@" | tee said
    [ "$(tail -n 1 said)" = "sold to somebody else" ]

    step "all is well"
}
