# shellcheck shell=bash
# Functions shared by the release scripts, which source this file in the repository root.

# The output directory.
dist=${TICKETING_DIST:-dist}

workspace_version() { cargo pkgid --package ticketing-server | sed 's/.*[#@]//'; }

# build_programs TARGET: compiles the server and the CLI, with symbols and line tables.
build_programs() (
    export CARGO_PROFILE_RELEASE_DEBUG=line-tables-only
    case $1 in
    # rustc writes a .dSYM bundle and then strips the binary.
    *-apple-*) export CARGO_PROFILE_RELEASE_STRIP=true CARGO_PROFILE_RELEASE_SPLIT_DEBUGINFO=packed ;;
    # Each package strips its own copy of the binary.
    *) export CARGO_PROFILE_RELEASE_STRIP=false ;;
    esac
    case $1 in
    # The page size is up to 64 KiB, depending on the kernel, and jemalloc must be built for the largest.
    aarch64-*-linux-*) export JEMALLOC_SYS_WITH_LG_PAGE=16 ;;
    # Link the C runtime statically, so that users do not need the Visual C++ redistributable.
    *-windows-msvc) export RUSTFLAGS="-C target-feature=+crt-static" ;;
    esac
    cargo build --release --locked --target "$1" --package ticketing-server --package ticketing-cli
)

# debug_path ELF_FILE: prints where debuggers look for the file's symbols, relative to /usr/lib/debug.
debug_path() {
    readelf --notes "$1" | sed -n 's|.*Build ID: \(..\)\(.*\)|.build-id/\1/\2.debug|p' | grep . ||
        { echo "$1 has no build ID: link it with -Wl,--build-id" >&2; return 1; }
}

# save_debug_info TARGET DIRECTORY FILE...: copies the debug information of Linux or macOS binaries.
save_debug_info() {
    local file path
    mkdir -p "$2"
    for file in "${@:3}"; do
        if [[ $1 == *-apple-* ]]; then
            cp -RL "$file.dSYM" "$2"
        else
            path=$2/$(debug_path "$file")
            mkdir -p "${path%/*}"
            objcopy --only-keep-debug "$file" "$path"
            chmod 644 "$path"
        fi
    done
}

# archive NAME DIRECTORY MEMBER: writes dist/NAME.tar.gz. The output is reproducible, and its files belong
# to root.
archive() {
    "$(command -v gtar || command -v tar)" --directory "$2" --sort=name --mtime="@$(git log -1 --format=%ct)" \
        --owner=0 --group=0 --numeric-owner --create "$3" | gzip -9n >"$dist/$1.tar.gz"
}
