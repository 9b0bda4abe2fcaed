#!/usr/bin/env bash
# Publishes a release to loopback registries as RELEASING.md describes, then installs it as the manual describes:
#
#   tests/release/publication/rehearse.sh DIST
#
# DIST has the packages of the last commit, with the client named ticketing-lock. Requires root. After downloading its
# tools, the script continues without a network and without the user's credentials, so it cannot reach a real registry.
set -euo pipefail
dist=$(realpath "${1:?usage: rehearse.sh DIST}")
pages=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/release/manual/blocks.sh
. "$pages/tests/release/manual/blocks.sh"

if [ $# = 1 ]; then
    script=$(realpath "$0") work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    git clone --quiet --no-tags "$pages" "$work/clone"
    cd "$work/clone"
    follow RELEASING.md publish-requirements.txt 's/pip install/& --quiet/'
    pip install --quiet 'pypiserver>=2.4,<3' 'uv>=0.14,<1'
    npm install --silent --prefix "$work/tools" verdaccio@6.10 pnpm@12
    cargo vendor --quiet --locked "$work/vendor"
    timeout --kill-after 10 3600 unshare --net --pid --mount-proc --kill-child env --ignore-environment LANG=C.UTF-8 \
        PATH="$work/tools/node_modules/.bin:$(rustc --print sysroot)/bin:$PATH" "$script" "$dist" "$work" </dev/null
    exit
fi

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

work=$2
[ $$ = 1 ] || fail "usage: rehearse.sh DIST"
ip link set lo up
# shellcheck source=tests/release/publication/registries.sh
. "$pages/tests/release/publication/registries.sh"
version=$(cargo pkgid --package ticketing-server | sed 's/.*[#@]//')
platform=$(node --print "require('./bindings/node/lib/platforms.js').platform()")
placeholders="s|DIST|$work/files|g; s|VERSION|$version|g; s|PLATFORM|$platform|g"
cp -R "$dist" "$work/files"

# publish check|upload
publish() { (cd "$work/clone" && follow RELEASING.md "publish.py $1" "$placeholders") 2>&1 | tee "$work/output"; }

# upload_fails PATTERN...: the output must have a line for each pattern.
upload_fails() {
    if publish upload; then fail "the upload succeeded"; fi
    for pattern; do grep -q "$pattern" "$work/output" || fail "the output lacks: $pattern"; done
}

# Like upload_fails, and no registry may change.
upload_is_rejected() {
    local before
    before=$(uploads)
    upload_fails "$@"
    [ "$(uploads)" = "$before" ] || fail "a package was uploaded"
}

project() {
    step "$1"
    cd "$(mktemp -d "$work/project-XXXX")"
    echo '{}' >package.json
    block docs/sdks/python.md python "acquired, token" >main.py
    block docs/sdks/node.md js "acquired, token" >main.mjs
}

acquires_lock() { TICKETING_SERVERS=127.0.0.1:5225 "$@" | grep "acquired, token"; }

# installs WORDS: runs the line of the installation page that starts with WORDS.
installs() { follow docs/install.md "$1" "/^$1/!d"; }

start_registries
step "a missing tool or virtual environment is named, and a failed export can be repeated"
(PATH=$(dirname "$(command -v python)") python deploy/release/publish.py check "$dist" 2>&1 || true) | grep "cannot find .*gem"
(python -S deploy/release/publish.py check "$dist" 2>&1 || true) | grep "activate the virtual environment"
if python deploy/release/export.py "v$version" ticketing "$work/export"; then fail "a missing tag was exported"; fi
python deploy/release/export.py HEAD ticketing "$work/export"

step "a missing or moved tag, a damaged file or an unreachable registry prevents every upload"
upload_is_rejected "v$version"
git tag "v$version" "$(git -c user.name=test -c user.email=test@example.com commit-tree -m moved 'HEAD^{tree}')"
upload_is_rejected "v$version is another commit"
git tag --force "v$version"
echo >>"$work/files/ticketing-lock-$version.tgz"
upload_is_rejected "ticketing-lock-$version.tgz .*SHA256SUMS"
cp "$dist/ticketing-lock-$version.tgz" "$work/files"
closed=http://127.0.0.1:1
PIP_INDEX_URL=$closed upload_is_rejected "Connection refused"
NPM_CONFIG_REGISTRY=$closed upload_is_rejected "npm failed"
printf '%s\n' :sources: "- $closed" >"$work/gemrc"
GEMRC=$work/gemrc upload_is_rejected "ruby failed"
CARGO_NET_RETRY=0 CARGO_REGISTRIES_LOOPBACK_INDEX=sparse+$closed/ upload_is_rejected "cargo failed"

project "a name of another project prevents every upload"
cargo new --quiet --vcs none ticketing-cli
(cd ticketing-cli && cargo publish --quiet --no-verify)
upload_is_rejected "name taken *Cargo *ticketing-cli"
npm pkg set name="ticketing-lock-$platform" version=0.1.0
npm publish
python -m zipfile --create "$work/registries/python/ticketing_server-0.1.0-py3-none-any.whl" main.py
echo "Gem::Specification.new('ticketing-lock', '0.1.0') { |s| s.summary = s.author = 'other' }" >other.gemspec
gem build --silent other.gemspec
gem push ticketing-lock-0.1.0.gem
upload_is_rejected "name taken *"{PyPI,npm,RubyGems}

start_registries
tar -xzf "$dist/ticketing-server-$platform-$version.tgz" -C "$work"
# The end of the PID namespace stops this server and the registries.
"$work/package/bin/ticketing-server" --in-memory --listen 127.0.0.1:5225 2>"$work/log" &
await grep listening "$work/log"

project "npm, from the files"
follow docs/install.md "ticketing@file:" "$placeholders"
follow docs/install.md --save-optional "$placeholders"
npm ci
acquires_lock node main.mjs
project "pnpm, from the files"
block docs/install.md yaml overrides | sed '/PLATFORM/ { s/PLATFORM/linux-x64-gnu/gp; s/x64/arm64/g; }' |
    sed "$placeholders" >pnpm-workspace.yaml
follow docs/install.md "ticketing@file:" "$placeholders; s/^npm install/pnpm add/"
acquires_lock node main.mjs

step "the upload continues after failures, and waits for the rate limit"
publish check
[ -z "$(uploads)" ] || fail "the check uploaded a package"
echo 403 >"$work/registries/other/reject/ticketing-lock"
RUBYGEMS_HOST=$closed upload_fails "injected failure" "cannot upload .*\.gem, ticketing-lock"
echo 429 >"$work/registries/other/reject/ticketing-cli"
publish upload
grep -q "rate limit" "$work/output"
publish upload
if grep -E '^(pending|uploading)' "$work/output"; then fail "a package is not published"; fi
[ "$(uploads | wc -l)" = "$(grep -cE '\.(whl|tgz|gem|crate)$' "$dist/SHA256SUMS")" ] || fail "wrong uploads: $(uploads)"
git -C "$work/clone" diff --exit-code

project pip
python -m venv venv
PATH=$PWD/venv/bin:$PATH installs "pip install ticketing-lock"
acquires_lock venv/bin/python main.py
venv/bin/pip install --quiet 'ticketing-lock[server]'
venv/bin/ticketing-server --version

project uv
uv init --quiet --bare --name shop
installs "uv add"
acquires_lock uv run main.py

for add in "npm install" "pnpm add"; do
    for imported in ticketing ticketing-lock; do
        project "$add, imported as $imported"
        if [ $imported = ticketing ]; then installs "$add ticketing@npm"; else $add $imported; fi
        $add ticketing-server
        rm -r node_modules
        if [ "$add" = "npm install" ]; then npm ci; else pnpm install --frozen-lockfile; fi
        sed -i "s/'ticketing'/'$imported'/" main.mjs
        acquires_lock node main.mjs
        node_modules/.bin/ticketing-server --version
    done
done

project gem
export GEM_HOME=$PWD/gems
installs "gem install"
acquires_lock ruby -e "$(block docs/sdks/ruby.md ruby "acquired, token")"
# Bundler requires the file that has the gem's name.
ruby -rticketing-lock -e Ticketing::VERSION

project Cargo
# From here on, the directory with the uploaded crates stands in for the default registry.
sed -i '/^registry.default/d' ~/.cargo/config.toml
export CARGO_TARGET_DIR=$PWD/target
cargo init --quiet --vcs none --name shop
installs "cargo add ticketing-lock"
cargo add --quiet tokio --features macros,rt-multi-thread
block docs/sdks/rust.md rust,no_run "acquired, token" >src/main.rs
acquires_lock cargo run --quiet
cargo install --quiet --locked --debug --root . ticketing-cli
acquires_lock bin/ticketing hold report -- echo "acquired, token"
step "passed in $SECONDS s"
