use std::collections::BTreeSet;
use std::net::SocketAddr;

use clap::Parser as _;
use ticketing_cluster::{RESTART_GRACE_SECS, Timing};

use super::command::Command;
use super::command_line::{CommandLine, command};
use super::environment::{CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE};
use super::settings::texts;
use super::*;

const SECRET: &[u8] = b"sixteen bytes or more";

fn rejection(settings: Settings, secret: Option<&[u8]>) -> String {
    settings.validate(secrets(secret)).unwrap_err().to_string()
}

fn secrets(secret: Option<&[u8]>) -> Secrets {
    Secrets { client_secret: secret.map(<[u8]>::to_vec), peer_secret: None }
}

fn in_memory() -> Settings {
    Settings { in_memory: Some(true), ..Settings::default() }
}

fn listening(address: &str) -> Settings {
    Settings { listen: address.parse().ok(), ..in_memory() }
}

#[test]
fn defaults_serve_loopback_only() {
    let config = in_memory().validate(secrets(None)).unwrap();
    assert_eq!(config.listen, SocketAddr::from(([127, 0, 0, 1], 5225)));
    assert!(matches!(config.client_secret, SecretSource::None) && config.tls.is_none());
    assert_eq!((config.limits.connections, config.limits.unauthenticated), (10_000, 1_024));
    assert_eq!(config.limits.unread_output, 1 << 20);
    assert_eq!(config.limits.engine, ticketing_engine::EngineLimits::default());
}

#[test]
fn flags_override_file_and_defaults() {
    let flags = Settings { threads: Some(2), ..in_memory() };
    let file: Settings = toml::from_str("threads = 3\nmax-held = 5\nlisten = \"127.0.0.1:1\"").unwrap();
    let config = flags.or(file).validate(secrets(None)).unwrap();
    assert_eq!((config.threads.get(), config.limits.engine.held, config.listen.port()), (2, 5, 1));
    assert_eq!(config.limits.engine.waiters, 1_000_000);
}

/// Editors save config files in various encodings.
#[test]
fn config_file_is_read_in_every_encoding() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    let text = "# für den Laden\r\nmax-held = 5\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(unit).collect::<Vec<_>>()
    };
    let with_mark = format!("\u{feff}{text}").into_bytes();
    for bytes in [text.into(), with_mark, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(Settings::read(&path).unwrap().max_held, Some(5), "{bytes:x?}");
    }
    std::fs::write(&path, b"max-held = 5 # f\xfcr").unwrap();
    assert!(Settings::read(&path).unwrap_err().to_string().contains("line 1"));
}

/// Clients use the same list to warn about misspelled variables.
#[test]
fn every_variable_is_in_the_shared_list() {
    let command = command();
    let all = command.get_subcommands().chain([&command]).flat_map(clap::Command::get_arguments);
    let read = all.filter_map(|arg| arg.get_env()?.to_str());
    let read = read.chain([CLIENT_SECRET_VARIABLE, PEER_SECRET_VARIABLE]).collect::<BTreeSet<_>>();
    assert_eq!(read, ticketing_inputs::SERVER_VARIABLES.iter().copied().collect());
}

/// A setting that [`Settings::or`] omits would be dropped silently.
#[test]
fn every_setting_is_passed_on_from_the_file() {
    let all = r#"
        listen = "127.0.0.1:1"
        advertise = "h:1"
        client-secret-file = "t"
        insecure-no-auth = true
        tls-cert = "c"
        tls-key = "k"
        data-dir = "d"
        in-memory = true
        restart-grace = 2
        place-grace = 4
        max-hold = 3600
        max-leader-hold = 7200
        cluster = "a=h:1@h:2,b=h:3@h:4,c=h:5@h:6"
        slot = "a"
        peer-listen = "127.0.0.1:3"
        peer-secret-file = "s"
        peer-tls-cert = "pc"
        peer-tls-key = "pk"
        peer-tls-ca = "pa"
        peer-round-trip = 300
        state-dir = "sd"
        token-floor = 12
        from-standalone = true
        readdress = "d"
        admin = "127.0.0.1:2"
        admin-allow-remote = true
        admin-secret-file = "as"
        log-format = "json"
        log-level = "debug"
        threads = 3
        max-connections = 4
        max-unauthenticated = 5
        max-in-flight = 6
        max-waiters-per-key = 7
        max-waiters = 8
        max-places = 9
        max-held = 10
        max-observers = 13
        max-tombstones = 11
        max-unread-output = 12
    "#;
    let file = toml::from_str::<Settings>(all).unwrap();
    assert_eq!(texts(&Settings::default().or(file)).len(), all.trim().lines().count());
    let keys = toml::from_str::<Settings>("unknown = 1").unwrap_err().to_string();
    for arg in command().get_arguments().filter(|arg| arg.get_env().is_some() && arg.get_id() != "config") {
        assert!(keys.contains(&format!("`{}`", arg.get_long().unwrap())), "{} has no key", arg.get_id());
    }
}

