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

start_docker() {
    dockerd &>/log/docker &
    await docker info
}

# exits CODE COMMAND...: asserts the command's exit code.
exits() {
    local status=0
    "${@:2}" || status=$?
    [ "$status" = "$1" ] || { echo "exit code $status, expected $1: ${*:2}" >&2; return 1; }
}
