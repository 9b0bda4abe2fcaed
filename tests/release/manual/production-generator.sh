# shellcheck shell=bash
# The scenarios of production.sh that test generate.sh without servers.
# shellcheck disable=SC2154 # production.sh sets the variables.

checksums() { find . -type f -exec sha256sum {} + | sort; }

test_repeated_steps() {
    step "repeating step 1 with a corrected address replaces the copied files"
    create_machines
    follow "$page" "scp -rp" "/generate.sh/s/10.0.0.2/10.0.1.2/"
    follow "$page" "scp -rp"
    for node in a b c; do diff -rq "$files/$node" "$work/$node/home/ticketing-files"; done
    diff -rq "$files/prometheus" "$work/monitoring/home/ticketing-files"

    step "repeating the commands for a new tenant does not define it twice"
    follow "$page" tenant.billing
    rejects "cannot overwrite" follow "$page" tenant.billing
    ticketing-server check-tenants "$files/private/tenants.toml"

    step "a run without checksums, as after 0.6.0, prints no errors from openssl"
    rm -r "$files/.checksums"
    cp "$files/a/tenants.toml" "$files/private"
    echo "# edited" >>"$files/prometheus/ticketing-alerts.yml"
    "$generate" "$files" 2>"$work/errors"
    if grep -v ^warning: "$work/errors"; then fail "unexpected errors"; fi
}

