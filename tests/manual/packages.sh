#!/usr/bin/env bash
# Builds the last commit by the commands of the manual, and takes a lock with the result. Each way gets a
# bare Debian of its own, so that it fails if the page leaves out a tool:
#
#   tests/manual/packages.sh [debian|windows|musl|cargo]...    # by default all
#
# Needs root, x86-64, mmdebstrap, systemd-container, and Rust from rustup. A folder in BUILD_CACHE keeps what
# was compiled between runs, and so hides a tool that only compiling needs.
set -euo pipefail
pages=$(realpath "$(dirname "$0")/../..")
# shellcheck source=tests/manual/blocks.sh
. "$pages/tests/manual/blocks.sh"

# Each way has two halves, which run in the clone on that Debian: build_ with a network, use_ without.

build_debian() {
    # No systemd runs here that would start the server. That is for deploy/debian/test.sh.
    follow docs/install.md "cargo-deb" '/^ticketing lock/d'
    # Without dpkg-dev a package is made all the same, which asks for no library.
    dpkg-deb --field dist/*.deb Depends | grep libc6
}

use_debian() {
    ticketing-server &
    takes_a_lock
}

build_windows() {
    prepare_rustup x86_64-pc-windows-gnu
    follow docs/install.md "build.sh x86_64-pc-windows-gnu" "$leave_out"
    apt-get install wine wine64 unzip
}

use_windows() {
    unzip dist/*.zip -d ~/unpacked
    cd ~/unpacked/*
    block docs/install.md bat "ticketing-server --data-dir" >first.bat
    block docs/install.md bat "ticketing lock" >second.bat
    export WINEDEBUG=fixme-all
    wineboot --init
    wine cmd /c first.bat &
    await wine ticketing ping
    wine cmd /c second.bat | grep '^my turn'
    find ~/.wine/drive_c/ticketing -type f | grep .
    /clone/deploy/release/try.sh . wine
}

build_musl() {
    prepare_rustup x86_64-unknown-linux-musl
    follow docs/install.md "musl-tools" "/^ticketing-server/d; $leave_out"
}

use_musl() {
    # Linked to no library: they run where there is none.
    chroot /usr/local /bin/ticketing --version
    chroot /usr/local /bin/ticketing-server --version
    serve docs/install.md "musl-tools" '/^ticketing-server/!d'
    takes_a_lock
}

build_cargo() {
    # The README names its tools in a sentence.
    grep -o -m 1 'apt install [^`]*' "$pages/README.md" | sh -ex
    follow README.md "cargo install" '/^ticketing-server/d'
}

use_cargo() {
    serve README.md "cargo install" '/^cargo/d'
    takes_a_lock
}

takes_a_lock() {
    await ticketing ping
    follow docs/install.md "ticketing lock" '/^ticketing lock/!d' | grep -x 'my turn'
}

# Gives rustup a copy of the toolchain to add the target to, or has its line left out.
prepare_rustup() {
    if [ -d "/opt/rust/lib/rustlib/$1" ]; then
        echo "LEFT OUT: rustup target add $1, for the toolchain has it"
        leave_out="/^rustup target add $1\$/d"
    else
        leave_out=
        mkdir -p ~/.rustup/toolchains
        cp -r /opt/rust ~/.rustup/toolchains/"$RUSTUP_TOOLCHAIN"
        PATH=~/.rustup/toolchains/$RUSTUP_TOOLCHAIN/bin:$PATH
    fi
}

if [ "${1:-}" = --inside ]; then
    PATH=~/.cargo/bin:/opt/rust/bin:$PATH
    "$2"
    exit
fi

[ $# -gt 0 ] || set -- debian windows musl cargo
for way; do
    if ! declare -F "build_$way" >/dev/null; then
        echo "$way: choose among debian, windows, musl and cargo" >&2
        exit 2
    fi
done
rust=$(rustc --print sysroot)
work=$(mktemp -d)
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT

# inside FUNCTION [FLAG_OF_NSPAWN]...: what the function starts ends with it.
inside() {
    # The commands are under test, and not the optimizer.
    systemd-nspawn --quiet --directory="$root" --machine="ticketing-$$" --hostname=localhost --register=no \
        --keep-unit --console=pipe --as-pid2 --timezone=off --chdir=/clone --bind-ro="$pages:/pages" \
        --bind-ro="$rust:/opt/rust" --setenv=RUSTUP_TOOLCHAIN="${rust##*/}" \
        ${BUILD_CACHE:+"--bind=$(realpath "$BUILD_CACHE"):/clone/target" --setenv=CARGO_TARGET_DIR=/clone/target} \
        --setenv=CARGO_PROFILE_RELEASE_{OPT_LEVEL=0,LTO=off,DEBUG=false,CODEGEN_UNITS=16} \
        "${@:2}" /pages/tests/manual/packages.sh --inside "$1" </dev/null
}

step "a bare Debian"
# The Wine of bookworm is too old for what Rust builds.
mmdebstrap --quiet --variant=apt --include=git,sudo,ca-certificates \
    --aptopt='APT::Get::Assume-Yes "true"' --aptopt='APT::Install-Recommends "false"' \
    --skip=cleanup/apt/lists trixie "$work/bare"
echo 127.0.0.1 localhost >"$work/bare/etc/hosts"
# It trusts whom this machine trusts.
cp -rL /usr/local/share/ca-certificates "$work/bare/usr/local/share"
env -u TMPDIR chroot "$work/bare" update-ca-certificates
cp "$(command -v rustup)" "$work/bare/usr/local/bin"
git clone --quiet --no-hardlinks "$pages" "$work/bare/clone"

for way; do
    cp -a "$work/bare" "$root"
    step "$way: build"
    inside "build_$way"
    step "$way: use"
    inside "use_$way" --private-network
    rm -rf --one-file-system "$root"
done
step "all is well"
