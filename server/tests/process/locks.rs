//! The lock endpoints of the admin API.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use serde_json::Value;
use ticketing_test_support::{Raw, Server, TIMEOUT, wait_for_queue, wait_until, wire};

fn get(server: &Server, path: &str) -> Value {
    let (status, body) = server.admin_get(path);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// Sends a raw request and returns the response, starting at the status code.
fn send(admin: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once(' ').unwrap().1.to_owned()
}

fn texts(list: &Value, name: &str) -> Vec<String> {
    list.as_array().unwrap().iter().map(|lock| lock[name].as_str().unwrap().to_owned()).collect()
}

#[test]
fn lock_details_list_the_holder_and_waiters() {
    let server = Server::builder().admin().start();
    let (mut holder, mut waiter) = (Raw::open_extended(server.addr()), Raw::open_extended(server.addr()));
    let (key, start) = ("pay/roll:<b>ü</b>\u{1b}", Instant::now());
    holder.acquire(key, 7, 0, 60);
    let (token, _) = holder.expect_granted_until(key, 7);
    waiter.acquire(key, 8, 100, 60);
    waiter.acquire(key, 9, 200, 60);
    wait_for_queue(&mut holder, key, 2);

    let escaped = "pay%2Froll%3A%3Cb%3E%C3%BC%3C%2Fb%3E%1B";
    for path in [format!("/locks/{escaped}"), format!("/locks/{}", escaped.replace("%2F", "/"))] {
        let lock = get(&server, &path);
        assert_eq!((lock["key"].as_str(), lock["token"].as_str()), (Some(key), Some(&*token.to_string())));
        assert_eq!((lock["owner"].as_str(), lock["waiters"].as_u64()), (Some("7"), Some(2)));
        assert_eq!(lock["client"], holder.tcp().local_addr().unwrap().to_string());
        // One extra second covers rounding.
        let elapsed = start.elapsed().as_secs_f64() + 1.0;
        let left = lock["lease_left_seconds"].as_f64().unwrap();
        assert!((60.0 - elapsed..=60.0).contains(&left), "{lock}");
        assert!(lock["held_seconds"].as_f64().unwrap() <= elapsed, "{lock}");
        assert_eq!(texts(&lock["queue"], "owner"), ["8", "9"]);
        assert_eq!(lock["queue"][1]["client"], waiter.tcp().local_addr().unwrap().to_string());
        assert!(lock["queue"][1]["wait_left_seconds"].as_f64().unwrap() > 200.0 - elapsed, "{lock}");
    }

    // The address of a disconnected holder is still reported.
    let client = holder.tcp().local_addr().unwrap().to_string();
    drop(holder);
    assert_eq!(get(&server, "/locks")["locks"][0]["client"], client);
    assert_eq!(server.admin_get("/locks/nobody").0, 404);
    assert_eq!(server.admin_get("/locks/%ff").0, 400);
}

#[test]
fn expired_lease_is_logged_with_its_client() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("payroll", 1, 1);
    server.wait_log("lease expired");
    let log = server.log();
    let line = log.lines().find(|line| line.contains("lease expired")).unwrap();
    let client = format!("client={}", holder.tcp().local_addr().unwrap());
    assert!(line.contains("\"payroll\"") && line.contains(&client), "{line}");
}

#[test]
fn expired_leases_that_are_not_logged_are_counted() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    for owner in 1..=500 {
        holder.acquire(format!("k{owner}"), owner, 0, 1);
    }
    let count_in = |line: &str| match line.split_once("were logged left_out=") {
        Some((_, count)) => count.parse().unwrap_or(0),
        None => u32::from(line.contains("lease expired")),
    };
    wait_until("every lease is accounted for", TIMEOUT, || {
        server.log().lines().map(count_in).sum::<u32>() == 500
    });
}