test_generator() {
    local before
    cd || return
    step "generate.sh: invalid arguments create nothing"
    rejects "three hosts" "$generate" out a b
    rejects "three hosts" "$generate" out
    rejects "three hosts, or five" "$generate" out a b c d
    rejects "three hosts, or five" "$generate" out a b c d e f
    rejects "listed twice" "$generate" out a b A
    rejects "listed twice" "$generate" out a b c d a
    for host in "" c:5225 10.0.0.3:5225 10.0.0.256 10.0.3 10.0.0.03 0.0.0.0 :: 1::2::3 "[::1]" c,d "c d" c/d -c c. c.1 '*.c'; do
        rejects "invalid host" "$generate" out a b "$host"
    done
    [ ! -e out ] || fail "the directory was created"

    step "generate.sh: names the lock that a killed first run has left"
    mkdir -p out/.lock
    rejects "cannot lock" "$generate" out a b c
    rm -r out

    step "generate.sh: resumes after a failure of openssl"
    mkdir broken
    printf '#!/bin/sh\necho partial; echo no entropy >&2; exit 1\n' >broken/openssl
    chmod +x broken/openssl
    rejects "cannot create .*ca-key.pem: no entropy" env PATH="$PWD/broken:$PATH" "$generate" "my files" a b c
    rm -r broken
    (umask 0 && bash -x "$generate" "my files" a b c 2>"$work/trace")

    step "generate.sh: secrets are private, ignored by git, and never arguments"
    if find "my files" -perm /go=rwx | grep .; then fail "accessible to other users"; fi
    git init --quiet
    if git status --porcelain | grep .; then fail "not ignored"; fi
    if cat "my files"/private/*{secret,.pem} | grep -qFf - "$work/trace"; then fail "a secret was an argument"; fi

    step "generate.sh: never overwrites an edit, or creates a file that does not match the others"
    cd "my files" || return
    echo "# edited" >>a/cluster.toml
    before=$(checksums)
    "$generate" . a b c | grep "Created 0 files"
    rejects "belongs to the hosts a b c" "$generate" . a c b
    rejects "not empty" "$generate" a a b c
    for file in private private/* a/key.pem c/peer-key.pem; do
        mv "$file" "$work/moved"
        rejects "$file.* is missing" "$generate" . a b c
        mv "$work/moved" "$file"
    done
    for file in b/{tenants.toml,peer-secret,peer-ca.pem} client/* prometheus/ticketing-{ca.pem,admin-secret}; do
        echo "# edited" >>"$file"
        rejects "$file .from private/" "$generate" . a moved c
        sed -i '$d' "$file"
    done
    for secrets in "" short "$(cat private/*secret)"; do
        echo "$secrets" >private/new.secret
        rejects "new.secret must have one secret" "$generate" .
    done
    rm private/new.secret
    mkdir -p import/a
    rejects "import/a is empty" "$generate" .
    mkdir import/a/secrets
    rejects "cannot import" "$generate" .
    rm -r import
    mkdir .lock
    rejects "cannot lock" "$generate" . a b c
    rmdir .lock
    [ "$(checksums)" = "$before" ] || fail "the files changed"

    step "generate.sh: clients get the newest secret, whatever the file's encoding"
    for encoding in UTF-8 UTF-16LE UTF-16BE; do
        printf '\xef\xbb\xbf# a comment\r\nthe-previous-s3cret\r\n the-s3cret-in-%s \r\n\r\n#old\r\n#\trotated-in-January' $encoding |
            iconv -f UTF-8 -t $encoding >private/new.secret
        "$generate" .
        echo "the-s3cret-in-$encoding" | cmp - client/new.secret
    done

    step "generate.sh: a shell can append to sources that were saved as UTF-16"
    echo the-previous-s3cret | iconv -f UTF-8 -t UTF-16 >private/new.secret
    iconv -f UTF-8 -t UTF-16 a/tenants.toml >private/tenants.toml
    "$generate" .
    cmp "$pages/deploy/production/tenants.toml" a/tenants.toml
    follow "$page" "(echo; " "s|~/.*|private/new.secret|"
    "$generate" .
    tail -n 1 private/new.secret | cmp - client/new.secret

    step "generate.sh: a move between any kinds of address keeps every key and edit"
    cp private/ca-key.pem private/ca-key.pem.bak
    echo "# db:5225 b.example:5225 110.0.0.2:5225" | tee -a [abc]/cluster.toml prometheus/*.yml >"$work/edit"
    sed -i '/^# edited/d' a/cluster.toml
    for host in 10.0.0.2 fd00::2 b.test 10.0.0.22 b; do
        printf '%s\r\n' A $host c >cluster-hosts
        before=$(checksums | cut -d ' ' -f 1 | uniq)
        "$generate" .
        if comm -23 - <(checksums | cut -d ' ' -f 1) <<<"$before" | grep .; then fail "a file was discarded"; fi
        "$generate" "$work/$host" a $host c
        for file in [abc]/cluster.toml prometheus/*.yml; do cat "$work/$host/$file" "$work/edit" | diff - "$file"; done
        if [[ $host == b* ]]; then flag=-verify_hostname; else flag=-verify_ip; fi
        for prefix in "" peer-; do openssl verify -CAfile "a/${prefix}ca.pem" $flag $host "b/${prefix}cert.pem"; done
    done
    if find a b c client prometheus -name '*ca-key*' | grep .; then fail "a CA key was copied"; fi
}

# quietly COMMAND...: the command must succeed without a warning.
quietly() {
    "$@" 2>"$work/errors" || fail "$(cat "$work/errors")"
    if grep . "$work/errors"; then fail "unexpected output of: $*"; fi
}

# warns PATTERN COMMAND...: the command must succeed with a matching warning.
warns() {
    "${@:2}" 2>"$work/errors" || fail "$(cat "$work/errors")"
    grep -E "^warning: .*$1" "$work/errors" || fail "${*:2}: expected \"$1\" in: $(cat "$work/errors")"
}

test_generator_members() {
    local three=(10.0.0.1 b.test fd00::3) five before file style
    five=("${three[@]}" fd00::5 e.test)
    cd || return
    step "generate.sh: a resize gives the files of a new directory, and keeps every edit"
    quietly "$generate" three "${three[@]}"
    quietly "$generate" five "${five[@]}"
    echo "history = 5000 # edited" | tee -a {three,five}/[a-e]/cluster.toml
    cp -a three out
    quietly "$generate" out "${five[@]}"
    for file in {a,b,c,d,e}/{cluster.toml,member-list} prometheus/prometheus.yml; do diff "five/$file" "out/$file"; done
    diff <(ls out/a) <(ls out/e)
    openssl verify -CAfile out/a/peer-ca.pem -verify_ip fd00::5 out/d/peer-cert.pem
    openssl verify -CAfile out/a/ca.pem -verify_hostname e.test out/e/cert.pem

    step "generate.sh: wrong hosts do not resize"
    before=$(cd out && checksums)
    rejects "list all of them" "$generate" out 10.0.0.1 moved.test fd00::3
    rejects "keep the first three" "$generate" out 10.0.0.1 fd00::3 e.test
    [ "$(cd out && checksums)" = "$before" ] || fail "the files changed"

    step "generate.sh: the further nodes move like the others"
    quietly "$generate" out "${three[@]}" fd00::5 10.0.0.6
    if grep -F e.test out/[a-e]/{cluster.toml,member-list} out/prometheus/*.yml; then fail "the old address remains"; fi
    openssl verify -CAfile out/a/ca.pem -verify_ip 10.0.0.6 out/e/cert.pem

    step "generate.sh: shrinking by an edit of cluster-hosts saves the removed nodes' files"
    cp out/e/key.pem removed-key.pem
    printf '%s\r\n' "${three[@]}" >out/cluster-hosts
    quietly "$generate" out
    diff -r -x replaced three out
    sha256sum out/replaced/*/e/key.pem | grep "$(sha256sum <removed-key.pem | cut -d ' ' -f 1)"

    step "generate.sh: a resize edits the member list and the targets in any style"
    for file in out/[abc]/cluster.toml; do
        printf "\xef\xbb\xbfcluster='%s' # a=x:1@x:2\r\nlisten = '10.0.0.1:6225'\r\n" \
            "$(sed 's/:52/:62/g' three/a/member-list)" >"$file"
    done
    iconv -f UTF-8 -t UTF-16 out/b/cluster.toml >out/a/cluster.toml
    for style in $'\n          - 10.0.0.1:9225\n          - \'[fd00::3]:9225\' # c\n          - b.test:9225' \
        $' [\'[fd00::3]:9225\',b.test:9225,\n          10.0.0.1:9225]'; do
        printf 'scrape_configs:\n  - job_name: ticketing\n    static_configs:\n      - targets:%s\n%s\n' "$style" \
            "      - targets: ['[fd00::3]:9100', 'the.test:9225'] # '[fd00::3]:9225'" | tee targets >out/prometheus/prometheus.yml
        quietly "$generate" out "${five[@]}"
        promtool check config out/prometheus/prometheus.yml
        [ "$(grep -oE '"(.fd00::5.|e.test):9225"' out/prometheus/prometheus.yml | wc -l)" = 2 ] || fail "wrong targets"
        sed 's/:52/:62/g' five/a/member-list | cmp - out/d/member-list
        grep -xF "listen = '[fd00::5]:6225'" out/d/cluster.toml
        quietly "$generate" out "${three[@]}"
        diff targets out/prometheus/prometheus.yml
    done
    echo "scrape_configs: []" >out/prometheus/prometheus.yml
    warns "add the admin address of e.test" "$generate" out "${five[@]}"

    step "generate.sh: warns of members that it does not manage, and of different settings"
    cp five/a/cluster.toml three/a
    warns "a/cluster.toml lists members that get no files .d e." "$generate" three
    echo "max-held = 1000" >>five/e/cluster.toml
    warns "e/cluster.toml differ in max-held" "$generate" five
    sed -i '$s/$/ # per node/' five/e/cluster.toml
    quietly "$generate" five
}

