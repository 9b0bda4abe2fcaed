# shellcheck shell=bash
# Loopback registries for Python, npm, gems and crates, and a home directory whose tools use them.
# The caller has its own network namespace, and sets `pages` and `work`.

: "${pages:?}" "${work:?}"
python_registry=http://127.0.0.1:8001 npm_registry=http://127.0.0.1:8002 other_registry=http://127.0.0.1:8003
registries=()

stop_registries() {
    [ ${#registries[@]} = 0 ] || { kill "${registries[@]}" && wait "${registries[@]}"; } || true
    registries=()
}

# Starts empty registries in $work/registries, and empties the caches of their clients.
start_registries() {
    local root=$work/registries
    stop_registries
    rm -rf "$root" "${work:?}/home" "$work"/vendor/ticketing*
    mkdir -p "$root"/{python,npm,other/reject} "$work/home/.cargo"
    configure_clients
    cat >"$root/verdaccio.yaml" <<END
storage: npm
max_body_size: 500mb
auth: { htpasswd: { file: htpasswd } }
packages: { "**": { access: \$all, publish: \$all } }
END
    pypi-server run -i 127.0.0.1 -p 8001 -a . -P . --disable-fallback "$root/python" &>"$root/python.log" &
    registries+=($!)
    verdaccio --config "$root/verdaccio.yaml" --listen $npm_registry &>"$root/npm.log" &
    registries+=($!)
    env -C "$root/other" python "$pages/tests/release/publication/registry.py" 8003 "$work/vendor" &>"$root/other.log" &
    registries+=($!)
    await curl --fail --fail-early $python_registry $npm_registry/-/ping $other_registry/index/config.json ||
        { cat "$root"/*.log && return 1; }
}

configure_clients() {
    export HOME=$work/home
    export PIP_INDEX_URL=$python_registry/simple/ UV_DEFAULT_INDEX=$python_registry/simple/ PIP_DISABLE_PIP_VERSION_CHECK=1
    export TWINE_REPOSITORY_URL=$python_registry TWINE_USERNAME=test TWINE_PASSWORD=test
    export RUBYGEMS_HOST=$other_registry GEM_HOST_API_KEY=test
    # RubyGems 4 crashes on an inline list.
    printf '%s\n' :sources: "- $other_registry" >~/.gemrc
    printf '%s\n' "registry=$npm_registry" "${npm_registry#http:}/:_authToken=test" \
        audit=false fund=false update-notifier=false loglevel=warn fetch-retries=0 >~/.npmrc
    cat >~/.cargo/config.toml <<END
registry.default = "loopback"
registries.loopback = { index = "sparse+$other_registry/index/", token = "test" }
source.crates-io.replace-with = "vendor"
source.vendor.directory = "$work/vendor"
profile.dev = { debug = false, incremental = false }
END
}

# Lists the files that have been uploaded.
uploads() {
    find "$work/registries" -name '*.whl' -o -name '*.tgz' -o -path '*/gems/*.gem' -o -name download | sort
}
