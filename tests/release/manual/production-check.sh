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
    for warning in "Member b is slow to respond" "Every other member is slow to respond, so the cause is probably the \
network or the host of this leader. Consider \`ticketing-server transfer\`."; do
        echo "$warning" >"$work/warnings"
        check_cluster | grep -xF "  warning: $warning" || fail "not tolerated: $warning"
    done
}
