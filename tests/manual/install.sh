#!/usr/bin/env bash
# Installs the last commit outside the checkout, from a git URL and from built packages, and acquires a
# lock with each installation:
#
#   tests/manual/install.sh BIN_DIR [cargo|crates|pip|npm]...    # default: all
#
#   cargo   the server, the CLI and the client, from the git URL
#   crates  the same from the output of `cargo package`; also checks that the client compiles without
#           warnings against the newest dependencies that its manifest allows
#   pip     the client and the server, from the git URL and from wheels; also audits the wheels' tags
#   npm     the client from the git URL; the client and the server from tarballs
#
# BIN_DIR contains ticketing and ticketing-server, in any profile. The wheel and the npm package of the
# server reuse them. Everything else is compiled without optimization into target/install, which persists
# between runs. Requires git, binutils, Python with venv, Node.js, and access to the package registries.
# The first run takes about 20 minutes on two cores.
set -euo pipefail
# The limit of one hour applies to every process that the script starts.
[ "${1:-}" = --inside ] || exec timeout --kill-after 10 3600 "$0" --inside "$@" </dev/null
bin_dir=$(realpath "${2:?usage: install.sh BIN_DIR [cargo|crates|pip|npm]...}")
shift 2
pages=$(realpath "$(dirname "$0")/../..")
# shellcheck source=tests/manual/blocks.sh
. "$pages/tests/manual/blocks.sh"

test_cargo() {
    step "cargo: the server and the CLI from the git URL"
    follow docs/install.md "cargo install --locked --git" "$use_local_url"
    assert_stripped bin/ticketing{,-server}
    check_binaries bin

    step "cargo: the client from the git URL"
    create_rust_project
    follow docs/install.md "cargo add" "$use_local_url"
    acquires_lock cargo run --release --quiet
}

test_crates() {
    step "crates: cargo package"
    local packages name crates=$PWD/crates
    mapfile -t packages < <(cargo metadata --manifest-path "$clone/Cargo.toml" --no-deps --format-version 1 |
        python3 -c 'import json, sys; [print(p["name"]) for p in json.load(sys.stdin)["packages"] if p["publish"] != []]')
    cargo package --quiet --manifest-path "$clone/Cargo.toml" --locked --no-verify --target-dir packaged \
        "${packages[@]/#/--package=}"
    # The unpacked crates replace the registry for every project below this directory.
    mkdir .cargo
    echo "[patch.crates-io]" >.cargo/config.toml
    for name in "${packages[@]}"; do
        mkdir -p "$crates/$name"
        tar -C "$crates/$name" --strip-components 1 --touch -xzf "packaged/package/$name-$version.crate"
        echo "$name = { path = '$crates/$name' }" >>.cargo/config.toml
    done

    step "crates: the server and the CLI"
    # Use the repository's lock file and profile, to reuse the dependencies that are already compiled.
    export CARGO_PROFILE_RELEASE_STRIP=true
    printf '%s\n' "[workspace]" 'resolver = "3"' 'members = ["ticketing*"]' >"$crates/Cargo.toml"
    cp "$clone/Cargo.lock" "$crates"
    cargo update --quiet --workspace --manifest-path "$crates/Cargo.toml"
    for name in ticketing-server ticketing-cli; do cargo install --quiet --locked --path "$crates/$name"; done
    check_binaries bin

    step "crates: the client, with the newest dependencies and no warnings"
    create_rust_project
    echo "ticketing = '=$version'" >>Cargo.toml
    # By default, cargo skips releases that require a newer Rust than the project declares.
    export CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS=allow
    acquires_lock cargo run --release --quiet
    # Cargo reports the warnings of path dependencies. It would hide those of a git or registry dependency.
    cargo check --quiet --release --message-format json \
        --features ticketing/fencing-mysql,ticketing/fencing-postgres,ticketing/fencing-sqlite >messages
    cargo tree --quiet --depth 0 --package rustls
    python3 - <<'END'
import json, sys
with open("messages") as lines:
    warnings = [m["message"]["rendered"] for m in map(json.loads, lines) if m["reason"] == "compiler-message"]
sys.exit("".join(warnings) or None)
END
}

