# shellcheck shell=bash
# For scripts that do what the manual says. They set `pages` to the folder that has README.md and docs/.

step() { echo "== $*"; }

# block PAGE LANGUAGE WORDS: prints the first block in that language in which the words stand.
block() {
    awk -v fence="\`\`\`$2" -v words="$3" '
        $0 == fence { inside = 1; text = ""; next }
        inside && $0 == "```" { inside = 0; if (index(text, words)) { printf "%s", text; found = 1; exit } }
        inside { text = text $0 "\n" }
        END { if (!found) { print FILENAME " has no block with: " words > "/dev/stderr"; exit 1 } }
    ' "${pages:?}/$1"
}

# follow PAGE WORDS [SED]: runs those commands, in this shell. SED changes what a reader would change.
follow() {
    local commands
    commands=$(block "$1" sh "$2" | sed "${3:-}")
    echo "$commands"
    eval "$commands"
}

# serve PAGE WORDS [SED]: the same, where the last command is a server. It runs until `stop`.
serve() {
    follow "$1" "$2" "${3:-}; \$s/\( *#.*\)\?\$/ \&/"
    server=$!
}

stop() {
    kill "$server"
    # What runs a server as another user tells of the signal.
    wait "$server" || [ $? = 143 ]
    server=
}

# Runs a command until it succeeds.
await() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -ge $end ]; then
            echo "for a minute, without success: $*" >&2
            return 1
        fi
        sleep 0.2
    done
}
