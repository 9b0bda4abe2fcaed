#!/usr/bin/env bash
# Builds the musl packages, and runs them in a root that has no glibc, from a path with a space and a non-ASCII
# character. Replaces the contents of dist/. With SKIP_BUILD=1, it checks the packages of the previous run.
#
# Requires the Rust target x86_64-unknown-linux-musl, musl-tools, and the tools of `cargo xtask dist` and tests/release/musl/python.sh.
#
# Debian has neither Node.js nor a JVM for musl. Set MUSL_NODE_HOME to a Node.js 26 with npm, and MUSL_JAVA_HOME to a
# Java 25. Each must have all its libraries, such as libstdc++ or zlib, in `lib`. Otherwise, that language is skipped.
set -euo pipefail
cd "$(dirname "$0")/../../.."
pages=$PWD dist=$PWD/dist
# shellcheck source=tests/release/manual/blocks.sh
. tests/release/manual/blocks.sh
build=$(realpath -m "${CARGO_TARGET_DIR:-target}")
target=x86_64-unknown-linux-musl
libc=$build/musl/debian/usr/lib/x86_64-linux-musl/libc.so
name=${TICKETING_PACKAGE_NAME:-ticketing}

if [ "${1:-}" != --inside ]; then
    if [ -z "${SKIP_BUILD:-}" ]; then
        cargo xtask dist build --target $target --profile unoptimized
        cargo xtask dist package c wheel npm go maven
    fi
    mkdir -p "$build/musl"
    # Node.js needs musl 1.2.4, which bookworm lacks.
    [ -f "$libc" ] || mmdebstrap --quiet --variant=extract --include=musl trixie "$build/musl/debian"
    # Without Python, the other languages still run, and the last step fails.
    [ -d "$build/musl/python" ] || tests/release/musl/python.sh "$build/musl/python" || true
    # The version in docs/sdks/go.md.
    [ -d "$build/musl/ziglang" ] || python3 -m pip install --quiet --no-compile --target "$build/musl" ziglang==0.17.1
    work=$(mktemp -d)
    trap 'rm -rf --one-file-system "$work"' EXIT
    # The server exits with the PID namespace.
    unshare --mount --net --pid --kill-child --mount-proc timeout 3600 tests/release/manual/musl.sh --inside "$work"
    exit
fi

work=$2
root=$work/root empty=$work/empty project="/my prøject"
PATH=$build/musl/ziglang:$PATH
mkdir -p "$root$project" "$root"/{dev,dist,etc,lib,opt,proc,tmp,usr/bin} "$empty"/{dev,etc,proc}
cp "$libc" "$root/lib/ld-musl-x86_64.so.1"
# As on Alpine. npm and the Node.js SDK read this file.
echo 'exec /lib/ld-musl-x86_64.so.1 --list "$@"' >"$root/usr/bin/ldd"
# With a name, the clients go through musl's resolver.
echo 127.0.0.1 locks localhost | tee "$root/etc/hosts" >"$empty/etc/hosts"
mount --rbind /dev "$root/dev"
mount --bind -o ro "$dist" "$root/dist"
mount -t proc proc "$root/proc"
ip link set lo up
cd "$root$project"

# in_root ROOT DIRECTORY PROGRAM...
in_root() {
    env -i HOME=/tmp LANG=C.UTF-8 TICKETING_SERVERS=locks:5225 "$(command -v unshare)" --root "$1" --wd "$2" "${@:3}"
}
run() { in_root "$root" "$project" "$@"; }
acquires() { "$@" | grep '^acquired, token'; }
quick_start() { block "docs/sdks/$1.md" "${2:-$1}" "acquired, token"; }
skipped=()
# musl-gcc would use the distribution's compiler. Its search path omits libatomic, which GCC 16 links by default.
musl_cc() { REALGCC=gcc musl-gcc -std=gnu23 -fno-link-libatomic "$@"; }

step "the server and the CLI are static"
tar -C "$empty" --strip-components 1 -xzf "$dist"/ticketing-[0-9]*-$target.tar.gz
in_root "$empty" / /bin/ticketing-server --data-dir "$project" 2>"$work/log" &
await in_root "$empty" / /bin/ticketing ping
# Only the guard process of `hold` needs /dev/null and /proc, which every container has.
mount --rbind /dev "$empty/dev"
mount -t proc proc "$empty/proc"
in_root "$empty" / /bin/ticketing hold report -- /bin/ticketing --version
"$pages/deploy/release/try.sh" "$empty/bin"