test_generator_cas() {
    local prefix order before
    cd || return
    "$generate" new a b c
    "$generate" old a b c
    step "generate.sh: signs with the CA that belongs to the key, wherever it is in the file"
    for order in "old new" "new old"; do
        rm -rf out && cp -a old out
        for prefix in "" peer-; do
            { printf '\xef\xbb\xbf' && sed 's/$/\r/' "${order% *}/private/${prefix}ca.pem" "${order#* }/private/${prefix}ca.pem"; } \
                >"out/private/${prefix}ca.pem"
            cp "new/private/${prefix}ca-key.pem" out/private
        done
        rm out/a/{,peer-}cert.pem
        quietly "$generate" out
        for prefix in "" peer-; do openssl verify -CAfile "new/private/${prefix}ca.pem" "out/a/${prefix}cert.pem"; done
    done

    step "generate.sh: warns if a CA is removed while its certificates are in use"
    cp new/private/ca.pem out/private
    warns "b/cert.pem .* not from a CA in private/ca.pem" "$generate" out

    step "generate.sh: a CA key without its certificate changes nothing"
    rm old/b/peer-cert.pem
    cp new/private/peer-ca-key.pem old/private
    before=$(cd old && checksums)
    rejects "^error: no certificate in .*/peer-ca.pem belongs to private/peer-ca-key.pem" "$generate" old
    [ "$(cd old && checksums)" = "$before" ] || fail "the files changed"
    echo truncated >old/private/peer-ca-key.pem
    rejects "^error: .*peer-ca-key.pem is not a private key" "$generate" old

    step "generate.sh: warns of a peer secret that is replaced in one pass"
    cp new/private/peer-secret original
    openssl rand -hex 32 >new/private/peer-secret
    warns "running cluster cannot switch" "$generate" new

    step "generate.sh: the file that the warning names restores the secret"
    cp "$(sed -n 's/.*restore private.peer-secret from \(.*\), run .*/\1/p' "$work/errors")" new/private/peer-secret
    quietly "$generate" new
    cmp original new/c/peer-secret

    step "check.sh: rejects an incomplete directory before it connects to a node"
    touch new/import-needed
    rejects "^error: .*#importing-deployed-files" "$pages/deploy/production/check.sh" new
    rm new/import-needed new/private/tenants.toml
    rejects "^error: .*private/tenants.toml is missing" "$pages/deploy/production/check.sh" new
}

