#!/usr/bin/env bash
# Builds the Python and Node.js packages that exist for a target, and an archive of the clients' debug
# files, into dist/. Run build.sh first: the server packages reuse its binaries and debug files.
#
#   deploy/release/packages.sh x86_64-unknown-linux-gnu
#
# Requires Node.js and `pip install 'maturin[zig]' wheel`.
set -euo pipefail
target=$1
cd "$(dirname "$0")/../.."
# shellcheck source=deploy/release/common.sh
. deploy/release/common.sh
dist=$PWD/dist
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir -m 755 "$work/debug"
export TICKETING_PROGRAMS=$PWD/target/$target/release
enable_debug_info "$target"

build_client=(maturin build --release --locked --target "$target" --manifest-path bindings/python/Cargo.toml)
case $target in
*-linux-gnu)
    # Zig links against an older glibc than this machine's. It adds a build ID only on request.
    "${build_client[@]}" --out "$work" --zig --compatibility manylinux_2_28 -- -C link-arg=-Wl,--build-id=sha1
    # `maturin --strip` would discard the symbols, so split them off afterwards.
    python3 -m wheel unpack --dest "$work/wheel" "$work"/*.whl
    save_debug_info "$target" "$work/debug" "$work"/wheel/*/ticketing/*.so
    strip "$work"/wheel/*/ticketing/*.so
    python3 -m wheel pack --dest-dir "$dist" "$work"/wheel/*
    python3 -m pip wheel --no-deps --wheel-dir "$dist" packages/python
    ;;
*-apple-darwin)
    "${build_client[@]}" --out "$dist"
    save_debug_info "$target" "$work/debug" "target/$target/release/lib_ticketing.dylib"
    ;;
*) exit 0 ;;
esac

if [ "$target" = x86_64-unknown-linux-gnu ]; then
    addon=$(node bindings/node/scripts/build.mjs)
    save_debug_info "$target" "$work/debug" "$addon"
    node bindings/node/scripts/pack.mjs "$dist"
    node packages/node/pack.mjs "$dist"
fi
archive "ticketing-clients-$(workspace_version)-$target-debug" "$work/debug" .
