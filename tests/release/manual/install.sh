#!/usr/bin/env bash
# Installs the last commit from a git URL, outside the checkout, and acquires a lock with each installation.
# `cargo xtask dist check` covers the packages of a release.
#
#   tests/release/manual/install.sh BIN_DIR [cargo|pip|npm]...    # default: all
#
#   cargo   the server, the CLI and the client
#   pip     the client and the server; also audits the tags of the wheels that pip builds
#   npm     the client; also checks that a local tarball of the server is stripped
#
# BIN_DIR contains ticketing and ticketing-server, in any profile. The wheel and the npm package of the
# server reuse them. Everything else is compiled without optimization into target/install, which each run
# empties first. Requires git, binutils, Python with venv, Node.js, and access to the package registries.
set -euo pipefail
# The limit of one hour applies to every process that the script starts.
[ "${1:-}" = --inside ] || exec timeout --kill-after 10 3600 "$0" --inside "$@" </dev/null
bin_dir=$(realpath "${2:?usage: install.sh BIN_DIR [cargo|pip|npm]...}")
shift 2
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

test_cargo() {
    step "cargo: the server and the CLI from the git URL"
    follow docs/install.md "cargo install --locked --git" "$use_local_url"
    assert_stripped bin/ticketing{,-server}
    check_binaries bin

    step "cargo: the client from the git URL"
    create_rust_project
    follow docs/install.md "cargo add ticketing --git" "$use_local_url"
    acquires_lock cargo run --release --quiet
}

test_pip() {
    step "pip: from the git URL"
    python3 -m venv venv
    PATH=$PWD/venv/bin:$PATH follow docs/install.md 'pip install "git+' "$use_local_url"
    assert_stripped venv/lib/python*/site-packages/ticketing/*.so venv/bin/ticketing{,-server}
    check_binaries venv/bin
    acquires_lock venv/bin/python -I -c '
import sys, ticketing
with ticketing.TicketBroker(sys.argv[1:]) as broker, broker.hold("seat:12") as ticket:
    print("token", ticket.token)'

    step "pip: each wheel has the manylinux tag that auditwheel derives"
    local wheel tag
    git clone --quiet "$pages" clone
    venv/bin/pip wheel --quiet --no-deps --wheel-dir wheels clone/bindings/python clone/packages/python
    venv/bin/pip install --quiet 'auditwheel>=6.8,<7'
    for wheel in wheels/*.whl; do
        tag=$(venv/bin/auditwheel show "$wheel" | tr '\n' ' ' |
            sed -n 's/.*is  *consistent  *with  *the  *following  *platform  *tag:  *"\([^"]*\)".*/\1/p')
        echo "$wheel: $tag"
        [[ $tag == manylinux_* && $wheel == *[-.]"$tag".* ]] || fail "the tag of $wheel is not \"$tag\""
    done
}

test_npm() {
    step "npm: from the git URL"
    echo '{}' >package.json
    follow docs/install.md "npm install --allow-git=root git+" "$use_local_url"
    assert_stripped "$(find node_modules -name '*.node')"
    node --eval "for (const entry of ['', '/fencing', '/testing']) require('ticketing' + entry)"
    start_server "$bin_dir"
    acquires_lock node --input-type module --eval "
import { TicketBroker } from 'ticketing';
import 'ticketing/fencing';
import 'ticketing/testing';
const broker = new TicketBroker({ addrs: process.argv.slice(1) });
await broker.hold('seat:12', (ticket) => console.log('token ' + ticket.token));
await broker.close();"

    step "npm: a local tarball of the server is stripped"
    node "$pages/packages/node/pack.mjs" .
    tar -xzf ticketing-server-linux-*.tgz
    assert_stripped package/bin/*
}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# start_server DIRECTORY: starts the server in DIRECTORY, and sets `address`.
start_server() {
    rm -f "$work/log"
    "$1/ticketing-server" --in-memory --listen 127.0.0.1:0 2>"$work/log" &
    server=$!
    await grep "listening client=" "$work/log"
    address=$(sed -n 's/.*listening client=\([0-9.:]*\).*/\1/p' "$work/log")
}

# acquires_lock COMMAND...: the command gets the server's address and must print a fencing token.
acquires_lock() { "$@" "$address" | grep -x 'token [0-9]\+'; }

assert_stripped() {
    local sections
    sections=$(readelf --section-headers --wide "$@")
    if grep -E '\.(symtab|debug_info|debug_line)\b' <<<"$sections"; then fail "not stripped: $*"; fi
}

# check_binaries DIRECTORY: acquires a lock with the CLI and the server there. The server keeps running.
check_binaries() {
    start_server "$1"
    "$1/ticketing" --server "$address" hold report -- echo locked | grep -x locked
}

create_rust_project() {
    cargo new --quiet --vcs none shop
    cd shop
    # Match the repository's profile, to reuse the dependencies that are already compiled.
    export CARGO_PROFILE_RELEASE_STRIP=true
    cat >src/main.rs <<'END'
use std::time::Duration;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = ticketing::blocking::TicketBroker::connect(std::env::args().skip(1))?;
    let ticket = broker.acquire("seat:12", Duration::from_secs(60), Duration::from_secs(60))?;
    println!("token {}", ticket.token());
    ticket.release()?;
    Ok(())
}
END
}

[ $# -gt 0 ] || set -- cargo pip npm
for part; do
    declare -F "test_$part" >/dev/null || fail "unknown part $part: expected cargo, pip or npm"
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
use_local_url="s|https://github.com/ticketing-lock/ticketing|file://$pages|"

unset "${!TICKETING_@}"
export TICKETING_PROGRAMS=$bin_dir CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$pages/target}/install
# Cargo assumes that a git checkout never changes, so it would reuse the crates of an earlier commit.
rm -rf "$CARGO_TARGET_DIR"
# The documented commands select the release profile. Its `strip` setting is under test; the optimizer is not.
export CARGO_PROFILE_RELEASE_{OPT_LEVEL=0,LTO=off,CODEGEN_UNITS=16}
export PIP_NO_CACHE_DIR=1 NPM_CONFIG_{AUDIT,FUND}=false

for part; do
    mkdir "$work/$part"
    (
        server=
        trap '[ -z "$server" ] || stop' EXIT
        cd "$work/$part"
        export CARGO_INSTALL_ROOT=$PWD
        "test_$part"
    )
done
step "passed in $SECONDS s"
