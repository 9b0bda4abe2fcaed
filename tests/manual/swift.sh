#!/usr/bin/env bash
# Compiles the Swift of the manual with the generated sources, by its commands, and runs it against a server.
#
# Needs swiftc. Without it, as root on Debian, it runs itself in a Debian 13 that it makes in target/tools:
# Debian 12 has no Swift.
set -euo pipefail
built=$(realpath "${1:?usage: swift.sh FOLDER, with ticketing, ticketing-server and libticketing_uniffi.so}")
pages=$(realpath "$(dirname "$0")/../..")
# shellcheck source=tests/manual/sell.sh
. "$pages/tests/manual/sell.sh"

if ! command -v swiftc >/dev/null; then
    step "the compiler"
    [ "$(id -u)" = 0 ] || need swiftlang swiftlang-dev
    root=$pages/target/tools/swift
    # All mounts are in namespaces of their own, so that none is left in target/, however this ends.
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
        exec chroot "$1" env -i HOME=/root PATH=/usr/bin /mnt/tests/manual/swift.sh /opt
END
fi

step "it compiles"
set_up
block docs/languages.md swift "our turn" | adapt >main.swift
follow docs/languages.md "swiftc"

sells follow docs/languages.md "./sell" "s|\./sell|timeout 120 &|"