# changes_nothing COMMAND...: the command must succeed, and leave the generated directory as it is.
changes_nothing() {
    local before
    before=$(cd "$files" && checksums)
    "$@"
    [ "$(cd "$files" && checksums)" = "$before" ] || fail "the files changed: $*"
}

# ca_pass NUMBER [SED]
ca_pass() {
    local words=("openssl ecparam" "mv \$ca-key.pem.new" "mv \$ca.pem.new")
    follow "$page" "${words[$1 - 1]}" "${2:-}"
}

interrupt_first_ca_pass() { ca_pass 1 "s/mv \$ca.pem.tmp/echo interrupted \&\& false \&\& &/"; }

test_ca_passes() {
    local prefix only_ca="s/in ca peer-ca/in ca/"
    "$generate" "$files" a b c d e
    cp -a "$files" "$work/old"

    step "new CA: the later passes change nothing before the first"
    changes_nothing rejects "^ca.pem.new is missing" ca_pass 2
    changes_nothing ca_pass 3

    step "new CA: a repetition completes a first pass that was interrupted between the CAs, or within one"
    ca_pass 1 "$only_ca"
    cp "$files/private/ca.pem.new" "$work/first"
    rejects "^interrupted" interrupt_first_ca_pass
    ca_pass 1
    cmp "$work/first" "$files/private/ca.pem.new"
    changes_nothing ca_pass 1
    quietly "$generate" "$files"

    step "new CA: the third pass changes nothing if the second was skipped"
    changes_nothing rejects "a/cert.pem: verification failed" ca_pass 3

    step "new CA: a repetition completes the second pass, which keeps the old keys"
    ca_pass 2 "$only_ca"
    changes_nothing rejects "second pass has already run for ca" ca_pass 1
    ca_pass 2
    for prefix in "" peer-; do cmp "$work/old/private/${prefix}ca-key.pem" "$files/private/${prefix}ca-key.pem.old"; done
    changes_nothing rejects "a/cert.pem" ca_pass 3
    quietly "$generate" "$files"

    step "new CA: the first pass fails after the second, because it would keep the current key"
    changes_nothing rejects "second pass has already run for ca" ca_pass 1

    step "new CA: the third pass verifies every member, and a repetition completes it"
    ca_pass 3 "$only_ca"
    changes_nothing rejects "second pass has already run for peer-ca" ca_pass 1
    mv "$files/e/peer-cert.pem" "$work"
    cp "$work/old/e/peer-cert.pem" "$files/e"
    changes_nothing rejects "e/peer-cert.pem: verification failed" ca_pass 3
    mv "$work/peer-cert.pem" "$files/e"
    ca_pass 3
    changes_nothing ca_pass 3
    quietly "$generate" "$files"
    for prefix in "" peer-; do
        rejects failed openssl verify -CAfile "$files/e/${prefix}ca.pem" "$work/old/e/${prefix}cert.pem"
    done
    if find "$files"/{[a-e],client,prometheus} -name '*ca-key*' | grep .; then fail "a CA key was copied"; fi
}