step "C, with musl's small thread stacks, fork, cancellation and exit handlers"
tar --strip-components 1 -xzf "$dist"/libticketing-*-$target.tar.gz
quick_start c >main.c
zig cc -target x86_64-linux-musl -std=gnu23 -O2 -I include main.c lib/libticketing.a -lunwind -o "$empty/c"
acquires in_root "$empty" / /c
c_test() {
    echo "$1.c"
    musl_cc -I include "$pages/bindings/c/tests/$1.c" -L lib -lticketing "-Wl,-rpath,$project/lib" -o "$1"
    run "./$1" "${@:2}" locks:5225
}
for program in live hold queue elector forked cancelled exits; do c_test $program; done
c_test storm 32 2

# cross_compile NAME: follows the guide in this module, and runs the program in a root that has no other file.
cross_compile() {
    follow docs/sdks/go.md "zig cc"
    install -D program "$work/$1/program"
    acquires env -i TICKETING_SERVERS=127.0.0.1:5225 "$(command -v chroot)" "$work/$1" /program
}
rejects() {
    if output=$("${@:2}" 2>&1) || [[ $output != *"$1"* ]]; then
        echo "expected an error with \"$1\": $output" >&2
        return 1
    fi
}
mkdir go
(
    cd go
    # The user's cache must not retain an unpublished build of this version.
    export GOPROXY=file://$dist/go GONOSUMDB=github.com/ticketing-lock GOFLAGS=-modcacherw GOMODCACHE=$work/modules
    go mod init example.com/program
    quick_start go >main.go

    step "Go, cross-compiled with the released module"
    follow docs/sdks/go.md "go get"
    cross_compile release
    cp program "$empty"
    acquires in_root "$empty" / /program
    rejects "docs/sdks/go.md#cross-compiling" env CGO_ENABLED=0 go build -tags musl

    step "Go, cross-compiled with a clone"
    mkdir "$work/clone"
    tar -C "$pages" -c --exclude libticketing-static.a bindings/{c,go} | tar -C "$work/clone" -x
    MAKEFLAGS=LIBS=$build/$target/unoptimized follow CONTRIBUTING.md "=CLONE/bindings/go" "s|CLONE|$work/clone|"
    cross_compile source
)

version=$(sed -n 's/^#define TICKETING_VERSION "\(.*\)"/\1/p' include/ticketing.h)
if [ -n "${MUSL_NODE_HOME:-}" ]; then
    step "Node.js"
    cp -a "$MUSL_NODE_HOME/." "$root/opt/node"
    echo /lib:/opt/node/lib >"$root/etc/ld-musl-x86_64.path"
    node=/opt/node/bin/node
    run $node -e 'assert(parseInt(process.versions.node) >= 26, "requires Node.js 26")'
    # npm rejects a package whose `libc` differs from the one that it detects.
    run $node /opt/node/lib/node_modules/npm/bin/npm-cli.js install --offline --ignore-scripts --no-audit \
        "ticketing@file:/dist/$name-$version.tgz" /dist/{"$name-linux-x64-musl",ticketing-server{,-linux-x64-musl}}-"$version".tgz
    quick_start node js >main.mjs
    acquires run $node main.mjs
    cp "$pages/tests/release/musl/workers.mjs" .
    run $node workers.mjs
    run $node node_modules/ticketing-server/bin/ticketing.js ping
else
    skipped+=("Node.js: set MUSL_NODE_HOME")
fi

step "the jar's library"
cp "$dist/maven/io/github/ticketing-lock/ticketing/$version/ticketing-$version.jar" ticketing.jar
python3 -m zipfile --extract ticketing.jar jar
musl_cc "$pages/tests/release/musl/load.c" -o load
run ./load jar/io/github/ticketinglock/Linux-amd64-musl/libticketing_jni.so Java_io_github_ticketinglock_Native_invoke

if [ -n "${MUSL_JAVA_HOME:-}" ]; then
    step "Java"
    cp -a "$MUSL_JAVA_HOME/." "$root/opt/java"
    quick_start java >Main.java
    javac --release 25 -cp ticketing.jar Main.java
    acquires run /opt/java/bin/java --enable-native-access=ALL-UNNAMED -cp ticketing.jar:. Main
else
    skipped+=("Java: set MUSL_JAVA_HOME")
fi

step "Python"
[ -d "$build/musl/python" ] || { echo "FAILED: tests/release/musl/python.sh could not build Python 3.15" >&2; exit 1; }
cp -a "$build/musl/python" "$root/opt"
python3 -m pip install --quiet --no-index --find-links "$dist" --no-compile --only-binary :all: \
    --platform musllinux_1_2_x86_64 --target python "${name}[server]"
cp -r python/ticketing* "$root/opt/python/lib/python3.15/site-packages"
# The server's wheel records its programs relative to this directory.
cp -r python/bin "$root/opt/python/lib"
acquires run /opt/python/bin/python3 -c "$(quick_start python)"
run /opt/python/bin/python3 - <"$pages/tests/release/musl/threads.py"

for language in "${skipped[@]}"; do step "SKIPPED $language"; done
step passed