#[test]
fn every_flag_has_a_matching_variable_and_a_heading() {
    for arg in command().get_arguments().filter(|arg| arg.get_env().is_some()) {
        let expected = format!("TICKETING_{}", arg.get_long().unwrap().to_uppercase().replace('-', "_"));
        assert_eq!(arg.get_env().unwrap().to_str(), Some(&expected[..]));
        assert!(arg.get_help_heading().is_some() || arg.get_id() == "config", "{expected}");
    }
}

#[test]
fn invalid_key_or_value_is_rejected_with_its_line() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    for (text, expected) in [
        ("threads = 1\nmax-holt = 5\n", ["line 2", "max-holt"]),
        ("max-held = -5\n", ["line 1", "max-held"]),
        ("threads = 1\nmax-observers = -5\n", ["line 2", "a whole number"]),
        ("max_observers = 5\n", ["line 1", "did you mean `max-observers`"]),
        ("max-observer = 5\n", ["line 1", "`max-observers`"]),
        ("listen = \"somewhere\"\n", ["line 1", "listen"]),
        ("client-token = \"not in a file of settings\"\n", ["line 1", "client-token"]),
    ] {
        std::fs::write(&path, text).unwrap();
        let error = Settings::read(&path).unwrap_err().to_string();
        assert!(error.contains(path.to_str().unwrap()), "{error}");
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
    let missing = Settings::read(&directory.path().join("missing.toml")).unwrap_err().to_string();
    assert!(missing.contains("missing.toml"), "{missing}");
}

#[test]
fn an_error_never_quotes_a_misplaced_secret() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    for line in [
        "client-secret = \"k3Jt9xQ2mZ7wP4vL\"",
        "client-secret = k3Jt9xQ2mZ7wP4vL",
        "client-secret = “k3Jt9xQ2mZ7wP4vL”",
        "client-secret = \"k3Jt9xQ2mZ7wP4vL",
        "client-secret = \"k3Jt9xQ2\\mZ7wP4vL\"",
        "client-secret\u{a0}= 'k3Jt9xQ2mZ7wP4vL'",
        "client-secret: k3Jt9xQ2mZ7wP4vL",
        "secrets = { peer = 'k3Jt9xQ2mZ7wP4vL' }",
        "TICKETING_PEER_SECRET=k3Jt9xQ2mZ7wP4vL",
        "listen.secret = 'k3Jt9xQ2mZ7wP4vL'",
        "slot = 'a' client-secret = 'k3Jt9xQ2mZ7wP4vL'",
        "slot = a client-secret = k3Jt9xQ2mZ7wP4vL",
        "slot = 'a'\rclient-secret = 'k3Jt9xQ2mZ7wP4vL'",
        // The contents of a secret file.
        "k3Jt9xQ2mZ7wP4vL",
        "k3Jt9xQ2+mZ7/wP4vL=",
        "k3Jt9xQ2mZ7wP4vL==",
        "k3Jt9xQ2=mZ7wP4vL",
        "k3Jt9xQ2mZ7wP4vL=7",
        "[k3Jt9xQ2mZ7wP4vL]",
    ] {
        std::fs::write(&path, format!("threads = 1\n{line}\n")).unwrap();
        let error = Settings::read(&path).unwrap_err().to_string();
        assert!(error.contains("line 2: ") && !error.contains("k3Jt") && !error.contains("wP4v"), "{error}");
    }
}

