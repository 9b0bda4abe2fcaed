# shellcheck shell=bash
# The scenarios of production.sh that test check.sh without servers.
# shellcheck disable=SC2154 # production.sh sets the variables.

# Gives the nodes the directory's files. They are dated so that the check expects neither a reload nor a restart.
install_files() {
    local node
    for node in a b c; do
        on $node install -m 640 -g ticketing "$files/$node"/* /etc/ticketing
        touch --date "1 hour ago" "$work/$node"/etc/ticketing/*
    done
}

# Deploys the example with a stand-in for the server, whose status has the warnings in the file `warnings`.
deploy_stand_ins() {
    create_machines
    "$generate" "$files" 10.0.0.1 10.0.0.2 10.0.0.3
    install_files
    touch "$work/warnings"
    cat >"$work/bin/ticketing-server" <<'END'
#!/bin/sh
printf '%-11s%s\n' ready yes node "${root##*/}" role leader
sed 's/^/warning    /' "$root/../warnings"
END
}

test_check_warnings() {
    local warning
    deploy_stand_ins
    step "check.sh: prints a warning of slow members, and succeeds"
    for warning in "Member b is slow to respond" "The leader's own host or network is probably at fault, so consider \
\`ticketing-server transfer\`: every other member is slow to respond"; do
        echo "$warning" >"$work/warnings"
        check_cluster | grep -xF "  warning: $warning" || fail "not tolerated: $warning"
    done
}

# The check of step 1 in the change procedure.
initial_check() { follow "$page" "before the first edit"; }

# names_unfinished [PATTERN...]: the check must succeed, with exactly one warning for each pattern.
names_unfinished() {
    local pattern output
    "$generate" "$files"
    install_files
    output=$(check_cluster 2>&1) || fail "$output"
    for pattern; do grep -E "^warning: .*$pattern" <<<"$output" || fail "expected \"$pattern\" in: $output"; done
    [ "$(grep -c warning: <<<"$output")" = $# ] || fail "expected $# warnings in: $output"
}

test_check_unfinished() {
    local secret secrets=(shop-web.secret admin-secret peer-secret other.secret)
    deploy_stand_ins
    step "check.sh: comments and blank lines are not a rotation"
    printf '\xef\xbb\xbf# the secret of another tenant\r\nthe-previous-s3cret\r\n\r\n' >"$files/private/other.secret"
    names_unfinished

    step "check.sh: names every unfinished rotation, and succeeds"
    for secret in "${secrets[@]}"; do follow "$page" "(echo; " "s/shop-web.secret/$secret/"; done
    names_unfinished "${secrets[@]/#/rotation of private/}"
    check_cluster | grep "peer-secret is unfinished"

    step "check.sh: does not advise the second pass after a repeated first one, which would remove the deployed secrets"
    follow "$page" "(echo; "
    rejects "shop-web.secret has more than two secrets" check_cluster
    sed -i '$d' "$files/private/shop-web.secret"
    for secret in "${secrets[@]}"; do follow "$page" "sed -i" "s/shop-web.secret/$secret/"; done
    names_unfinished

    step "check.sh: names the next pass of every unfinished CA replacement, and succeeds"
    cp "$files/private/ca.pem" "$work/first-ca.pem"
    rejects ^interrupted interrupt_first_ca_pass
    names_unfinished "private/ca.pem.* first pass"
    ca_pass 1
    names_unfinished private/{,peer-}"ca.pem.* second pass"

    step "check.sh: names the first pass again if an import has discarded it, and the second pass fails until then"
    cp "$work/first-ca.pem" "$files/private/ca.pem"
    names_unfinished "private/ca.pem.* first pass" "private/peer-ca.pem.* second pass"
    changes_nothing rejects "repeat the first pass" ca_pass 2
    ca_pass 1
    names_unfinished private/{,peer-}"ca.pem.* second pass"
    ca_pass 2
    names_unfinished private/{,peer-}"ca.pem.* third pass"

    step "check.sh: names a second CA without the files of the passes, as after an import"
    mv "$files"/private/*.new "$work"
    names_unfinished private/{,peer-}"ca.pem has several CAs"
    mv "$work"/*.new "$files/private"
    ca_pass 3
    names_unfinished

    step "check.sh: a chain is not a replacement"
    cat "$files/a/cert.pem" >>"$files/private/ca.pem"
    names_unfinished
}

# is_outdated FILE: the initial check must name the file, and explain both causes once.
is_outdated() {
    rejects "error: /etc/ticketing/$1" initial_check
    initial_check >"$work/output" 2>&1 || true
    [ "$(grep -c "Either side may be outdated" "$work/output")" = 1 ] || fail "no advice in: $(cat "$work/output")"
    tr '\n' ' ' <"$work/output" | grep -E "import discards .* not deployed, including a replaced +secret"
    if grep "error: .*copy and reload" "$work/output"; then fail "that could restore a leaked secret"; fi
}

test_check_outdated() {
    step "every procedure names the initial check before its first command"
    awk '/^##+ / { heading = $0; is_checked = 0 }
        /^## / { is_change = $0 == "## Changes" }
        /\[initial check\]\(#change-procedure\)/ || /^\*\*1\. Check\*\*/ { is_checked = 1 }
        /^```sh/ && is_change && !is_checked && heading !~ /Importing/ { print heading; is_checked = failed = 1 }
        END { exit failed }' "$pages/$page" || fail "these procedures start with an edit"

    deploy_stand_ins
    initial_check
    step "check.sh: reports a copy of the directory from before a secret was replaced"
    cp -a "$files" "$work/earlier"
    follow "$page" "# or admin-secret"
    "$generate" "$files"
    install_files
    mv "$files" "$work/current"
    mv "$work/earlier" "$files"
    is_outdated "shop-web.secret differs"

    step "check.sh: gives the same advice for a file that only the directory has"
    rm -r "$files"
    mv "$work/current" "$files"
    openssl rand -hex 32 >"$files/private/new.secret"
    is_outdated "new.secret is missing"

    step "check.sh: does not suggest an import for other failures"
    rm "$files/private/new.secret"
    touch "$work/b/off"
    rejects "failed for node b\$" initial_check
    if { initial_check 2>&1 || true; } | grep import; then fail "no file differs"; fi
}