#[test]
fn pagination_over_many_locks() {
    // Several scan steps of 4096 locks.
    const LOCKS: u64 = 20_000;
    let server = Server::builder().admin().start();
    let mut holder = Raw::open(server.addr());
    let name =
        |number: u64| format!("{}:{number}", ["seat", "cron"][usize::from(number.is_multiple_of(200))]);
    for batch in (0..LOCKS).collect::<Vec<_>>().chunks(10_000) {
        holder.send(
            batch.iter().flat_map(|&number| wire::acquire(name(number), number, 0, 250)).collect::<Vec<_>>(),
        );
        batch.iter().for_each(|&number| _ = holder.expect_granted(name(number), number));
    }

    let (mut after, mut seen) = (String::new(), Vec::new());
    loop {
        let page = get(&server, &format!("/locks?prefix=cron:&limit=70{after}"));
        seen.extend(texts(&page["locks"], "key"));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => break,
        }
    }
    assert_eq!(seen, (0..LOCKS).step_by(200).map(name).collect::<Vec<_>>());

    let mut waiter = Raw::open_extended(server.addr());
    waiter.acquire(name(77), 1, 60, 60);
    wait_for_queue(&mut waiter, &name(77), 1);
    let longest = get(&server, "/locks?sort=queue&limit=2");
    assert_eq!(texts(&longest["locks"], "key"), [name(77), name(0)]);
    for sort in ["age", "queue", "end"] {
        let page = |rest: &str| get(&server, &format!("/locks?sort={sort}&{rest}"));
        let second = page(&format!("limit=2&after={}", page("limit=2")["next"].as_str().unwrap()));
        assert_eq!(texts(&second["locks"], "key"), texts(&page("limit=4")["locks"], "key")[2..], "{sort}");
        let beyond = page(&format!("after={0}-{0}", "9".repeat(20)));
        assert_eq!((beyond["locks"].as_array().unwrap().len(), &beyond["next"]), (0, &Value::Null), "{sort}");
    }
}

#[test]
fn invalid_parameters_are_explained() {
    let server = Server::builder().admin().start();
    for (path, text) in [
        ("/locks?limit=0", "limit is 0"),
        ("/locks?limit=1001", "1 to 1000"),
        ("/locks?limit=many", "limit"),
        ("/locks?after=x", "after is"),
        ("/locks?sort=size", "age"),
        ("/locks?key=a", "unknown field `key`"),
    ] {
        let (status, body) = server.admin_get(path);
        assert!(status == 400 && body.contains(text), "{path}: {status} {body}");
    }
    for name in ["two%20words", "%20", "a%0Ab", &"k".repeat(129)] {
        let (status, body) = server.admin_get(&format!("/locks/{name}"));
        assert!(status == 404 && body.contains("invalid key"), "{name}: {status} {body}");
    }
}

/// A cross-site page can neither read nor change anything, even with DNS rebinding.
#[test]
fn cross_site_requests_are_rejected() {
    let server = Server::builder().admin().start();
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    let admin = server.admin_addr();
    let text = send(admin, "GET /locks HTTP/1.0\r\nhost: evil.example:9225\r\n\r\n");
    assert!(text.starts_with("403") && !text.contains("\"k\""), "{text}");
    let release = format!("DELETE /locks/k?token={token}&reason=x HTTP/1.0\r\n");
    let text = send(admin, &format!("{release}host: {admin}\r\n\r\n"));
    assert!(text.starts_with("403") && text.contains("ticketing-operator"), "{text}");
    let text = send(admin, &format!("{release}host: evil.example\r\nticketing-operator: 1\r\n\r\n"));
    assert!(text.starts_with("403"), "{text}");
    let page = format!("{release}host: {admin}\r\norigin: http://{admin}\r\n");
    let text = send(admin, &format!("{page}ticketing-operator: 1\r\n\r\n"));
    assert!(text.starts_with("403") && text.contains("browser requests"), "{text}");
    // Browsers add `origin` to same-site POST requests too.
    for operation in ["replace/b", "transfer", "resize?cluster=", "abort-plan"] {
        let post =
            format!("POST /{operation} HTTP/1.0\r\nhost: evil.example\r\norigin: http://evil.example\r\n");
        let text = send(admin, &format!("{post}ticketing-operator: 1\r\n\r\n"));
        assert!(text.starts_with("403"), "{operation}: {text}");
    }
    let empty = release.replace("reason=x", "reason=%20");
    let text = send(admin, &format!("{empty}ticketing-operator: 1\r\n\r\n"));
    assert!(text.starts_with("400") && text.contains("a reason of 1 to 500 bytes is required"), "{text}");

    let text = send(admin, &format!("{release}ticketing-operator: 1\r\n\r\n"));
    assert!(text.starts_with("200"), "{text}");
    server.wait_log("lock released by an operator");
    holder.release("k", token);
    holder.expect(&ticketing_test_support::Reply::not_held(token, "k"));
    let text = send(admin, &format!("{release}ticketing-operator: 1\r\n\r\n"));
    assert!(text.starts_with("404"), "{text}");
}
