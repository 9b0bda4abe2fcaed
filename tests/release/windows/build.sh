#!/usr/bin/env bash
# Cross-compiles the programs that check.py runs on Windows. Each uses the packages, not the SDK's sources.
#
#   tests/release/windows/build.sh DIST OUTPUT [server|c|go|jvm]...    # default: all
#
# DIST is the output of `cargo xtask dist package`. Requires the Rust target x86_64-pc-windows-gnu, MinGW-w64,
# CMake, pkg-config, Python, Go, a JDK and Maven.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 DIST OUTPUT [server|c|go|jvm]..." >&2; exit 2; }
mkdir -p "$2"
dist=$(realpath "$1") out=$(realpath "$2")
shift 2
cd "$(dirname "$0")/../../.."
root=$PWD
# shellcheck source=tests/release/manual/blocks.sh
pages=$root && . tests/release/manual/blocks.sh
version=$(sed -n 's/^#define TICKETING_VERSION "\(.*\)"/\1/p' bindings/c/include/ticketing.h)
target=x86_64-pc-windows-gnu
cc=x86_64-w64-mingw32-gcc
# C23, by the name that MinGW-w64 also accepts before GCC 14.
standard=-std=gnu2x
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

build_server() {
    cd "$root"
    cargo build --locked --profile unoptimized --target $target --package ticketing-conformance
    cp "${CARGO_TARGET_DIR:-target}/$target/unoptimized/ticketing-scripted-server.exe" "$out"
}

build_c() {
    python3 -m zipfile --extract "$dist/libticketing-$version-$target.zip" .
    local prefix=$PWD/libticketing-$version-$target shared static
    block docs/sdks/c.md c "acquired, token" >main.c
    cp "$root/tests/release/packages/CMakeLists.txt" .
    cmake --log-level=error -B build -DCMAKE_SYSTEM_NAME=Windows -DCMAKE_C_COMPILER=$cc -DCMAKE_PREFIX_PATH="$prefix"
    cmake --build build
    cp build/{shared,static}.exe "$out"
    # On another system, CMake rejects the package and names both.
    { cmake -B native -DCMAKE_PREFIX_PATH="$prefix" 2>&1 || true; } | grep -F "for $target, not $(uname)" >/dev/null

    read -ra shared < <(PKG_CONFIG_PATH=$prefix/lib/pkgconfig pkg-config --cflags --libs ticketing)
    read -ra static < <(PKG_CONFIG_PATH=$prefix/lib/pkgconfig pkg-config --cflags --libs ticketing-static)
    shared+=("-I$root/bindings/c/tests" -l:libwinpthread.a) static+=("-I$root/bindings/c/tests" -l:libwinpthread.a)
    $cc $standard -o "$out/c-conformance.exe" -include "$root/tests/release/windows/getline.h" \
        "$root/bindings/c/tests/conformance.c" "${shared[@]}"
    $cc $standard -o "$out/c-host.exe" "$root/tests/release/windows/host.c"
    $cc $standard -o "$out/c-thread-exit.exe" "$root/tests/release/windows/thread_exit.c" "${shared[@]}"
    $cc $standard -o "$out/c-plugin.dll" -shared "$root/tests/release/windows/plugin.c" "${static[@]}"
}

build_go() {
    local module=github.com/ticketing-lock/ticketing/bindings/go
    # The user's cache must not retain an unpublished build of this version.
    export GOPROXY="file://$dist/go" GOMODCACHE=$PWD/_modules GOFLAGS=-modcacherw GONOSUMDB=github.com/ticketing-lock
    export GOOS=windows GOARCH=amd64 CGO_ENABLED=1 CC=$cc
    go mod init example.com/conformance
    go get "$module@v$version"
    cp "$root"/bindings/go/internal/conformance/*.go .
    go test -c -o "$out/go-conformance.exe" .
    go test -c -o "$out/go-ticketingtest.exe" "$module/ticketingtest"
}

build_jvm() {
    local java=$root/bindings/java/tests/src/test kotlin=$root/bindings/java/kotlin/src/test/kotlin
    mkdir -p src/main/java src/main/kotlin
    cp "$root/tests/release/windows/pom.xml" .
    cp "$root"/tests/release/windows/*.java src/main/java
    cp "$java"/java/io/github/ticketinglock/{Conformance*,Support,HoldTest,ElectorTest,TicketingExtensionTest}.java \
        src/main/java
    cp -r "$java/java/faults" src/main/java
    cp "$kotlin"/io/github/ticketinglock/coroutines/{Elections,Hold,Locks}Test.kt src/main/kotlin
    cp "$root"/bindings/java/kotlin/src/conformance/*.kt src/main/kotlin
    # Maven would prefer an earlier build of this version in its cache.
    local cache=${CARGO_TARGET_DIR:-$root/target}/dist/maven-cache
    rm -rf "$cache/io/github/ticketing-lock" "$out/jvm"
    mvn --batch-mode --quiet kotlin:compile compiler:compile dependency:copy-dependencies \
        -Dmaven.repo.local="$cache" -Dticketing.repository="file://$dist/maven" -Dticketing.version="$version"
    cp "$java"/resources/* target/classes
    mv target/dependency "$out/jvm"
    jar --create --file "$out/jvm/tests.jar" -C target/classes .
}

[ $# -gt 0 ] || set -- server c go jvm
for part; do
    declare -F "build_$part" >/dev/null || { echo "unknown part $part: expected server, c, go or jvm" >&2; exit 2; }
    step "$part"
    mkdir "$work/$part"
    (
        cd "$work/$part"
        "build_$part"
    )
done