#[test]
fn a_client_ca_needs_tenants() {
    let file = |name: &str| Some(name.into());
    let tls =
        || Settings { tls_cert: file("c"), tls_key: file("k"), tls_client_ca: file("ca"), ..in_memory() };
    let no_auth = Settings { insecure_no_auth: Some(true), ..tls() };
    for (settings, secret) in [(tls(), None), (tls(), Some(SECRET)), (no_auth, None)] {
        let error = rejection(settings, secret);
        assert!(error.contains("--tenants-file") && error.contains("certificate_san"), "{error}");
    }
    assert!(Settings { tenants_file: file("t"), ..tls() }.validate(secrets(None)).is_ok());
}

#[test]
fn toml_syntax_errors_are_explained() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    for (line, expected_text) in [
        ("listen = 127.0.0.1:5225", "string needs quotes: listen = \"127.0.0.1:5225\""),
        ("data-dir = /var/lib/ticketing", "string needs quotes: data-dir = \"/var/lib/ticketing\""),
        (r#"data-dir = "C:\Users\zoe""#, "needs single quotes"),
        (r"data-dir = C:\Users\zoe", "needs single quotes"),
        ("log-format = json", "string needs quotes: log-format = \"json\""),
        ("listen = “127.0.0.1:5225”", "use plain quotes: listen = \"127.0.0.1:5225\""),
        ("listen = „127.0.0.1:5225“", "use plain quotes: listen = \"127.0.0.1:5225\""),
        ("listen\u{a0}= \"127.0.0.1:5225\"", "invisible character in column 7: U+00A0, no-break space"),
        ("\tmax-held =\u{200b} 3", "invisible character in column 12: U+200B, zero width space"),
        ("max-held = many", "line 2"),
        ("max-observers = many", "line 2"),
    ] {
        std::fs::write(&path, format!("# of the shop\n{line}\nthreads = 5\n")).unwrap();
        let error = Settings::read(&path).unwrap_err().to_string();
        assert!(error.contains(expected_text) && error.contains("line 2"), "{error}");
        assert_eq!(error.contains("needs quotes"), expected_text.contains("needs quotes"), "{error}");
    }
}

#[test]
fn non_loopback_listener_requires_a_secret() {
    for open in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
        assert!(rejection(listening(open), None).contains("--client-secret-file"));
        assert!(listening(open).validate(secrets(Some(SECRET))).is_ok());
        let insecure = Settings { insecure_no_auth: Some(true), ..listening(open) };
        assert!(insecure.validate(secrets(None)).is_ok());
    }
    for own in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1"] {
        assert!(listening(own).validate(secrets(None)).is_ok());
    }
}

#[test]
fn conflicting_settings_are_rejected() {
    let file = || Settings { client_secret_file: Some("t".into()), ..in_memory() };
    assert!(rejection(file(), Some(SECRET)).contains("mutually exclusive"));
    let no_auth = Settings { insecure_no_auth: Some(true), ..file() };
    assert!(rejection(no_auth, None).contains("mutually exclusive"));
    let no_auth = Settings { insecure_no_auth: Some(true), ..in_memory() };
    assert!(rejection(no_auth, Some(SECRET)).contains("mutually exclusive"));
    let half = Settings { tls_cert: Some("c".into()), ..in_memory() };
    assert!(rejection(half, None).contains("--tls-key"));
    let half = Settings { tls_key: Some("k".into()), ..in_memory() };
    assert!(rejection(half, None).contains("--tls-cert"));
    assert!(rejection(Settings::default(), Some(b"fifteen bytes..")).contains("at least 16"));
    assert!(rejection(Settings::default(), Some(b"")).contains("at least 16"));
}

#[test]
fn max_leader_hold_defaults_to_an_explicit_max_hold_or_to_no_limit() {
    let config = |max_hold, max_leader_hold| {
        Settings { max_hold, max_leader_hold, ..in_memory() }.validate(secrets(None))
    };
    for (max_hold, max_leader_hold, expected) in
        [(None, None, u32::MAX), (Some(60), None, 60), (Some(60), Some(90), 90)]
    {
        assert_eq!(config(max_hold, max_leader_hold).unwrap().limits.engine.leader_hold_secs, expected);
    }
    assert!(config(None, Some(0)).unwrap_err().to_string().contains("--max-leader-hold must be at least 1"));
}

