//! Tenants: rights, connection quotas, reloads and what the operator sees.

/// Turns functions that the `seeded` test also runs into tests.
macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        mod scenario {
            $(#[test] fn $name() { super::$name(); })*
        }
    };
}

mod access;
mod admin;
pub(crate) mod fixture;
mod quotas;

use std::fs;
use std::process::Command;

use ticketing_test_support::{Authority, Raw, Reply, Signal, TIMEOUT, metric, wait_until, wire};

pub(crate) use fixture::server;
use fixture::{EXTENSIONS, FILE, Fixture, POLICY, connect, directory, expect_denied, take};

#[test]
fn a_bad_policy_fails_the_check_and_the_start_and_a_reload_keeps_the_previous_one() {
    let directory = directory(POLICY);
    let running = server(&directory).admin_secret(directory.path()).start();
    fs::write(directory.path().join(FILE), POLICY.replacen("'mail/'", "'shop/mail/'", 1)).unwrap();
    let cause = "tenants.toml: line 4: prefix `shop/mail/` overlaps";

    let mut check = Command::new(env!("CARGO_BIN_EXE_ticketing-server"));
    let output = check.arg("check-tenants").arg(directory.path().join(FILE)).output().unwrap();
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(cause),
        "{output:?}"
    );
    let (_, log) = server(&directory).try_start().unwrap_err();
    assert!(log.contains(cause), "{log}");

    running.signal(Signal::HUP);
    running.wait_log(cause);
    assert_eq!(running.metric("ticketing_last_reload_failed"), Some(1.0));
    assert!(running.admin_get("/status").1.contains("The last reload failed"));
    let mut mail = connect(running.addr(), "mail", EXTENSIONS).unwrap();
    take(&mut mail, "mail/k");
    expect_denied(&mut mail, "shop/mail/k");
}

#[test]
fn the_check_accepts_the_config_file_that_all_nodes_share() {
    let directory = directory(POLICY);
    let config = "cluster = 'a=a:1@a:2,b=b:1@b:2,c=c:1@c:2'\npeer-secret-file = 'spare'\nmax-places = 2468";
    fs::write(directory.path().join("cluster.toml"), config).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_ticketing-server"));
    check.current_dir(directory.path()).args(["check-tenants", FILE, "--config", "cluster.toml"]);
    let output = check.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1234 "), "{output:?}");
}

#[test]
fn settings_that_would_bypass_the_policy_are_rejected() {
    let directory = directory(POLICY);
    for (builder, cause) in [
        (server(&directory).admin(), "needs --admin-secret-file"),
        (server(&directory).arg("--insecure-no-auth"), "mutually exclusive"),
    ] {
        let (_, log) = builder.try_start().unwrap_err();
        assert!(log.contains(cause), "{log}");
    }
}

#[test]
fn a_local_client_needs_a_credential_and_unmatched_sans_are_logged() {
    let (directory, authority) = (directory(POLICY), Authority::new());
    let server = server(&directory).tls(&authority.issue("server", &["localhost"]));
    let server = server.arg("--tls-client-ca").arg(authority.root_file()).start();
    let identity = authority.issue("client", &["unknown.test"]);
    for config in [authority.client_config(), authority.client_config_with(&identity)] {
        assert_eq!(
            Raw::connect_tls(server.addr(), "localhost", config).greet(b"", true).unwrap_err(),
            "E(auth_failed)"
        );
    }
    server.wait_log("unknown.test");
}

#[test]
fn the_operator_sees_a_weakened_credential_a_rotation_and_a_revocation() {
    let (directory, authority) =
        (directory(&format!("{POLICY}certificate_san = 'shop.test'")), Authority::new());
    let server =
        server(&directory).admin_secret(directory.path()).tls(&authority.issue("server", &["localhost"]));
    let server = server.arg("--tls-client-ca").arg(authority.root_file()).start();
    let mut mail = Raw::connect_tls(server.addr(), "localhost", authority.client_config());
    mail.greet_with(&fixture::secret("mail"), EXTENSIONS).unwrap();
    let reload = |file: &str, contents: &[u8]| {
        fs::write(directory.path().join(file), contents).unwrap();
        server.signal(Signal::HUP);
    };
    reload(FILE, POLICY.as_bytes());
    server.wait_log("no longer needs both a secret and a certificate credential=\"shop\"");

    let is_rotating = || server.admin_get("/status").1.contains("first of two secrets of credential mail: 1");
    assert!(!is_rotating());
    reload("mail", &["mail", "spare"].map(fixture::secret).join(&b'\n'));
    wait_until("the status reports the rotation", TIMEOUT, is_rotating);

    reload("mail", &fixture::secret("spare"));
    mail.expect(&Reply::error("revoked"));
    server.wait_log("session revoked by a reload");
}

#[test]
fn a_revocation_notice_reaches_only_credentials_that_can_hold_the_key() {
    let fixture = Fixture::start();
    let holders = [("shop", "shop/k"), ("mail", "mail/k"), ("default", "k")]
        .map(|(name, key)| (fixture.client(name), key));
    fixture.reload(&format!("{POLICY}[tenant.new]"));
    for (mut holder, key) in holders {
        let token = take(&mut holder, key);
        fixture.admin(&format!("DELETE /locks/{}?token={token}&reason=test", key.replace('/', "%2F")));
        holder.expect(&Reply::Revoked { token });
    }
}

