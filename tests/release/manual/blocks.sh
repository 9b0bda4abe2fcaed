# shellcheck shell=bash
# Helpers that run code blocks from the documentation. Set `pages` to the directory with README.md and docs/.

step() { echo "== $*"; }

# block PAGE LANGUAGE WORDS: prints the first code block in LANGUAGE that contains WORDS.
block() {
    awk -v fence="\`\`\`$2" -v words="$3" '
        $0 == fence { inside = 1; text = ""; next }
        inside && $0 == "```" { inside = 0; if (index(text, words)) { printf "%s", text; found = 1; exit } }
        inside { text = text $0 "\n" }
        END { if (!found) { print FILENAME " has no code block containing: " words > "/dev/stderr"; exit 1 } }
    ' "${pages:?}/$1"
}

# follow PAGE WORDS [SED]: runs an `sh` block in this shell. SED makes the edits that a reader would make.
follow() {
    local commands
    commands=$(block "$1" sh "$2" | sed "${3:-}")
    echo "$commands"
    eval "$commands"
}

# serve PAGE WORDS [SED]: like `follow`, but runs the last command in the background until `stop`.
serve() {
    follow "$1" "$2" "${3:-}; \$s/\( *#.*\)\?\$/ \&/"
    server=$!
}

stop() {
    kill "$server"
    # A wrapper that runs the server as another user reports SIGTERM as exit code 143.
    wait "$server" || [ $? = 143 ]
    server=
}

# Polls a command until it succeeds, for up to 60 seconds.
await() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -ge $end ]; then
            echo "timed out after 60 s waiting for: $*" >&2
            return 1
        fi
        sleep 0.2
    done
}