#[test]
fn remote_admin_address_requires_opt_in() {
    let admin = |address: &str, remote| Settings {
        admin: address.parse().ok(),
        admin_allow_remote: remote,
        ..in_memory()
    };
    assert!(rejection(admin("0.0.0.0:1", None), None).contains("--admin-allow-remote"));
    assert!(rejection(admin("0.0.0.0:1", Some(false)), None).contains("--admin-allow-remote"));
    assert!(admin("0.0.0.0:1", Some(true)).validate(secrets(None)).is_ok());
    assert!(admin("127.0.0.1:1", None).validate(secrets(None)).is_ok());
}

#[test]
fn advertised_address_is_validated() {
    let advertise = |text: &str| Settings { advertise: Some(text.to_owned()), ..in_memory() };
    for good in ["locks.example.com:5225", "[::1]:5225", "10.0.0.1:1"] {
        assert!(advertise(good).validate(secrets(None)).is_ok(), "{good}");
    }
    let long = format!("{}:1", "h".repeat(127));
    for bad in [
        "host",
        ":1",
        "host:0",
        "host:99999",
        "host:+1",
        "two words:1",
        "a;b:1",
        "hôte:1",
        "",
        "::1:5225",
        "[::1:5225",
        "[host]:1",
        "http://x:5225",
        "http://[::1]:5225",
        &long,
    ] {
        assert!(rejection(advertise(bad), None).contains("HOST:PORT"), "{bad}");
    }
}

#[test]
fn out_of_range_limits_are_rejected() {
    let none = Settings { max_waiters: Some(0), ..in_memory() };
    assert_eq!(rejection(none, None), "--max-waiters must be at least 1");
    let none = Settings { threads: Some(0), ..in_memory() };
    assert_eq!(rejection(none, None), "--threads must be at least 1");
    for many in [1025, u16::MAX] {
        let many = Settings { threads: Some(many), ..in_memory() };
        assert!(rejection(many, None).contains("at most 1024"));
    }
    assert!(Settings { threads: Some(1024), ..in_memory() }.validate(secrets(None)).is_ok());
}

#[test]
fn settings_page_is_current() {
    let page = include_str!("../../../docs/reference/settings.md");
    assert!(
        page == settings_page(),
        "regenerate it: ticketing-server docs settings > docs/reference/settings.md"
    );
}

/// The settings of one member of a three-node cluster.
fn node(slot: &str) -> Settings {
    Settings {
        cluster: Some(
            "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=c.example:5@c.example:6".to_owned(),
        ),
        slot: Some(slot.to_owned()),
        peer_secret_file: Some("s".into()),
        ..in_memory()
    }
}

#[test]
fn node_addresses_default_to_the_member_list() {
    let config = node("b").validate(secrets(None)).unwrap();
    let membership = config.cluster.unwrap();
    assert_eq!((membership.slot, membership.listen.port(), config.listen.port()), (1, 3, 4));
    assert_eq!(config.advertise.as_deref(), Some("127.0.0.1:4"));
    let elsewhere = Settings {
        listen: "0.0.0.0:9".parse().ok(),
        peer_listen: "0.0.0.0:8".parse().ok(),
        client_secret_file: Some("t".into()),
        ..node("c")
    };
    let config = elsewhere.validate(secrets(None)).unwrap();
    assert_eq!((config.listen.port(), config.cluster.unwrap().listen.port()), (9, 8));
    assert_eq!(config.advertise.as_deref(), Some("c.example:6"));
}

