//! The admin API, as a tenant's credential sees it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use ticketing_test_support::{ADMIN_SECRET, TIMEOUT, wait_for_queue};

use super::fixture::{Fixture, POLICY, connect, directory, secret, take};

pub(crate) const ONCALL: &str = "[credential.oncall]
tenant = 'shop'
admin_secret_file = 'spare'
observe = ['shop/']
force_release = ['shop/k']
";

#[derive(Clone, Copy)]
enum Rule {
    Public,
    /// Only the server's admin secret.
    Operator,
    /// Lists only the credential's keys.
    Filtered,
    /// This request needs a right to its key.
    Keyed(&'static str),
}

const RULES: [(&str, Rule); 17] = [
    ("GET /healthz", Rule::Public),
    ("GET /readyz", Rule::Public),
    ("GET /leaderz", Rule::Public),
    ("GET /", Rule::Operator),
    ("GET /events", Rule::Operator),
    ("GET /status", Rule::Operator),
    ("GET /metrics", Rule::Operator),
    ("POST /replace/{slot}", Rule::Operator),
    ("POST /transfer", Rule::Operator),
    ("POST /resize", Rule::Operator),
    ("POST /abort-plan", Rule::Operator),
    ("GET /locks", Rule::Filtered),
    ("GET /forced-releases", Rule::Filtered),
    ("GET /contention", Rule::Filtered),
    ("GET /history", Rule::Keyed("GET /history?key=KEY")),
    ("GET /locks/{*key}", Rule::Keyed("GET /locks/KEY")),
    ("DELETE /locks/{*key}", Rule::Keyed("DELETE /locks/KEY?token=TOKEN&reason=test")),
];

pub(crate) fn send(admin: SocketAddr, password: &[u8], request: &str) -> (u16, String) {
    let (mut stream, mut response) = (TcpStream::connect(admin).unwrap(), String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (request, basic) =
        (request.replace(['{', '}'], ""), BASE64_STANDARD.encode([b":", password].concat()));
    write!(stream, "{request} HTTP/1.0\r\nticketing-operator: ann\r\nauthorization: Basic {basic}\r\n\r\n")
        .unwrap();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

/// The paths that the source registers. The router itself cannot list them.
fn routes(source: &Path) -> Vec<String> {
    if source.is_dir() {
        return fs::read_dir(source).unwrap().flat_map(|entry| routes(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(source).unwrap();
    let path = |call: &str| {
        call.trim_start().strip_prefix('"').expect("a literal").split('"').next().unwrap().to_owned()
    };
    text.split(".route(").skip(1).map(path).collect()
}

pub(crate) fn every_route_has_a_rule() {
    let fixture = Fixture::start();
    let routes = routes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let requests = routes
        .iter()
        .flat_map(|path| ["GET", "POST", "PUT", "PATCH", "DELETE"].map(|it| format!("{it} {path}")));
    let is_served = |request: &String| {
        send(fixture.server.admin_addr().unwrap(), ADMIN_SECRET.as_bytes(), request).0 != 405
    };
    assert_eq!(
        requests.filter(is_served).collect::<BTreeSet<_>>(),
        RULES.map(|(route, _)| route.to_owned()).into()
    );
}

pub(crate) fn every_route_obeys_its_rule() {
    let fixture = Fixture::with(&format!("{POLICY}{ONCALL}"), |_| ());
    let admin = fixture.server.admin_addr().unwrap();
    let oncall = |request: &str| send(admin, &secret("spare"), request);
    // Each tenant gets a forced release, a finished wait and a held lock. Mail has waited longer.
    let tenants = ["mail", "shop"].map(|tenant| {
        let (mut client, key) = (fixture.client(tenant), format!("{tenant}/k"));
        let token = take(&mut client, &key);
        client.acquire(&key, 2, 200, 200);
        wait_for_queue(&mut client, &key, 1);
        thread::sleep(Duration::from_millis(2));
        (tenant, client, key, token)
    });
    let tokens = tenants.into_iter().rev().map(|(tenant, mut client, key, token)| {
        fixture.client(tenant).release_held(&key, token);
        let (token, _) = client.expect_granted_until(&key, 2);
        fixture.admin(&format!("DELETE /locks/{key}?token={token}&reason=test"));
        take(&mut fixture.client(tenant), &key)
    });
    let [shop_token, mail_token] = tokens.collect::<Vec<_>>()[..] else { panic!() };

    for (route, rule) in RULES {
        let expected = if matches!(rule, Rule::Public) { 200 } else { 401 };
        assert_eq!(send(admin, &secret("shop"), route).0, expected, "{route} with a client's secret");
        match rule {
            Rule::Public => {}
            Rule::Operator => assert_eq!(oncall(route).0, 403, "{route}"),
            Rule::Filtered => {
                assert!(fixture.admin(route).contains("mail/k"), "{route}");
                for (_, body) in [oncall(route), oncall(&format!("{route}?limit=1"))] {
                    assert!(body.contains("shop/k") && !body.contains("mail"), "{route}: {body}");
                }
            }
            Rule::Keyed(request) => {
                let with = |key, token: u64| {
                    oncall(&request.replace("KEY", key).replace("TOKEN", &token.to_string()))
                };
                assert_eq!(with("mail/k", mail_token), (403, with("mail/unused", 1).1), "{route}");
                assert_eq!(with("shop/k", shop_token).0, 200, "{route}");
            }
        }
    }
    assert_eq!(oncall("DELETE /locks/shop/observed?token=1&reason=test").0, 403);
    assert!(fixture.admin("GET /locks/mail/k").contains(&mail_token.to_string()));
    assert!(!fixture.admin("GET /metrics").contains("mail/k"));
    let history: Value = serde_json::from_str(&oncall("GET /history?key=shop/k").1).unwrap();
    let hold = &history["holds"][0];
    assert_eq!(
        [&hold["credential"], &hold["end"], &hold["released_by"]["credential"]],
        ["shop", "forced", "oncall"]
    );
    fixture.reload(POLICY);
    assert_eq!(oncall("GET /locks").0, 401);
}

pub(crate) fn listing_is_filtered_before_paging() {
    let fixture = Fixture::with(&format!("{POLICY}{ONCALL}"), |_| ());
    let _clients =
        [("mail/a", 4), ("shop/a", 3), ("mail/b", 2), ("shop/b", 1), ("mail/c", 0)].map(|(key, waiters)| {
            let mut client = fixture.client(&key[..4]);
            take(&mut client, key);
            (0..waiters).for_each(|owner| client.acquire(key, 2 + owner as u64, 200, 200));
            wait_for_queue(&mut client, key, waiters);
            client
        });
    let page = |cursor: &str| {
        let request = format!("GET /locks?sort=queue&limit=1{cursor}");
        serde_json::from_str::<Value>(
            &send(fixture.server.admin_addr().unwrap(), &secret("spare"), &request).1,
        )
        .unwrap()
    };
    let first = page("");
    let second = page(&format!("&after={}", first["next"].as_str().unwrap()));
    assert_eq!([&first["locks"][0]["key"], &second["locks"][0]["key"]], ["shop/a", "shop/b"]);
    assert_eq!(second["next"], Value::Null);
    assert_eq!(first["locks"][0]["credential"], "shop");
}

#[test]
fn a_tenant_that_reads_no_responses_blocks_only_its_own_requests() {
    let mail =
        "[credential.mail-oncall]\ntenant = 'mail'\nadmin_secret_file = 'mail-oncall'\nobserve = ['mail/']";
    let directory = directory(&format!("{POLICY}{ONCALL}{mail}"));
    fs::write(directory.path().join("mail-oncall"), secret("mail-oncall")).unwrap();
    let server = super::fixture::server(&directory).admin_secret(directory.path()).start();
    // A page of these locks exceeds the socket buffers.
    let mut client = connect(server.addr(), "shop", "").unwrap();
    (0..1000).for_each(|index| client.acquire(format!("shop/{index:\u{1}>120}"), 1, 0, 200));
    (0..1000).for_each(|_| drop(client.read()));

    let basic = BASE64_STANDARD.encode([b":", &secret("spare")[..]].concat());
    let request = |_| {
        let mut stream = TcpStream::connect(server.admin_addr()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET /locks?limit=1000 HTTP/1.1\r\nauthorization: Basic {basic}\r\n\r\n").unwrap();
        stream
    };
    let unread: Vec<_> = (0..200).map(request).collect();
    for path in ["/healthz", "/readyz", "/metrics", "/locks?limit=1000"] {
        assert_eq!(server.admin_get(path).0, 200, "{path}");
    }
    assert_eq!(send(server.admin_addr(), &secret("mail-oncall"), "GET /locks").0, 200);
    let is_rejected = |mut stream: &TcpStream| {
        let mut start = [0; 12];
        stream.read_exact(&mut start).is_ok() && start == *b"HTTP/1.1 429"
    };
    assert!(unread[..100].iter().any(is_rejected));
}

scenarios!(every_route_has_a_rule, every_route_obeys_its_rule, listing_is_filtered_before_paging);

#[test]
fn a_holders_waits_are_limited_after_they_are_filtered() {
    let fixture = Fixture::with(&format!("{POLICY}{}", ONCALL.replace("['shop/']", "['shop/k']")), |_| ());
    let (mut holder, mut other) = (fixture.client("shop"), fixture.client("shop"));
    take(&mut holder, "shop/k");
    for key in (0..25).map(|number| format!("shop/hidden{number}")).chain(["shop/k2".to_owned()]) {
        take(&mut other, &key);
        holder.acquire(&key, 2, 200, 200);
        holder.acquire(&key, 3, 200, 200);
        wait_for_queue(&mut holder, &key, 2);
    }
    let awaited = |password: &[u8], key: &str| -> Vec<Value> {
        let (_, body) = send(fixture.server.admin_addr().unwrap(), password, &format!("GET /locks/{key}"));
        let lock: Value = serde_json::from_str(&body).unwrap();
        lock["holder_waits_for"].as_array().unwrap().iter().map(|wait| wait["key"].clone()).collect()
    };
    assert_eq!(awaited(&secret("spare"), "shop/k"), ["shop/k2"]);
    assert_eq!(["shop/k", "shop/k2"].map(|key| awaited(ADMIN_SECRET.as_bytes(), key).len()), [20, 0]);
}
