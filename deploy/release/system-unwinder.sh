#!/bin/sh
# A rustc wrapper that links shared libraries for glibc against libgcc_s, which Zig replaces with a private libunwind.
#
# pthread_exit, pthread_cancel and C++ exceptions unwind with libgcc_s. At a Rust frame, the personality routine would
# pass libgcc's context to libunwind, and crash. RUSTFLAGS would also add the dependency to the programs.
set -eu
case "$*" in
# A JVM never unwinds native frames, and some jlink images run without libgcc_s.
*"--crate-name ticketing_jni "*) exec "$@" ;;
*"--crate-type cdylib"*) exec "$@" -C "link-arg=$("${CROSS_COMPILE:-}gcc" -print-file-name=libgcc_s.so.1)" ;;
*) exec "$@" ;;
esac