#[test]
fn storage_is_exactly_one_choice() {
    let directory = |is_set: bool| is_set.then(|| "/d".into());
    for (has_data_dir, in_memory, has_state_dir, expected) in [
        (false, None, false, Err("no storage")),
        (false, Some(false), false, Err("no storage")),
        (false, Some(true), false, Ok(false)),
        (false, None, true, Ok(false)),
        (false, Some(true), true, Ok(false)),
        (true, None, false, Ok(true)),
        (true, Some(false), false, Ok(true)),
        (true, Some(true), false, Err("mutually exclusive")),
        (true, None, true, Ok(true)),
    ] {
        // Only a node can have a state directory.
        for base in [node("a")].into_iter().chain((!has_state_dir).then(Settings::default)) {
            let (data_dir, state_dir) = (directory(has_data_dir), directory(has_state_dir));
            let settings = Settings { data_dir, in_memory, state_dir, ..base };
            match (settings.clone().validate(secrets(None)), expected) {
                (Ok(config), Ok(is_durable)) => assert_eq!(config.data_dir.is_some(), is_durable),
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
                (outcome, _) => panic!("{settings:?}: {outcome:?}"),
            }
        }
    }
}

/// The test servers of the SDKs pass only this flag, and their users may add a data directory.
#[test]
fn a_disposable_server_needs_no_choice_of_storage() {
    for data_dir in [None, Some("/d".into())] {
        let settings = Settings { end_with_stdin: true, data_dir: data_dir.clone(), ..Settings::default() };
        assert_eq!(settings.validate(secrets(None)).unwrap().data_dir, data_dir);
    }
}

#[test]
fn storage_flags_override_the_choice_in_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    let is_durable = |flags: Settings, file: &str| {
        std::fs::write(&path, file).unwrap();
        flags.or_file(Some(&path)).unwrap().0.validate(secrets(None)).map(|it| it.data_dir.is_some()).ok()
    };
    let durable = Settings { data_dir: Some(directory.path().join("data")), ..Settings::default() };
    assert_eq!(is_durable(in_memory(), "data-dir = 'data'"), Some(false));
    assert_eq!(is_durable(durable, "in-memory = true"), Some(true));
    assert_eq!(is_durable(Settings::default(), "data-dir = 'data'\nin-memory = true"), None);
    // A node that has always had both must not abandon its data in an upgrade.
    let marked = Settings { state_dir: Some(directory.path().join("state")), in_memory: None, ..node("a") };
    assert_eq!(is_durable(marked, "data-dir = 'data'"), Some(true));
}

#[test]
fn init_reads_a_node_config_file() {
    let init = |flags: &[&str], file: Settings| {
        let line = CommandLine::parse_from(["ticketing-server", "init"].iter().chain(flags));
        let Some(Command::Init(args)) = line.command else { panic!("another command: {line:?}") };
        match args.validate(file, secrets(None)) {
            Ok(settings) => Ok((settings.token_floor, settings.restart_grace_secs)),
            Err(error) => Err(error.to_string()),
        }
    };
    let file = Settings { token_floor: Some(7), restart_grace: Some(0), ..node("a") };
    assert_eq!(init(&[], file.clone()), Ok((7, 250)));
    assert_eq!(init(&["--token-floor", "8", "--restart-grace", "0"], file), Ok((8, 0)));
    assert_eq!(init(&[], node("a")), Ok((0, 250)));
    assert_eq!(RESTART_GRACE_SECS, *ticketing_protocol::limits::LEASE_SECS.end());
    assert!(init(&["--cluster", "a=h:1@h:2"], node("a")).unwrap_err().contains("3 or 5"));
    assert_eq!(init(&[], Settings::default()), Err("init needs --cluster, or --config".to_owned()));
}

#[test]
fn peer_round_trip_is_validated_and_sets_the_timing() {
    for (given, expected) in [(None, 150), (Some(150), 150), (Some(300), 300), (Some(500), 500)] {
        let config = Settings { peer_round_trip: given, ..node("a") }.validate(secrets(None)).unwrap();
        assert_eq!(config.cluster.unwrap().timing, Timing::of_round_trip(expected).unwrap());
    }
    for (given, expected_text) in [(0, "at least 150"), (149, "at least 150"), (501, "at most 500")] {
        let text = rejection(Settings { peer_round_trip: Some(given), ..node("a") }, None);
        assert!(text.starts_with(&format!("--peer-round-trip {given}: must be {expected_text}")), "{text}");
    }
    let standalone = Settings { peer_round_trip: Some(300), ..in_memory() };
    assert_eq!(rejection(standalone, None), "--peer-round-trip needs --cluster");
    assert_eq!(Settings::defaults().peer_round_trip, Some(150));
}

