#!/usr/bin/env bash
# Builds the Windows packages, and runs tests/release/windows/check.py under Wine. Replaces the contents of dist/.
#
#   tests/release/manual/windows.sh [python|node|java|kotlin|c|go]...    # default: all
#
# Requires Wine 10 or later, micromamba for the Windows builds of Python, Node.js and Java, and the tools of
# tests/release/windows/build.sh. With SKIP_BUILD=1, it checks the packages and programs of the previous run.
set -euo pipefail
cd "$(dirname "$0")/../../.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/windows")

if [ -z "${SKIP_BUILD:-}" ]; then
    cargo xtask dist build --target x86_64-pc-windows-gnu --profile unoptimized
    cargo xtask dist package c wheel npm go maven
    tests/release/windows/build.sh dist "$work/programs"
fi
if [ ! -d "$work/runtimes" ]; then
    micromamba create --quiet --yes --channel conda-forge --platform win-64 --prefix "$work/runtimes" \
        python=3.12 pip nodejs=22 openjdk=21
    # On Linux, micromamba installs pip in the directory that Linux would use.
    cp -r "$work"/runtimes/lib/python3.12/site-packages/pip* "$work/runtimes/Lib/site-packages"
    # pip can hang under Wine while this optional module is present.
    rm "$work/runtimes/DLLs/_wmi.pyd"
fi

export LC_ALL=C.UTF-8 WINEPREFIX=$work/wine WINEDEBUG=-all
export WINEPATH="Z:$work/runtimes;Z:$work/runtimes/Library/bin;Z:$work/runtimes/Library/lib/jvm/bin"
# Wine starts a process slowly, and that blocks the event loop of the Node.js runner.
export CONFORMANCE_CONCURRENCY=6
# This ends only the processes of this prefix.
trap 'wineserver --kill || true' EXIT
wine wineboot --init
# Wine itself sometimes exits with 0 after a program that has several threads. `start` reads the real exit code.
wine start /exec "$work/runtimes/python.exe" tests/release/windows/check.py dist "Z:$work/programs" "$@"
