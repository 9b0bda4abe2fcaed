#!/usr/bin/env bash
# Compiles the Swift guide's programs and the tests of `hold` with the generated binding, and runs them against a server.
# `cargo xtask test swift` generates it and runs this script.
#
# Requires swiftc. If it is missing and the script runs as root on Debian, the script creates a Debian 13
# chroot in target/tools and runs there, because Debian 12 does not package Swift.
set -euo pipefail
built=$(realpath "${1:?usage: swift.sh BIN_DIR, which contains ticketing, ticketing-server and libticketing_uniffi.so}")
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/sell.sh
. "$pages/tests/release/manual/sell.sh"
[ -d "$pages/bindings/uniffi/generated" ] || { echo "run cargo xtask bindings first" >&2; exit 1; }

if ! command -v swiftc >/dev/null; then
    step "install the compiler"
    [ "$(id -u)" = 0 ] || need swiftlang swiftlang-dev
    root=$pages/target/tools/swift
    # Mount only in private namespaces, so that no mount is left in target/ even after a crash.
    if [ ! -d "$root" ]; then
        command -v mmdebstrap >/dev/null || need mmdebstrap
        rm -rf "$root.part"
        mkdir -p "$root.part"
        unshare --mount mmdebstrap --variant=apt --include=swiftlang,swiftlang-dev,g++ trixie "$root.part"
        mv "$root.part" "$root"
    fi
    exec unshare --mount sh -es "$root" "$pages" "$built" <<'END'
        mount -t proc proc "$1/proc"
        mount --bind -o ro "$2" "$1/mnt"
        mount --bind -o ro "$3" "$1/opt"
        exec chroot "$1" env -i HOME=/root PATH=/usr/bin /mnt/tests/release/manual/swift.sh /opt
END
fi

set_up
compile() { follow docs/sdks/swift.md "swiftc"; }
run() { follow docs/sdks/swift.md "./sell" "s/127.0.0.1:5225/$address/; s|\./sell|timeout 120 &|"; }

step "compile the example"
block docs/sdks/swift.md swift "acquired, token" | adapt >main.swift
compile
check_example run

step "the shutdown example finishes its work after SIGTERM"
block docs/sdks/swift.md swift "SIGTERM" >main.swift
compile
TICKETING_SERVERS=$address LD_LIBRARY_PATH=target/release timeout 120 ./sell >output &
service=$!
await grep "exporting" output
kill "$service"
wait "$service"
"$built/ticketing" --server "$address" acquire export --wait 0 --token-only

step "the tests of hold"
cp bindings/uniffi/swift/tests/main.swift .
compile
run 2>&1 | tee output
grep -q 'lock was lost while its block was running key="hidden"' output

step passed