#[test]
fn invalid_cluster_settings_report_their_cause() {
    assert!(rejection(node("d"), None).contains("not a member name"));
    assert!(rejection(Settings { slot: None, ..node("a") }, None).contains("--slot"));
    assert_eq!(rejection(Settings { cluster: None, ..node("a") }, None), "--slot needs --cluster");
    assert!(rejection(Settings { cluster: Some("a=h:1@h:2".into()), ..node("a") }, None).contains("3 or 5"));
    assert!(rejection(Settings { peer_secret_file: None, ..node("a") }, None).contains("--peer-secret-file"));
    assert!(
        rejection(Settings { peer_listen: "127.0.0.1:9".parse().ok(), ..node("c") }, None)
            .contains("--listen")
    );
    assert!(
        rejection(Settings { listen: "127.0.0.1:9".parse().ok(), ..node("c") }, None)
            .contains("--peer-listen")
    );
    assert!(rejection(Settings { advertise: Some("h:1".into()), ..node("a") }, None).contains("--advertise"));
    assert!(rejection(Settings { restart_grace: Some(3), ..node("a") }, None).contains("--restart-grace"));
    let both = Secrets { client_secret: None, peer_secret: Some(SECRET.to_vec()) };
    assert!(node("a").validate(both).unwrap_err().to_string().contains("mutually exclusive"));
    let short = Secrets { client_secret: None, peer_secret: Some(b"short".to_vec()) };
    let environment = Settings { peer_secret_file: None, ..node("a") };
    assert!(environment.validate(short).unwrap_err().to_string().contains("TICKETING_PEER_SECRET"));
    for (half, other) in [
        (Settings { peer_tls_cert: Some("c".into()), ..node("a") }, "--peer-tls-key"),
        (Settings { peer_tls_key: Some("k".into()), ..node("a") }, "--peer-tls-cert"),
        (Settings { peer_tls_ca: Some("a".into()), ..node("a") }, "--peer-tls-cert"),
    ] {
        assert!(rejection(half, None).contains(other));
    }
}

#[test]
fn config_errors_do_not_mention_rust_types() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.toml");
    for (line, expected_text) in [
        ("max_held = 1", "did you mean `max-held`"),
        ("max-held = -1", "a whole number from 0 to 4294967295"),
        ("threads = 70000", "a whole number from 0 to 65535"),
        ("listen = \"localhost:5225\"", "names are not resolved"),
    ] {
        std::fs::write(&path, line).unwrap();
        let text = Settings::read(&path).unwrap_err().to_string();
        assert!(
            text.contains(expected_text) && text.contains("server.toml") && text.contains("line 1"),
            "{text}"
        );
        assert!(!text.contains("u32") && !text.contains("u16"), "{text}");
    }
    std::fs::write(&path, "no-such-thing = 1").unwrap();
    assert!(!Settings::read(&path).unwrap_err().to_string().contains("did you mean"));
}

#[test]
fn start_modes_need_a_durable_cluster_node() {
    let error = |settings: Settings| settings.validate(Secrets::default()).unwrap_err().to_string();
    let durable = || Settings { data_dir: Some("data".into()), in_memory: None, ..node("a") };
    let readdress = |domain| Settings { readdress: Some(domain), ..durable() };
    let convert = Settings { from_standalone: Some(true), ..durable() };
    for (flag, valid) in [("--from-standalone", convert.clone()), ("--readdress", readdress("0f".repeat(16)))]
    {
        assert_eq!(error(Settings { cluster: None, ..valid.clone() }), format!("{flag} needs --cluster"));
        assert_eq!(error(Settings { data_dir: None, ..valid.clone() }), format!("{flag} needs --data-dir"));
        valid.validate(Secrets::default()).unwrap();
    }
    assert!(error(convert.or(readdress("f".repeat(32)))).contains("mutually exclusive"));
    for domain in
        [String::new(), "f".repeat(31), "0".repeat(32), "g".repeat(32), format!("+{}", "f".repeat(31))]
    {
        assert!(error(readdress(domain)).contains("32 hexadecimal digits"));
    }
}