#[test]
fn a_holder_that_has_lost_its_right_is_notified_of_a_forced_release() {
    let fixture = Fixture::start();
    let mut holder = fixture.client("shop");
    let token = take(&mut holder, "shop/k");
    fixture.reload(&POLICY.replace("acquire = ['shop/']", "acquire = ['shop/sale:']"));
    fixture.admin(&format!("DELETE /locks/shop%2Fk?token={token}&reason=test"));
    holder.expect(&Reply::Revoked { token });
}

#[test]
fn the_probe_of_ping_needs_no_right_and_reveals_nothing() {
    let fixture = Fixture::start();
    let (mut shop, mut mail) = (fixture.client("shop"), fixture.client("mail"));
    let token = take(&mut shop, "shop/k");
    for key in ["ticketing-ping", "shop/k"] {
        mail.send(wire::release(key, 0));
        mail.expect(&Reply::not_held(0, key));
    }
    shop.release_held("shop/k", token);
}

#[test]
fn metrics_count_usage_rejections_and_denials_but_no_probes() {
    let fixture = Fixture::with(&POLICY.replace("[tenant.shop]", "[tenant.shop]\nmax_held = 1"), |_| ());
    let mut shop = connect(fixture.server.client_addr(), "shop", ";ext=1").unwrap();
    take(&mut shop, "shop/first");
    for key in ["shop/second", "mail/k"] {
        shop.acquire(key, 1, 0, 9);
        shop.expect(&Reply::busy(1, key));
    }
    shop.send(wire::place("?", 0));
    shop.expect(&Reply::place(0, 0, 0, "?"));
    let value = |series: &str| metric(&fixture.admin("GET /metrics"), series);
    for name in ["usage", "quota", "rejected_total"] {
        let series = format!("ticketing_tenant_{name}{{tenant=\"shop\",resource=\"held\"}}");
        wait_until(&series, TIMEOUT, || value(&series) == Some(1.0));
    }
    assert_eq!(value("ticketing_tenant_denied_total{tenant=\"shop\"}"), Some(1.0));
    assert_eq!(value("ticketing_secret_sessions"), Some(0.0));
}

#[test]
fn a_burst_of_connections_above_a_quota_gets_no_other_tenant_rejected() {
    // Each tenant gets 6 connections.
    let fixture = Fixture::with(POLICY, |settings| settings.max_connections = Some(20));
    let mut shop: Vec<_> = (0..40).map(|_| Raw::connect(fixture.server.client_addr())).collect();
    let mut mail = Raw::connect(fixture.server.client_addr());
    // The rejected clients keep their sockets open.
    let admitted = shop.iter_mut().flat_map(|client| client.greet_with(&fixture::secret("shop"), ""));
    assert_eq!(admitted.count(), 6);
    mail.greet_with(&fixture::secret("mail"), EXTENSIONS).unwrap();
    take(&mut mail, "mail/k");
}

#[test]
fn sessions_above_a_lowered_quota_stay_until_another_tenant_needs_their_connections() {
    let policy =
        |quota: u32| POLICY.replace("[tenant.shop]", &format!("[tenant.shop]\nmax_connections = {quota}"));
    // The tenants divide 18 connections.
    let fixture = Fixture::with(&policy(16), |settings| settings.max_connections = Some(20));
    let mut shop: Vec<_> = (0..16).map(|_| fixture.client("shop")).collect();
    let open = |count: f64| {
        wait_until("connections close", TIMEOUT, || {
            metric(&fixture.admin("GET /metrics"), "ticketing_connections") == Some(count)
        });
    };
    assert_eq!(connect(fixture.server.client_addr(), "shop", "").unwrap_err(), "E(too_many_connections)");
    open(16.0);
    let is_served = |client: &mut Raw| {
        client.send(wire::place("?", 0));
        client.read() != Reply::error("too_many_connections")
    };
    fixture.reload(&policy(2));
    assert!(shop.iter_mut().all(is_served));

    let mut mail: Vec<_> = (0..3).map(|_| fixture.client("mail")).collect();
    shop.retain_mut(is_served);
    open(5.0);
    mail.extend((3..8).map(|_| fixture.client("mail")));
    assert!(shop.len() == 2 && mail.iter_mut().all(is_served));
}

#[test]
fn the_audit_log_names_the_credential_of_allowed_and_denied_operations() {
    let directory = directory(&format!("{POLICY}{}", admin::ONCALL));
    let server = server(&directory).admin_secret(directory.path()).start();
    let token = take(&mut connect(server.addr(), "shop", EXTENSIONS).unwrap(), "shop/k");
    for (request, status) in
        [(&*format!("DELETE /locks/shop/k?token={token}&reason=test"), 200), ("POST /transfer", 403)]
    {
        admin::send(server.admin_addr(), &fixture::secret("spare"), request);
        server.wait_log(&format!("credential=\"oncall\" status={status}"));
    }
}
