# shellcheck shell=bash
# Helpers for scripts that run under machine.sh, where no registry is reachable.

# image NAME PROGRAM...: writes a tar archive of /images/NAME, plus the programs and their libraries, to stdout.
image() {
    local directory=/images/$1
    shift
    mkdir -p "$directory"
    { printf '%s\n' "$@"; ldd "$@" | grep -o '/[^ ]* '; } | sort -u | xargs cp --parents -t "$directory"
    tar -C "$directory" -c .
}

# Starts Docker and imports stubs of the Dockerfile's two base images.
start_docker() {
    dockerd &>/log/docker &
    await docker info

    # This stub of cargo copies the prebuilt binary of each requested package.
    install -D /dev/stdin /images/rust/usr/bin/cargo <<'END'
#!/bin/sh -e
[ -e Cargo.lock ]
for word; do
    case $word in
    ticketing-server) install -Dt target/release /usr/local/bin/ticketing-server ;;
    ticketing-cli) install -Dt target/release /usr/local/bin/ticketing ;;
    esac
done
END
    image rust /bin/sh /usr/bin/{install,strip} /usr/local/bin/ticketing{,-server} |
        docker import - rust:1.95-bookworm

    image distroless /lib/*-linux-gnu/{libm.so.6,libgcc_s.so.1} |
        docker import --change "USER 65532" --change "ENV PATH=/usr/bin" - gcr.io/distroless/cc-debian12:nonroot
}

# exits CODE COMMAND...: asserts the command's exit code.
exits() {
    local status=0
    "${@:2}" || status=$?
    [ "$status" = "$1" ] || { echo "exit code $status, expected $1: ${*:2}" >&2; return 1; }
}
