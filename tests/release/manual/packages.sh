#!/usr/bin/env bash
# Builds the last commit using the documented commands and acquires a lock with the result. Each method runs
# in a fresh minimal Debian system, so the test fails if the documentation omits a required tool:
#
#   tests/release/manual/packages.sh [debian|windows|musl|cargo]...    # default: all
#
# Requires root, x86-64, mmdebstrap, systemd-container, and Rust from rustup. BUILD_CACHE may name a directory
# that caches compiler output between runs, at the cost of hiding missing build tools.
set -euo pipefail
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

# Each method has two functions, which run in that system's clone: build_* with a network, use_* without.

build_debian() {
    # systemd is not running here, so the server does not start. deploy/debian/test.sh covers that.
    follow docs/install.md "cargo-deb" '/^ticketing hold/d'
    # Without dpkg-dev the build still succeeds, but the package declares no library dependencies.
    dpkg-deb --field dist/*.deb Depends | grep libc6
}

use_debian() {
    ticketing-server --in-memory &
    acquires_lock
}

build_windows() {
    prepare_rustup x86_64-pc-windows-gnu
    follow docs/install.md "build.sh x86_64-pc-windows-gnu" "$skip_rustup"
    apt-get install wine wine64 unzip
}

use_windows() {
    unzip dist/*-gnu.zip -d ~/unpacked
    cd ~/unpacked/*
    block docs/install.md bat "ticketing-server --data-dir" >first.bat
    block docs/install.md bat "ticketing hold" >second.bat
    export WINEDEBUG=fixme-all
    wineboot --init
    wine cmd /c first.bat &
    await wine ticketing ping --server 127.0.0.1:5225
    wine cmd /c second.bat | grep '^lock acquired'
    find ~/.wine/drive_c/ticketing -type f | grep .
    /clone/deploy/release/try.sh . wine
}

build_musl() {
    prepare_rustup x86_64-unknown-linux-musl
    follow docs/install.md "stage.sh" "/^docker/d; ${skip_rustup:+/^rustup/d}"
    tar -tf deploy/docker/root.tar usr/bin/ticketing-server
    follow docs/install.md "build.sh x86_64-unknown-linux-musl" "/^ticketing-server/d; $skip_rustup"
}

use_musl() {
    # Statically linked binaries run in a root that has no libraries.
    chroot /usr/local /bin/ticketing --version
    chroot /usr/local /bin/ticketing-server --version
    serve docs/install.md "build.sh x86_64-unknown-linux-musl" '/^ticketing-server/!d'
    acquires_lock
}

build_cargo() {
    # The manual names a C compiler and make, but not their packages.
    apt-get install gcc libc6-dev make
    follow docs/install.md "--path server" '/^ticketing-server/d'
}

use_cargo() {
    serve docs/install.md "--path server" '/^cargo/d'
    acquires_lock
}

acquires_lock() {
    await ticketing ping --server 127.0.0.1:5225
    follow docs/install.md "lock acquired" '/^ticketing hold/!d' | grep -x 'lock acquired'
}

# Gives rustup a writable copy of the toolchain, or skips `rustup target add` if the target is installed.
prepare_rustup() {
    if [ -d "/opt/rust/lib/rustlib/$1" ]; then
        echo "SKIPPED: rustup target add $1 (already installed)"
        skip_rustup="/^rustup target add $1\$/d"
    else
        skip_rustup=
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
for method; do
    if ! declare -F "build_$method" >/dev/null; then
        echo "unknown method $method: expected debian, windows, musl or cargo" >&2
        exit 2
    fi
done
rust=$(rustc --print sysroot)
work=$(mktemp -d)
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT

# inside FUNCTION [NSPAWN_FLAG]...: runs the function in the container, and kills its processes afterwards.
inside() {
    # Disable optimization: only the commands are under test.
    systemd-nspawn --quiet --directory="$root" --machine="ticketing-$$" --hostname=localhost --register=no \
        --keep-unit --console=pipe --as-pid2 --timezone=off --chdir=/clone --bind-ro="$pages:/pages" \
        --bind-ro="$rust:/opt/rust" --setenv=RUSTUP_TOOLCHAIN="${rust##*/}" \
        ${BUILD_CACHE:+"--bind=$(realpath "$BUILD_CACHE"):/clone/target" --setenv=CARGO_TARGET_DIR=/clone/target} \
        --setenv=CARGO_PROFILE_RELEASE_{OPT_LEVEL=0,LTO=off,DEBUG=false,CODEGEN_UNITS=16} \
        "${@:2}" /pages/tests/release/manual/packages.sh --inside "$1" </dev/null
}

step "create a minimal Debian system"
# Wine in bookworm is too old to run binaries built by current Rust.
mmdebstrap --quiet --variant=apt --include=git,sudo,ca-certificates \
    --aptopt='APT::Get::Assume-Yes "true"' --aptopt='APT::Install-Recommends "false"' \
    --skip=cleanup/apt/lists trixie "$work/bare"
echo 127.0.0.1 localhost >"$work/bare/etc/hosts"
# Trust the same CAs as the host.
cp -rL /usr/local/share/ca-certificates "$work/bare/usr/local/share"
env -u TMPDIR chroot "$work/bare" update-ca-certificates
cp "$(command -v rustup)" "$work/bare/usr/local/bin"
git clone --quiet --no-hardlinks "$pages" "$work/bare/clone"

for method; do
    cp -a "$work/bare" "$root"
    step "$method: build"
    inside "build_$method"
    step "$method: use"
    inside "use_$method" --private-network
    rm -rf --one-file-system "$root"
done
step passed
