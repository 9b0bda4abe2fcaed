#!/usr/bin/env bash
# Lays out the package contents under PREFIX: the stripped server and CLI, their man pages and shell
# completions. The binaries must run on this machine.
#
#   deploy/release/stage.sh BIN_DIR PREFIX
set -euo pipefail
bin_dir=$1
prefix=$2
cd "$(dirname "$0")/../.."

if ! command -v help2man >/dev/null; then
    echo "help2man is required to generate the server's man page (Debian: apt install help2man)" >&2
    exit 1
fi

share=$prefix/share
rm -rf "$prefix"
mkdir -p "$prefix/bin" "$share/man/man1" "$share/man/man8" "$share/doc/ticketing" \
    "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d"

install -m 755 "$bin_dir/ticketing" "$bin_dir/ticketing-server" "$prefix/bin"
strip "$prefix/bin/ticketing" "$prefix/bin/ticketing-server"

# Clear the environment, so that its values do not appear as defaults in the man pages.
clean=(env -i "PATH=$PATH" LC_ALL=C.UTF-8 "SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}")
"${clean[@]}" "$prefix/bin/ticketing" man --dir "$share/man/man1"
"${clean[@]}" help2man --no-info --section 8 --name "the Ticketing lock server" \
    --output "$share/man/man8/ticketing-server.8" "$prefix/bin/ticketing-server"

"$prefix/bin/ticketing" completions bash >"$share/bash-completion/completions/ticketing"
"$prefix/bin/ticketing" completions zsh >"$share/zsh/site-functions/_ticketing"
"$prefix/bin/ticketing" completions fish >"$share/fish/vendor_completions.d/ticketing.fish"

install -m 644 LICENSE CHANGELOG.md UPGRADING.md "$share/doc/ticketing"
