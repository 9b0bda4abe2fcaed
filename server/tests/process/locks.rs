//! What an operator sees of the locks, over HTTP.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;
use ticketing_test_support::{PATIENCE, Raw, Server, wait_for_queue, wait_until, wire};

fn get(server: &Server, path: &str) -> Value {
    let (status, body) = server.admin_get(path);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// A request as it stands, and what comes back, the status first.
fn ask(admin: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once(' ').unwrap().1.to_owned()
}

fn texts(list: &Value, name: &str) -> Vec<String> {
    list.as_array().unwrap().iter().map(|lock| lock[name].as_str().unwrap().to_owned()).collect()
}

#[test]
fn who_holds_a_lock_and_who_waits() {
    let server = Server::builder().admin().start();
    let (mut holder, mut waiter) = (Raw::open_extended(server.addr()), Raw::open_extended(server.addr()));
    let key = "pay/roll:<b>ü</b>\u{1b}";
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
        let left = lock["lease_left_seconds"].as_f64().unwrap();
        assert!((30.0..=60.0).contains(&left) && lock["held_seconds"].as_u64().unwrap() < 30, "{lock}");
        assert_eq!(texts(&lock["queue"], "owner"), ["8", "9"]);
        assert_eq!(lock["queue"][1]["client"], waiter.tcp().local_addr().unwrap().to_string());
        assert!(lock["queue"][1]["wait_left_seconds"].as_f64().unwrap() > 150.0, "{lock}");
    }

    // The address of a client is known as long as it holds something.
    let client = holder.tcp().local_addr().unwrap().to_string();
    drop(holder);
    assert_eq!(get(&server, "/locks")["locks"][0]["client"], client);
    assert_eq!(server.admin_get("/locks/nobody").0, 404);
    assert_eq!(server.admin_get("/locks/%ff").0, 400);
}

#[test]
fn a_lease_that_runs_out_is_told_with_its_client() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("payroll", 1, 1);
    server.wait_log("a lease ran out");
    let log = server.log();
    let line = log.lines().find(|line| line.contains("a lease ran out")).unwrap();
    let client = format!("client={}", holder.tcp().local_addr().unwrap());
    assert!(line.contains("\"payroll\"") && line.contains(&client), "{line}");
}

#[test]
fn leases_that_the_log_leaves_out_are_counted_there() {
    let server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    for owner in 1..=500 {
        holder.acquire(format!("k{owner}"), owner, 0, 1);
    }
    let told = |line: &str| match line.split_once("has named left_out=") {
        Some((_, count)) => count.parse().unwrap_or(0),
        None => u32::from(line.contains("a lease ran out")),
    };
    wait_until("a word of each", PATIENCE, || server.log().lines().map(told).sum::<u32>() == 500);
}

#[test]
fn pages_of_very_many_locks() {
    const LOCKS: u64 = 100_000;
    let server = Server::builder().admin().start();
    let mut holder = Raw::open(server.addr());
    let name =
        |number: u64| format!("{}:{number}", ["seat", "cron"][usize::from(number.is_multiple_of(1000))]);
    for batch in (0..LOCKS).collect::<Vec<_>>().chunks(10_000) {
        holder.send(
            batch.iter().flat_map(|&number| wire::acquire(name(number), number, 0, 250)).collect::<Vec<_>>(),
        );
        batch.iter().for_each(|&number| _ = holder.expect_granted(name(number), number));
    }

    let (mut after, mut seen, began) = (String::new(), Vec::new(), Instant::now());
    loop {
        let page = get(&server, &format!("/locks?prefix=cron:&limit=70{after}"));
        seen.extend(texts(&page["locks"], "key"));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => break,
        }
    }
    assert_eq!(seen, (0..LOCKS).step_by(1000).map(name).collect::<Vec<_>>());
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());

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
fn nonsense_is_told_as_such() {
    let server = Server::builder().admin().start();
    for (path, said) in [
        ("/locks?limit=0", "limit is 0"),
        ("/locks?limit=1001", "1 to 1000"),
        ("/locks?limit=many", "limit"),
        ("/locks?after=x", "after is"),
        ("/locks?sort=size", "age"),
        ("/locks?key=a", "unknown field `key`"),
    ] {
        let (status, body) = server.admin_get(path);
        assert!(status == 400 && body.contains(said), "{path}: {status} {body}");
    }
    for name in ["two%20words", "%20", "a%0Ab", &"k".repeat(129)] {
        let (status, body) = server.admin_get(&format!("/locks/{name}"));
        assert!(status == 404 && body.contains("no lock can have this name"), "{name}: {status} {body}");
    }
}

/// A page of another site, also one whose name leads here all of a sudden, learns nothing and does nothing.
#[test]
fn a_browser_does_nothing_for_others() {
    let server = Server::builder().admin().start();
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    let admin = server.admin_addr();
    let said = ask(admin, "GET /locks HTTP/1.0\r\nhost: evil.example:9225\r\n\r\n");
    assert!(said.starts_with("403") && !said.contains("\"k\""), "{said}");
    let release = format!("DELETE /locks/k?token={token}&reason=x HTTP/1.0\r\n");
    let said = ask(admin, &format!("{release}host: {admin}\r\n\r\n"));
    assert!(said.starts_with("403") && said.contains("ticketing-operator"), "{said}");
    let said = ask(admin, &format!("{release}host: evil.example\r\nticketing-operator: 1\r\n\r\n"));
    assert!(said.starts_with("403"), "{said}");
    let page = format!("{release}host: {admin}\r\norigin: http://{admin}\r\n");
    let said = ask(admin, &format!("{page}ticketing-operator: 1\r\n\r\n"));
    assert!(said.starts_with("403") && said.contains("no page in a browser"), "{said}");
    // What a page posts says where it comes from, also to its own site.
    for operation in ["replace/b", "transfer", "finish-upgrade"] {
        let post =
            format!("POST /{operation} HTTP/1.0\r\nhost: evil.example\r\norigin: http://evil.example\r\n");
        let said = ask(admin, &format!("{post}ticketing-operator: 1\r\n\r\n"));
        assert!(said.starts_with("403"), "{operation}: {said}");
    }
    let empty = release.replace("reason=x", "reason=%20");
    let said = ask(admin, &format!("{empty}ticketing-operator: 1\r\n\r\n"));
    assert!(said.starts_with("400") && said.contains("a reason is needed"), "{said}");

    let said = ask(admin, &format!("{release}ticketing-operator: 1\r\n\r\n"));
    assert!(said.starts_with("200"), "{said}");
    server.wait_log("an operator has released a lock");
    holder.release("k", token);
    holder.expect(&ticketing_test_support::Reply::not_held(token, "k"));
    let said = ask(admin, &format!("{release}ticketing-operator: 1\r\n\r\n"));
    assert!(said.starts_with("404"), "{said}");
}
