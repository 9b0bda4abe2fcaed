//! A credential with a secret and a client certificate, from its first use to its revocation.

use std::fs;

use ticketing_test_support::{Authority, Server, Signal, TIMEOUT, wait_until};

use crate::common::{CommandRunExt as _, first_line, ticketing};

const POLICY: &str = "
[tenant.shop]
prefixes = ['shop/']

[credential.web]
tenant = 'shop'
secret_file = 'secret'
certificate_san = 'spiffe://shop/web'
acquire = ['shop/']
";

#[test]
fn a_holder_survives_a_faulty_rotation_and_reports_a_revocation() {
    let ca = Authority::new();
    let file = |name: &str| ca.root_file().with_file_name(name);
    fs::write(file("tenants.toml"), POLICY).unwrap();
    fs::write(file("secret"), "the first secret of the shop").unwrap();
    let builder = Server::builder().tls(&ca.issue("server", &["127.0.0.1"]));
    let builder = builder.arg("--tls-client-ca").arg(ca.root_file());
    let server = builder.arg("--tenants-file").arg(file("tenants.toml")).start();
    let web = ca.issue("web", &["spiffe://shop/web"]);
    let client = |args: &str| {
        let mut command = ticketing(&server);
        command.env("TICKETING_TLS_CLIENT_CERT", &web.certificate).env("TICKETING_TLS_CLIENT_KEY", &web.key);
        command.current_dir(file("")).args(["--tls-ca", "ca.pem", "--secret-file", "secret"]);
        command.args(args.split(' '));
        command
    };
    let expect = |args: &str, code, message: &str| {
        let run = client(args).run().expect(code);
        assert!(run.stderr.contains(message), "{run:?}");
    };
    let hold = |name: &str, lease_secs: u8| {
        let script = format!("echo held > {name}; while [ -e {name} ]; do sleep 0.02; done");
        let holder =
            client(&format!("hold shop/{name} --lease {lease_secs} --keep 600 -- sh -c")).arg(script).start();
        first_line(&file(name));
        holder
    };
    let reload = |count| {
        server.signal(Signal::HUP);
        wait_until("the reload", TIMEOUT, || server.log().matches("reloaded all").count() == count);
    };
    client("ping").env_remove("TICKETING_TLS_CLIENT_KEY").run().expect(64);
    expect("acquire bank/a", 110, "access denied");
    expect("acquire shop/a --tls-cert server.pem --tls-key server.key", 110, "no credential matches");

    // The reload closes the holder's sessions. Only the new secret with the previous certificate opens another.
    let holder = hold("a", 100);
    let _ = ca.issue("web", &["spiffe://shop/typo"]);
    fs::write(file("secret"), "the second secret of the shop").unwrap();
    reload(1);
    fs::remove_file(file("a")).unwrap();
    holder.finish().expect(0);
    let _ = ca.issue("web", &["spiffe://shop/web"]);
    client("acquire shop/a --wait 0").run().expect(0);

    let holder = hold("b", 3);
    fs::write(file("tenants.toml"), POLICY.replace("shop/web", "shop/other")).unwrap();
    reload(2);
    let run = holder.finish().expect(106);
    assert!(run.stderr.contains("cannot renew: the client's credential was revoked"), "{run:?}");
}