test_backdating() {
    local prefix file
    # A time zone must not shift the dates.
    export TZ=EAST-14
    "$generate" "$files" a b c
    for _ in first replaced; do
        step "a machine whose clock is 59 minutes behind accepts the certificates and their CAs"
        for prefix in "" peer-; do
            for file in "$files"/[abc]/"${prefix}cert.pem"; do
                openssl verify -x509_strict -attime $(($(date +%s) - 59 * 60)) -CAfile "$files/a/${prefix}ca.pem" "$file"
            done
        done
        ca_pass 1
        ca_pass 2
        "$generate" "$files"
        ca_pass 3
        "$generate" "$files"
    done
}

test_overwritten_secrets() {
    local secret
    "$generate" "$files" a b c
    step "generate.sh: a new secret and a complete rotation cause no warning"
    follow "$page" tenant.billing
    quietly "$generate" "$files"
    for secret in shop-web.secret admin-secret peer-secret; do
        follow "$page" "(echo; " "s/shop-web.secret/$secret/"
        quietly "$generate" "$files"
        follow "$page" "sed -i" "s/shop-web.secret/$secret/"
        quietly "$generate" "$files"
    done

    for secret in shop-web.secret billing-jobs.secret admin-secret; do
        step "generate.sh: warns of > instead of >> for $secret, although a comment and a blank line remain"
        printf '\n# the same comment\n' | tee -a "$files/private/$secret" >"$work/comment"
        quietly "$generate" "$files"
        cp "$files/private/$secret" "$work/previous"
        follow "$page" "(echo; " "s/shop-web.secret/$secret/; s/>>/>/"
        cat "$work/comment" >>"$files/private/$secret"
        warns "private/$secret keeps none of its secrets.* expected after a leak" "$generate" "$files"
        if cat "$work/previous" "$files/private/$secret" | grep '^[0-9a-f]' | grep -Ff - "$work/errors"; then fail "a secret was printed"; fi

        step "generate.sh: the file that the warning names turns the mistake into a rotation"
        cmp "$work/previous" "$(sed -n 's/.* previous secret from \(.*\) on the first line.*/\1/p' "$work/errors")"
        cat "$work/previous" "$files/a/$secret" >"$files/private/$secret"
        quietly "$generate" "$files"
    done

    step "generate.sh: warns of > instead of >> for a new tenant"
    follow "$page" tenant.billing "s/billing/mail/g; s/>>/>/"
    warns "private/tenants.toml keeps none of its credentials" "$generate" "$files"

    step "generate.sh: an imported secret causes no warning, even if node a is lost"
    mkdir "$files/import"
    cp -r "$files/b" "$files/import"
    for secret in "$files"/import/b/*secret; do openssl rand -hex 32 >"$secret"; done
    quietly "$generate" "$files"
}

test_second_pass() {
    local ending file
    mkdir -p "$files/private"
    cd "$files/private" || return
    step "every second pass keeps only the new secret, however the file ends"
    for ending in '' '\n' '\n\n' '\r\n\r\n' '\n \t\n' '\n# rotated in January' '\r\n  #old\r\n\r\n'; do
        for file in shop-web.secret peer-secret; do
            printf '\xef\xbb\xbf# a comment\nthe-previous-s3cret\n\nthe-new-%s%b' $file "$ending" | tee $file >"$work/$file"
            follow "$page" "d' ~/ticketing-production/private/$file"
            [ "$(tr -d '\r' <$file)" = the-new-$file ] || fail "$file is wrong for the ending $ending"
        done
        cp "$work/shop-web.secret" client-secret
        cp "$work/peer-secret" .
        follow docs/operations/kubernetes.md "sed -i" 's/ &&$//; q'
        [ "$(cat client-secret peer-secret | tr -d '\r\n')" = the-new-shop-web.secretthe-new-peer-secret ] ||
            fail "the Kubernetes secrets are wrong for the ending $ending"
    done
}
