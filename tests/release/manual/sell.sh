# shellcheck shell=bash
# Functions of swift.sh, which sets `pages`, and `built` to the directory with the binaries and the library.
# shellcheck source=tests/release/manual/blocks.sh
. "${pages:?}/tests/release/manual/blocks.sh"

# need PACKAGE...: installs Debian packages.
need() {
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "install these packages, or run as root on Debian to install them automatically: $*" >&2
        return 1
    fi
    await apt-get update
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -qq --no-install-recommends "$@"
}

# Changes to a temporary directory laid out like a built clone, and starts a server. Both are cleaned up on exit.
set_up() {
    work=$(mktemp -d)
    server=
    trap '[ -z "$server" ] || stop; rm -rf "$work"' EXIT
    cd "$work" || return
    mkdir target
    ln -s "${built:?}" target/release
    ln -s "$pages/bindings" bindings

    unset "${!TICKETING_@}"
    "$built/ticketing-server" --in-memory --listen 127.0.0.1:0 2>log &
    server=$!
    await grep listening log
    address=$(sed -n 's/.*listening client=\([^ ]*\).*/\1/p' log)
}

# Rewrites an example to use a shorter wait, and a lease too long to hide a missing release.
adapt() { sed -E "s/wait: 30/wait: 5, lease: 250/"; }

# check_example COMMAND...: checks the behavior of the example that COMMAND runs.
check_example() {
    local token next
    step "the example acquires the lock"
    "$@" | tee output
    token=$(grep -x 'acquired, token [0-9]\+' output)

    step "the example released the lock, and the next token is greater"
    next=$("$built/ticketing" --server "$address" acquire seat:12 --wait 0 --lease 250 --token-only)
    [ "$next" -gt "${token##* }" ]

    step "the example times out while another client holds the lock"
    "$@" | tee output
    [ "$(tail -n 1 output)" = "sold to another buyer" ]
}
