# shellcheck shell=bash
# The part of check.sh that runs on a node, as the server's user. check.sh prepends directory.sh, and sets these variables:
#
#   node       its member name
#   members    NAME=PEER_ADDRESS@CLIENT_ADDRESS of each member, one per line
#   files      the checksum and name of each file in /etc/ticketing, one per line
#   wait_secs  how long the server may take to become healthy
set -u
export LC_ALL=C
config=/etc/ticketing/cluster.toml

# These warnings describe the load or the calendar, or are part of a rotation. Every other one fails the check.
tolerated='is slow to respond$|is at its quota|the limit of --| expires (with)?in |Sessions that use the first of two'

differing_files() {
    local sum name
    while read -r sum name; do
        if [ ! -r "$name" ]; then
            echo "/etc/ticketing/$name is missing or unreadable"
        elif [ "$(sha256sum <"$name")" != "$sum  -" ]; then
            echo "/etc/ticketing/$name differs from the directory"
        fi
    done <<<"${files:?}"
}

load_problems() {
    local output
    output=$(ticketing-server check-tenants /etc/ticketing/tenants.toml --config $config 2>&1) ||
        echo "the server cannot load its files: ${output#error: }"
}

running_settings() { settings_in "$1" | sed -E 's/[[:space:]]*# per node.*//'; }

# needs_restart START_TIME: the version of the settings that the server read then is the file itself, or one of the backups
# that `install` has left. The member list does not count, because running nodes learn the members from the Raft log.
needs_restart() {
    local loaded
    loaded=$(find . -maxdepth 1 \( -name cluster.toml -o -name 'cluster.toml*~' \) ! -newermt "@$(($1 + 1))" -printf '%T@ %p\n' |
        sort -n | sed -n '$s/^[^ ]* //p')
    [ -z "$loaded" ] || [ "$(running_settings "$loaded")" != "$(running_settings $config)" ]
}

status_problems() {
    local actual uptime
    actual=$(awk '$1 == "node" { print $2 }' <<<"$status")
    [ "$actual" = "${node:?}" ] || echo "it runs as member \"$actual\": use ticketing-server@$node"
    sed -n 's/^ready *no: /it is not ready: /p; s/^plan */a membership change is in progress: /p' <<<"$status"
    sed -n 's/^warning *//p' <<<"$status" | grep -vE "$tolerated"

    actual=$(awk '$3 == "voter" || $3 == "leader" { print $1 "=" $4 "@" $5 }' <<<"$status" | sort)
    [ -z "$actual" ] || [ "$actual" = "$(sort <<<"${members:?}")" ] ||
        echo "the voters are ${actual//$'\n'/,}, unlike in cluster.toml: complete the resize or the replacement"

    uptime=$(ticketing-server status --config $config --json | sed -nE 's/.*"uptime_seconds": *([0-9]+).*/\1/p')
    if needs_restart $(($(date +%s) - ${uptime:-0})); then
        echo "its settings have changed since it started: restart it"
    fi
}

main() {
    local differences problems status='' deadline=$((SECONDS + ${wait_secs:?}))
    cd /etc/ticketing || return
    differences=$(differing_files)
    problems=$({ echo "$differences" && load_problems; } | grep .)
    if [ -z "$problems" ]; then
        # The server takes a few seconds to warn of a file that it has not reloaded.
        for _ in {1..5}; do [ -z "$(find . -type f -newermt '5 seconds ago')" ] || sleep 1; done
        while :; do
            if status=$(ticketing-server status --config $config 2>&1); then
                problems=$(status_problems)
            else
                problems="no status (if the server is not running, read \`sudo journalctl -u 'ticketing*'\`): ${status#error: }"
            fi
            if [ -z "$problems" ] || [ $SECONDS -ge $deadline ]; then break; fi
            sleep 1
        done
    fi
    grep ^warning <<<"$status" | grep -E "$tolerated" | sed 's/^warning */  warning: /'
    if [ -n "$problems" ]; then
        echo "  error: ${problems//$'\n'/$'\n'  error: }"
        [ -z "$differences" ] || return "${files_differ:?}"
        return 1
    fi
    echo "  ready, $(awk '$1 == "role" { print $2 }' <<<"$status")"
}

# Standard input is this script.
main </dev/null
