//! Reloads without a signal, and what the operator sees of credentials that are not in effect.

use std::fs;
use std::path::Path;
use std::process::Command;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair, SanType,
};
use ticketing_test_support::{Authority, Cluster, Identity, Raw, Reply, Server, Signal, TIMEOUT, wait_until};

use crate::tenants::fixture::{EXTENSIONS, FILE, POLICY, connect, directory, secret, take};
use crate::tenants::server;

fn replace(path: &Path, contents: &[u8]) {
    fs::write(path.with_extension("new"), contents).unwrap();
    fs::rename(path.with_extension("new"), path).unwrap();
}

fn expect_warning(server: &Server, text: &str) {
    wait_until(text, TIMEOUT, || server.admin_get("/status").1.contains(text));
}

#[test]
fn only_a_valid_replacement_takes_effect_without_a_signal() {
    let directory = directory(POLICY);
    let file = |name| directory.path().join(name);
    let manual = server(&directory).start();
    let server = server(&directory).admin_secret(directory.path()).arg("--auto-reload").start();
    let [mut shop, mut mail] = ["shop", "mail"].map(|name| connect(server.addr(), name, EXTENSIONS).unwrap());

    // This truncation is valid, and would revoke `shop`.
    fs::write(file(FILE), POLICY.split_once("[credential.shop]").unwrap().0).unwrap();
    replace(&file("watcher"), b"");
    replace(&file("mail"), &secret("spare"));
    mail.expect(&Reply::error("revoked"));
    take(&mut connect(server.addr(), "spare", EXTENSIONS).unwrap(), "mail/k");
    expect_warning(&server, "tenants.toml was edited in place");
    expect_warning(&server, "the previous secret of credential watcher is still in force");
    server.wait_log("edited in place");
    assert_eq!(server.metric("ticketing_last_reload_failed"), Some(1.0));
    take(&mut shop, "shop/k");
    assert!(connect(server.addr(), "watcher", "").is_ok() && connect(manual.addr(), "mail", "").is_ok());

    server.signal(Signal::HUP);
    shop.expect(&Reply::error("revoked"));
}

#[test]
fn a_server_starts_with_a_broken_credential_but_the_check_fails() {
    let directory = directory(POLICY);
    fs::write(directory.path().join("mail"), "").unwrap();
    let server = server(&directory).admin_secret(directory.path()).start();
    take(&mut connect(server.addr(), "shop", EXTENSIONS).unwrap(), "shop/k");
    expect_warning(&server, "The secret of credential mail is unusable");
    wait_until("the alert", TIMEOUT, || server.metric("ticketing_last_reload_failed") == Some(1.0));

    let mut check = Command::new(env!("CARGO_BIN_EXE_ticketing-server"));
    let output = check.arg("check-tenants").arg(directory.path().join(FILE)).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains("line 7: "), "{output:?}");
}

#[test]
fn the_check_uses_the_limits_that_a_server_would() {
    let directory = directory(POLICY);
    let mut check = Command::new("sh");
    check.args(["-c", "ulimit -n 124 && exec \"$0\" check-tenants \"$1\""]);
    check.arg(env!("CARGO_BIN_EXE_ticketing-server")).arg(directory.path().join(FILE));
    let output = check
        .env("TICKETING_MAX_HELD", "2468")
        .env("TICKETING_MAX_OBSERVERS", "86")
        .env("TICKETING_ADMIN", "a:1,b:1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        [" 1234 ", " 43 ", "--max-connections 100\n"].iter().all(|part| text.contains(part)),
        "{output:?}"
    );
}

#[test]
#[ignore = "slow: members compare their secrets every 5 seconds"]
fn a_replaced_secret_that_misses_a_node_is_reported_until_it_has_it() {
    let directory = directory(POLICY);
    let cluster = Cluster::start_with(&server(&directory).admin().admin_secret(directory.path()), 3, false);
    let expect = |node, members: f64| {
        let differing = || cluster.node(node).metric("ticketing_secret_differing_members");
        wait_until("the comparison", TIMEOUT, || differing() == Some(members));
    };
    fs::write(directory.path().join("shop"), secret("spare")).unwrap();
    (0..2).for_each(|node| cluster.node(node).signal(Signal::HUP));
    expect(2, 2.0);
    expect(0, 1.0);
    expect_warning(cluster.node(0), "has a different secret of credential shop");
    cluster.node(2).signal(Signal::HUP);
    (0..3).for_each(|node| expect(node, 0.0));
}

#[test]
fn the_log_names_the_cause_of_an_unsupported_chain() {
    let (directory, authority) = (directory(POLICY), Authority::new());
    let file = |name: &str, contents: String| {
        fs::write(directory.path().join(name), contents).unwrap();
        directory.path().join(name)
    };
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "team");
    // nameConstraints=permitted;URI:test
    params.custom_extensions.push(CustomExtension::from_oid_content(
        &[2, 5, 29, 30],
        b"\x30\x0a\xa0\x08\x30\x06\x86\x04test".into(),
    ));
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.subject_alt_names.push(SanType::URI("spiffe://test/web".try_into().unwrap()));
    let certificate = file("web.pem", params.signed_by(&key, &ca).unwrap().pem());
    let config =
        authority.client_config_with(&Identity { certificate, key: file("web.key", key.serialize_pem()) });

    let server = server(&directory).tls(&authority.issue("server", &["localhost"]));
    let server = server.arg("--tls-client-ca").arg(file("ca.pem", ca.pem())).start();
    let mut client = Raw::connect_tls(server.addr(), "localhost", config);
    // The server may reject the certificate before or after this write.
    let _ = client.try_send(b"\n");
    server.wait_log("not URI, email or directory name constraints");
}
