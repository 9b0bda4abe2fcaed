#!/usr/bin/env bash
# Builds and installs the server and every client from this clone, using the documented commands and an empty
# home directory. Then acquires a lock with each language's first example.
#
# These are release builds, so the first run takes half an hour on two cores. Requires Rust, Python, Node.js,
# Ruby with ffi, make, cmake, pkg-config and port 5225. Leaves dist/ and wheels/ in the clone.
set -euo pipefail
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || stop; rm -rf "$work"' EXIT
python3 -m venv "$work/wheels"
python3 -m venv "$work/tests"
# Preserve the toolchain and the registry configuration.
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
export NPM_CONFIG_USERCONFIG=${NPM_CONFIG_USERCONFIG:-$HOME/.npmrc}
export HOME=$work CARGO_INSTALL_ROOT=$work/cargo GEM_HOME=$work/gems PATH=$work/cargo/bin:$PATH
unset "${!TICKETING_@}"
export TICKETING_SERVERS=127.0.0.1:5225

acquires_lock() { "$@" | grep 'acquired, token [0-9]'; }

# Wait for the server's own log line, because another server may be using the port.
start() {
    serve "$1" "$2" "\$s|^ticketing-server|& 2>'$work/log'|"
    await grep listening "$work/log"
}

step "wheels, for machines without Rust"
cd "$pages"
PATH=$work/wheels/bin:$PATH start CONTRIBUTING.md "pip wheel"
acquires_lock "$work/wheels/bin/python" -c "$(block docs/sdks/python.md python "acquired, token")"
stop
rm "$work/log"
PATH=$work/tests/bin:$PATH follow docs/sdks/testing.md "pip wheel"
"$work/tests/bin/ticketing-server" --version

step "the server and the CLI"
start docs/install.md "--path server"
acquires_lock follow docs/install.md "acquired, token"
follow docs/install.md "--root" "1!d; s|/usr/local|$work/system|"
"$work/system/bin/ticketing-server" --version

step sizing
follow docs/operations/sizing.md ticketing-bench "s/$/ --quick/"

step Python
block README.md python "acquired, token" >"$work/hold.py"
acquires_lock follow README.md "pip install ./bindings" "s|\.venv|$work/client|g; s|hold\.py|$work/&|"
PATH=$work/client/bin:$PATH follow docs/sdks/python.md "pip install ./bindings"

step Ruby
follow docs/sdks/ruby.md "gem install"
acquires_lock ruby -e "$(block docs/sdks/ruby.md ruby "acquired, token")"

step "Swift sources"
follow docs/sdks/swift.md "xtask bindings"
ls bindings/uniffi/generated/swift/Ticketing.swift

step C
follow CONTRIBUTING.md "make -C" "s|/usr/local|$HOME/.local|; /^ldconfig/d"
follow CONTRIBUTING.md PKG_CONFIG_PATH
cd "$work"
block docs/sdks/c.md c "acquired, token" >program.c
follow CONTRIBUTING.md "cc -static"
acquires_lock ./program
printf '%s\n' "cmake_minimum_required(VERSION 4.4)" "project(program C)" "set(CMAKE_C_STANDARD 23)" \
    "add_executable(program program.c)" >CMakeLists.txt
block docs/sdks/c.md cmake find_package >>CMakeLists.txt
cmake -B build -DCMAKE_PREFIX_PATH="$HOME/.local"
cmake --build build
acquires_lock build/program

step Node.js
echo '{}' >package.json
follow CONTRIBUTING.md "npm run pack" "s|PATH/|'$pages'/|"
block docs/sdks/node.md js "acquired, token" >first.mjs
acquires_lock node first.mjs
follow docs/sdks/testing.md "npm run pack" "s|PATH/|'$pages'/|g"
node_modules/.bin/ticketing-server --version

step "a bundle"
npm install "esbuild@$(node -p "require('$pages/bindings/node/package.json').devDependencies.esbuild")"
sed "1s/.*/const { fromEnv } = require('ticketing'); (async () => {/; \$a })();" first.mjs >app.js
PATH=$work/node_modules/.bin:$PATH follow CONTRIBUTING.md "esbuild app.js"
rm -r node_modules
acquires_lock node dist/app.js

step passed