test_pip() {
    step "pip: from the git URL"
    python3 -m venv from-git
    PATH=$PWD/from-git/bin:$PATH follow docs/install.md "pip install" "$use_local_url"
    check_python_environment from-git

    step "pip: from wheels"
    python3 -m venv from-wheels
    from-wheels/bin/pip wheel --quiet --no-deps --wheel-dir wheels "$clone/bindings/python" "$clone/packages/python"
    from-wheels/bin/pip install --quiet --no-index --find-links wheels "ticketing[server]==$version"
    check_python_environment from-wheels

    step "pip: each wheel has the manylinux tag that auditwheel derives"
    local wheel tag
    from-wheels/bin/pip install --quiet 'auditwheel>=6.4,<7'
    for wheel in wheels/*.whl; do
        tag=$(from-wheels/bin/auditwheel show "$wheel" | tr '\n' ' ' |
            sed -n 's/.*is  *consistent  *with  *the  *following  *platform  *tag:  *"\([^"]*\)".*/\1/p')
        echo "$wheel: $tag"
        [[ $tag == manylinux_* && $wheel == *[-.]"$tag".* ]] || fail "the tag of $wheel is not \"$tag\""
    done
}

test_npm() {
    step "npm: the root package.json mirrors bindings/node/package.json"
    node - "$clone" <<'END'
const load = (file) => require(`${process.argv[2]}/${file}`);
const shared = ({ name, version, main, types, typesVersions, exports, engines, dependencies }) =>
  JSON.stringify({ name, version, main, types, typesVersions, exports, engines, dependencies }, undefined, 1);
require('node:assert/strict').equal(shared(load('package.json')).replaceAll('./bindings/node/', './'), shared(load('bindings/node/package.json')));
END

    step "npm: from the git URL"
    mkdir from-git from-tarballs
    cd from-git
    echo '{}' >package.json
    follow docs/install.md "npm install" "$use_local_url"
    start_server "$bin_dir"
    check_node_project

    step "npm: from tarballs"
    cd ../from-tarballs
    echo '{}' >package.json
    (cd "$clone/bindings/node" && npm run --silent pack)
    node "$clone/packages/node/pack.mjs" "$clone/bindings/node/dist"
    npm install --offline --ignore-scripts "$clone"/bindings/node/dist/*.tgz
    assert_stripped node_modules/ticketing-server-*/bin/*
    check_binaries node_modules/ticketing-server-*/bin
    check_node_project
}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# start_server DIRECTORY: replaces the running server with the one in DIRECTORY, and sets `address`.
start_server() {
    [ -z "$server" ] || stop
    rm -f "$work/log"
    "$1/ticketing-server" --listen 127.0.0.1:0 2>"$work/log" &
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
    "$1/ticketing" --server "$address" lock report -- echo locked | grep -x locked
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

check_python_environment() {
    assert_stripped "$1"/lib/python*/site-packages/ticketing/*.so "$1"/bin/ticketing{,-server}
    check_binaries "$1/bin"
    acquires_lock "$1/bin/python" -I -c '
import sys, ticketing
with ticketing.TicketBroker(sys.argv[1:]) as broker, broker.lock("seat:12", wait=60, lease=60) as ticket:
    print("token", ticket.token)'
}

check_node_project() {
    assert_stripped "$(find node_modules -name '*.node')"
    node --eval "for (const entry of ['', '/fencing', '/testing']) require('ticketing' + entry)"
    acquires_lock node --input-type module --eval "
import { TicketBroker } from 'ticketing';
import 'ticketing/fencing';
import 'ticketing/testing';
const broker = new TicketBroker({ addrs: process.argv.slice(1) });
await broker.withLock('seat:12', { wait: 60 }, (ticket) => console.log('token ' + ticket.token));
await broker.close();"
}

[ $# -gt 0 ] || set -- cargo crates pip npm
for part; do
    declare -F "test_$part" >/dev/null || fail "unknown part $part: expected cargo, crates, pip or npm"
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
clone=$work/clone
git clone --quiet "$pages" "$clone"
version=$(cargo pkgid --manifest-path "$clone/Cargo.toml" --package ticketing | sed 's/.*[#@]//')
use_local_url="s|https://github.com/ticketing-lock/ticketing|file://$pages|"

unset "${!TICKETING_@}"
export TICKETING_PROGRAMS=$bin_dir CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$pages/target}/install
# Cargo assumes that a git checkout never changes, so it would reuse the crates of an earlier commit.
rm -rf "$CARGO_TARGET_DIR"/release/.fingerprint/ticketing*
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
