#!/usr/bin/env bash
# Builds the Windows packages, and runs tests/release/windows/check.py under Wine. Replaces the contents of dist/.
#
#   tests/release/manual/windows.sh [python|node|java|kotlin|c|go]...    # default: all
#
# Requires Wine 10 or later, micromamba for the Windows builds of Python, Node.js and Java, and the tools of
# tests/release/windows/build.sh. With SKIP_BUILD=1, it checks the packages and programs of the previous run.
# If micromamba cannot obtain the runtime of a language, the script checks the other languages, and then fails.
set -euo pipefail
cd "$(dirname "$0")/../../.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/windows")

if [ -z "${SKIP_BUILD:-}" ]; then
    cargo xtask dist build --target x86_64-pc-windows-gnu --profile unoptimized
    cargo xtask dist package c wheel npm go maven
    tests/release/windows/build.sh dist "$work/programs"
fi

create=(micromamba create --quiet --yes --channel conda-forge --platform win-64 --prefix "$work/runtimes")
declare -A runtimes=([python]=python=3.15 [node]=nodejs=26 [java]=openjdk=25 [kotlin]=openjdk=25)
# check.py itself does not need the SDK's version of Python.
packages=("python>=3.14" pip) languages=() missing=()
rm -rf "$work/runtimes"
[ $# -gt 0 ] || set -- python node java kotlin c go
for language; do
    runtime=${runtimes[$language]:-}
    if [ -z "$runtime" ] || "${create[@]}" --dry-run "$runtime" >/dev/null; then
        languages+=("$language") packages+=(${runtime:+"$runtime"})
    else
        missing+=("$language ($runtime)")
    fi
done
report_missing() {
    [ ${#missing[@]} = 0 ] || { echo "FAILED: no Windows runtime for: ${missing[*]}" >&2; exit 1; }
}
[ ${#languages[@]} -gt 0 ] || report_missing
"${create[@]}" "${packages[@]}"
# pip can hang under Wine while this optional module is present.
rm "$work/runtimes/DLLs/_wmi.pyd"

export LC_ALL=C.UTF-8 WINEPREFIX=$work/wine WINEDEBUG=-all
export WINEPATH="Z:$work/runtimes;Z:$work/runtimes/Library/bin;Z:$work/runtimes/Library/lib/jvm/bin"
# Wine starts a process slowly, and that blocks the event loop of the Node.js runner.
export CONFORMANCE_CONCURRENCY=6
# This ends only the processes of this prefix.
trap 'wineserver --kill || true' EXIT
wine wineboot --init
# Wine itself sometimes exits with 0 after a program that has several threads. `start` reads the real exit code.
wine start /exec "$work/runtimes/python.exe" tests/release/windows/check.py dist "Z:$work/programs" "${languages[@]}"
report_missing
