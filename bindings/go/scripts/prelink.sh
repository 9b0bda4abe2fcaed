#!/bin/sh
# Usage: prelink.sh INPUT.a OUTPUT.a
#
# Merges Cargo's static library into one object that exports only the C API. Every Rust static library
# contains the standard library, so a program with two of them would have duplicate symbols.
#
# For another architecture, set CROSS_COMPILE to the prefix of its binutils, such as aarch64-linux-gnu-.
set -eu
[ $# = 2 ] || { echo "usage: $0 INPUT.a OUTPUT.a" >&2; exit 2; }
input=$1 output=$2 prefix=${CROSS_COMPILE:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

sed -n 's/^[a-z].*[ *]\(ticketing_[a-z0-9_]*\)(.*/\1/p' "$(dirname "$0")/../../c/include/ticketing.h" >"$work/api"
if [ "$(uname)" = Darwin ] && [ -z "$prefix" ]; then
    sed 's/^/-Wl,-u,_/' "$work/api" >"$work/roots"
    cc -r -nostdlib -arch "$(lipo -archs "$input")" "@$work/roots" '-Wl,-S,-exported_symbol,_ticketing_*' \
        -o "$work/ticketing.o" "$input"
else
    sed 's/^/--undefined=/' "$work/api" >"$work/roots"
    # Dissolve the COMDAT groups, or the final link could discard ours in favor of another library's.
    "${prefix}ld" --relocatable --gc-sections --force-group-allocation --strip-debug "@$work/roots" \
        -o "$work/ticketing.o" "$input"
    "${prefix}objcopy" --keep-global-symbols="$work/api" --remove-section=.llvmbc --remove-section=.llvmcmd \
        "$work/ticketing.o"
fi
ZERO_AR_DATE=1 "${prefix}ar" rcs "$work/library.a" "$work/ticketing.o"
mv "$work/library.a" "$output"
