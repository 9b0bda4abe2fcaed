# shellcheck shell=bash
# For scripts on the machine of machine.sh, which reaches no registry.

# image NAME PROGRAM...: prints an archive of /images/NAME, with those programs and their libraries.
image() {
    local folder=/images/$1
    shift
    mkdir -p "$folder"
    { printf '%s\n' "$@"; ldd "$@" | grep -o '/[^ ]* '; } | sort -u | xargs cp --parents -t "$folder"
    tar -C "$folder" -c .
}

# Starts Docker, with stand-ins for the two images that the Dockerfile builds on.
start_docker() {
    dockerd &>/log/docker &
    await docker info

    # This cargo compiles nothing: it hands over the command of each package that it is asked for.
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

# exits CODE COMMAND...: the command must end with that code.
exits() {
    local status=0
    "${@:2}" || status=$?
    [ "$status" = "$1" ] || { echo "exit code $status, not $1: ${*:2}" >&2; return 1; }
}
