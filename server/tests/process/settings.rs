//! Flags, environment variables and the config file, and the errors for invalid ones.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output};

use ticketing_test_support::{Authority, Raw, Server, binary, free_addr};

const SECRET: &str = "a secret of many bytes";
const SECRET_WORD: &str = "k3Jt9xQ2mZ7wP4vL";

/// Runs the binary to completion.
fn run(args: &[&str], env: &[(&str, &str)]) -> Output {
    let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TICKETING_"))
    {
        command.env_remove(name);
    }
    command.args(args).envs(env.iter().copied()).output().unwrap()
}

/// The error output of a failed start.
fn start_error(code: i32, args: &[&str], env: &[(&str, &str)]) -> String {
    let output = run(args, env);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    let lines = text.lines().filter(|line| line.starts_with("error: ")).count();
    assert_eq!(lines, 1, "{text}");
    text
}

#[test]
fn a_server_without_a_choice_of_storage_prints_both_commands() {
    let text = start_error(2, &["--listen", "127.0.0.1:0"], &[]);
    assert!(
        text.contains("ticketing-server --data-dir ") && text.contains("ticketing-server --in-memory"),
        "{text}"
    );
}

#[test]
fn every_form_of_the_removed_init_setting_prevents_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.toml");
    fs::write(&file, "in-memory = true\ninit = true").unwrap();
    for (server, name) in [
        (Server::builder().arg("--init"), "--init"),
        (Server::builder().arg("--init=true"), "--init"),
        (Server::builder().arg("--config").arg(&file), "line 2: `init`"),
        (Server::builder().env("TICKETING_INIT", "true"), "TICKETING_INIT"),
    ] {
        let (status, log) = server.try_start().unwrap_err();
        assert!(
            status.code() == Some(2) && log.contains(name) && log.contains("`ticketing-server init`"),
            "{log}"
        );
    }
}

#[test]
fn help_has_headings_and_examples() {
    let output = run(&["--help"], &[]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success());
    for part in [
        "Client connections:",
        "Resource limits:",
        "Examples:",
        "--client-secret-file client-secret",
        "127.0.0.1:5225",
        "TICKETING_DATA_DIR",
        "SIGHUP",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
}

#[test]
fn the_page_of_settings_can_be_printed() {
    let output = run(&["docs", "settings"], &[]);
    assert!(output.status.success());
    assert!(String::from_utf8(output.stdout).unwrap().contains("| `--max-held` | `TICKETING_MAX_HELD` |"));
}

/// Compose files and systemd units pass unset variables as empty strings.
#[test]
fn empty_variable_is_named_in_the_error() {
    for name in ticketing_inputs::SERVER_VARIABLES {
        // Only subcommands read this one.
        let args = if *name == "TICKETING_ADMIN_TLS_CA" { &["status"][..] } else { &[] };
        let text = start_error(2, args, &[(name, "")]);
        assert!(text.contains(name), "{name}: {text}");
    }
    // A flag overrides the variable, so the variable is not validated.
    let output =
        run(&["--advertise", "no address", "--listen", "127.0.0.1:0"], &[("TICKETING_ADVERTISE", "")]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("\"no address\""));
}

/// A server that ignored one of them would start on loopback without authentication.
#[test]
fn removed_names_of_the_client_secret_prevent_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let [secret, settings] = ["secret", "server.toml"].map(|name| directory.path().join(name));
    fs::write(&secret, SECRET).unwrap();
    fs::write(&settings, format!("client-token-file = {secret:?}")).unwrap();
    for (server, replacement) in [
        (Server::builder().arg("--client-token-file").arg(&secret), "'--client-secret-file'"),
        (Server::builder().arg("--config").arg(&settings), "`client-secret-file`"),
        (Server::builder().env("TICKETING_CLIENT_TOKEN_FILE", &secret), "to TICKETING_CLIENT_SECRET_FILE\n"),
        (Server::builder().env("TICKETING_CLIENT_TOKEN", SECRET), "to TICKETING_CLIENT_SECRET\n"),
    ] {
        let (status, log) = server.try_start().unwrap_err();
        assert!(status.code() == Some(2) && log.contains(replacement) && !log.contains(SECRET), "{log}");
    }
    let text = start_error(2, &["docs", "settings"], &[("TICKETING_CLIENT_TOKEN", SECRET)]);
    assert!(text.contains("to TICKETING_CLIENT_SECRET\n"), "a subcommand: {text}");
}

/// Such a character is usually a copy-and-paste accident that clients do not share.
#[test]
fn invisible_character_in_a_secret_is_logged() {
    let server = Server::builder().secret("a secret\u{a0}of many bytes").start();
    server.wait_log("U+00A0");
    assert!(!server.log().contains("many bytes"), "{}", server.log());
    let server = Server::builder().secret(SECRET).start();
    assert!(!server.log().contains("invisible character"), "{}", server.log());
}

/// Clients use different names for similar settings.
#[test]
fn misnamed_variable_gets_a_suggestion() {
    let closed = free_addr().to_string();
    for (name, value, meant) in [
        ("TICKETING_ADDRESS", "0.0.0.0:5225", "TICKETING_LISTEN"),
        ("TICKETING_CERT", "/etc/ticketing/cert.pem", "TICKETING_TLS_CERT"),
        ("TICKETING_DATA", "data", "TICKETING_DATA_DIR"),
        ("TICKETING_PASSWORD", SECRET_WORD, "TICKETING_CLIENT_SECRET"),
        ("TICKETING_CONFIG_FILE", "server.toml", "TICKETING_CONFIG"),
    ] {
        let output = run(&["status", "--admin", &closed], &[(name, value)]);
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.contains(&format!("{name} has no effect")), "{text}");
        assert!(text.contains(&format!("did you mean {meant}?")), "{text}");
        assert!(!text.contains(SECRET_WORD), "{text}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn a_secret_is_never_a_flag_and_never_in_a_message() {
    let text = start_error(2, &["--client-secret", "flag-secret-of-many-bytes"], &[]);
    assert!(text.contains("'--client-secret'"), "{text}");
    let text = start_error(2, &[], &[("TICKETING_CLIENT_SECRET", "env-secret")]);
    assert!(text.contains("at least 16") && !text.contains("env-secret"), "{text}");

    let server = Server::builder().secret(SECRET).args(["--log-level", "trace"]).admin().start();
    let mut unauthenticated = Raw::connect(server.addr());
    unauthenticated.read_greeting();
    unauthenticated.send("wrong\n");
    unauthenticated.expect_error("auth_failed");
    let session = Raw::open_with(server.addr(), SECRET.as_bytes(), true);
    let pages = ["/metrics", "/status"].map(|page| server.admin_get(page).1).concat();
    let command = fs::read_to_string(format!("/proc/{}/cmdline", server.pid().as_raw_pid())).unwrap();
    for shown in [session.greeting(), &pages, &command, &server.log()] {
        assert!(!shown.contains(SECRET), "{shown}");
    }
}

#[test]
fn failed_start_reports_its_cause() {
    let directory = tempfile::tempdir().unwrap();
    let [file, pipe] =
        ["server.toml", "pipe"].map(|name| directory.path().join(name).to_str().unwrap().to_owned());
    fs::write(&file, "threads = 1\n\nmax-holt = 3\n").unwrap();
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = &*listener.local_addr().unwrap().to_string();
    let no_tls = ["--tls-cert", "no-such-chain.pem", "--tls-key", "no-such-key.pem"];
    for (code, args, env, expected) in [
        (2, &["--no-such-flag"][..], &[][..], &["--no-such-flag"][..]),
        (2, &["--max-connections", "many"], &[], &["--max-connections"]),
        (2, &["--max-held", "abc"], &[("TICKETING_MAX_HELD", "5")], &["--max-held"]),
        (2, &[], &[("TICKETING_MAX_HELD", "abc")], &["--max-held", "TICKETING_MAX_HELD", "abc"]),
        (2, &["--admin", "localhost:9225"], &[], &["--admin", "an IP address and a port"]),
        (2, &[], &[("TICKETING_ADMIN", "127.0.0.1:1,127.0.0.1:2")], &["--admin", "listens on one address"]),
        (2, &["--listen", "0.0.0.0:0"], &[], &["0.0.0.0:0", "--client-secret-file", "--insecure-no-auth"]),
        (2, &["--listen", "[::]:0"], &[], &["[::]:0", "--client-secret-file", "--insecure-no-auth"]),
        (1, &["--client-secret-file", "./no-such-file"], &[], &["--client-secret-file ./no-such-file"]),
        (1, &no_tls, &[], &["--tls-cert", "no-such-chain.pem"]),
        (2, &["--config", "no-such-settings.toml"], &[], &["no-such-settings.toml"]),
        (2, &["--config", &file], &[], &["server.toml", "line 3", "max-hold"]),
        // A pipe without a writer times out.
        (2, &["--config", &pipe], &[], &["pipe", "cannot be read"]),
        (1, &["--listen", taken], &[], &["--listen", taken, "another port"]),
        (1, &["--listen", "127.0.0.1:0", "--admin", taken], &[], &["--admin", taken]),
    ] {
        let text = start_error(code, &[&["--in-memory"], args].concat(), env);
        assert!(expected.iter().all(|part| text.contains(part)), "{expected:?}: {text}");
    }
}

#[test]
fn remote_listener_starts_with_a_secret_or_explicit_opt_out() {
    let everywhere = || Server::builder().listen("0.0.0.0:0".parse().unwrap());
    drop(everywhere().secret(SECRET).start());
    drop(everywhere().arg("--insecure-no-auth").start());
}

#[test]
fn flag_over_environment_over_file_over_default() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.toml");
    fs::write(&file, "in-memory = true\nmax-held = 3\nmax-waiters = 3\nmax-tombstones = 3\n").unwrap();
    let server = Server::builder()
        .admin()
        .arg("--config")
        .arg(&file)
        .env("TICKETING_MAX_HELD", "4")
        .env("TICKETING_MAX_WAITERS", "4")
        .args(["--max-held", "5"])
        .start();
    let limit = |name: &str| server.metric(&format!("ticketing_{name}_max"));
    assert_eq!(limit("held_locks"), Some(5.0));
    assert_eq!(limit("waiters"), Some(4.0));
    assert_eq!(limit("tombstones"), Some(3.0));
    assert_eq!(limit("connections"), Some(10_000.0));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn explicit_limits_beyond_the_resources_are_reported() {
    let server = Server::builder()
        .admin()
        .open_files(256)
        .under(&["sh", "-c", r#"ulimit -d 131072 && exec "$0" "$@""#])
        .args(["--max-connections", "5000", "--max-held", "1000000"])
        .start();
    let log = server.log();
    let has = |parts: [&str; 2]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has(["exceeds the available memory", "max-held"]), "{log}");
    assert!(has(["exceeds the available file descriptors", "max-connections"]), "{log}");
    assert!(has(["effective limits", "max_held=1000000"]), "{log}");
    assert!(server.metric("ticketing_connections_max").unwrap() < 256.0);
    assert!(server.metric("ticketing_waiters_max").unwrap() < 100_000.0);
}

#[test]
fn log_lines_can_be_json() {
    let mut child = Command::new(binary("ticketing-server", "ticketing-server"))
        .args(["--in-memory", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--log-format", "json"])
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let lines = std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
    let listening = lines
        .map(|line| serde_json::from_str::<serde_json::Value>(&line.unwrap()).unwrap())
        .find(|line| line["fields"]["message"] == "listening")
        .unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    for name in ["client", "admin"] {
        listening["fields"][name].as_str().unwrap().parse::<std::net::SocketAddr>().unwrap();
    }
}

#[test]
fn log_settings_ignore_case_in_every_source() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.toml");
    fs::write(&file, "in-memory = true\nlog-level = \"INFO\"\nlog-format = \"Json\"\n").unwrap();
    for builder in [
        Server::builder().arg("--config").arg(&file),
        Server::builder().args(["--log-level", "Info", "--log-format", "JSON"]),
        Server::builder().env("TICKETING_LOG_LEVEL", "INFO").env("TICKETING_LOG_FORMAT", "JSON"),
    ] {
        builder.start().wait_log(r#""level":"INFO""#);
    }
    fs::write(&file, "log-level = \"LOUD\"\n").unwrap();
    let error = String::from_utf8(run(&["--config", file.to_str().unwrap()], &[]).stderr).unwrap();
    assert!(error.contains("line 1") && error.contains("`info`"), "{error}");
}

/// Environments that are valid, except that their files are missing. Together they have every variable.
const ENVIRONMENTS: [&str; 3] = [
    "ADMIN=127.0.0.1:0 ADMIN_ALLOW_REMOTE=true ADMIN_SECRET_FILE=/missing/a ADMIN_TLS_CERT=/missing/b ADMIN_TLS_KEY=/missing/c
     CLIENT_SECRET_FILE=/missing/d CLUSTER=a=h:1@h:2,b=h:3@h:4,c=h:5@h:6 DATA_DIR=/missing/e EVENT_LOG=/missing/f
     EVENT_LOG_PREFIX=shop/,billing/ FROM_STANDALONE=no HISTORY=5 IN_MEMORY=0 AUTO_RELOAD=true INSECURE_NO_AUTH=false LISTEN=127.0.0.1:0
     LOG_FORMAT=text LOG_LEVEL=debug MAX_CONNECTIONS=50 MAX_HELD=6 MAX_HOLD=300 MAX_IN_FLIGHT=7 MAX_LEADER_HOLD=400
     MAX_OBSERVERS=8 MAX_PLACES=9 MAX_TOMBSTONES=10 MAX_UNAUTHENTICATED=11 MAX_UNREAD_OUTPUT=100000 MAX_WAITERS=12
     MAX_WAITERS_PER_KEY=13 PEER_LISTEN=127.0.0.1:0 PEER_ROUND_TRIP=200 PEER_SECRET_FILE=/missing/g PEER_TLS_CA=/missing/h
     PEER_TLS_CERT=/missing/i PEER_TLS_KEY=/missing/j PLACE_GRACE=4 READDRESS=0123456789abcdef0123456789abcdef SLOT=b
     TENANTS_FILE=/missing/l THREADS=2 TLS_CERT=/missing/m TLS_CLIENT_CA=/missing/n TLS_KEY=/missing/o",
    "ADVERTISE=locks:1 CLIENT_SECRET_FILE=/missing/a CONFIG=/dev/null LOG_LEVEL=debug RESTART_GRACE=5 TOKEN_FLOOR=6
     IN_MEMORY=true",
    "CLUSTER=a=127.0.0.1:1@127.0.0.1:2,b=h:3@h:4,c=h:5@h:6 LOG_LEVEL=debug PEER_SECRET_FILE=/missing/a SLOT=a
     STATE_DIR=/missing/b",
];

/// As `docker run --env-file`, a shell with a CRLF file, and a paste from a web page or a word processor deliver a value.
const FORMS: [&str; 9] =
    ["\"{}\"", "'{}'", "{}\r", "\"{}\"\r", " {}", "{} \t", "\u{feff}{}", "{}\u{a0}\u{200b}", "“{}”"];

#[test]
fn every_setting_is_read_as_env_files_and_editors_deliver_it() {
    let mut covered = vec!["TICKETING_ADMIN_TLS_CA".to_owned()];
    for environment in ENVIRONMENTS {
        let variables = environment.split_whitespace().map(|it| it.split_once('=').unwrap());
        let variables =
            variables.map(|(name, value)| (format!("TICKETING_{name}"), value)).collect::<Vec<_>>();
        let settings = |form: &str| {
            // A comment in a path is an error, which `paths.rs` tests.
            let form = |value: &str| {
                if value.starts_with('/') { form.replace(" # a note", "") } else { form.to_owned() }
            };
            let values =
                variables.iter().map(|(_, value)| form(value).replace("{}", value)).collect::<Vec<_>>();
            let env = variables.iter().zip(&values).map(|((name, _), value)| (&**name, &**value));
            let log = start_error(1, &[], &env.collect::<Vec<_>>());
            log.lines().find_map(|line| Some(line.split_once("explicit settings")?.1.to_owned())).expect(&log)
        };
        let expected = settings("{}");
        for form in FORMS.into_iter().chain(["{} # a note", "\"{}\" # a note\r"]) {
            assert_eq!(settings(form), expected, "{form:?}");
        }
        covered.extend(variables.into_iter().map(|(name, _)| name));
    }
    for form in FORMS {
        let env = [("TICKETING_ADMIN_TLS_CA", &*form.replace("{}", "/missing/a"))];
        let text = start_error(1, &["status", "--admin", "https://127.0.0.1:1, https://127.0.0.1:2"], &env);
        assert!(text.contains(" /missing/a:"), "{text}");
    }
    // Other nodes and clients may have the same copy of a secret, so a difference causes a warning at most.
    for name in ["TICKETING_CLIENT_SECRET", "TICKETING_PEER_SECRET"] {
        for form in FORMS {
            let value = form.replace("{}", SECRET_WORD);
            let mut server = Server::builder().env(name, &value);
            if name == "TICKETING_PEER_SECRET" {
                let members = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
                server = server.args(["--cluster", members, "--slot", "a", "--peer-listen", "127.0.0.1:0"]);
            }
            let is_misread = ticketing_inputs::secrets(value.as_bytes()).unwrap() != [SECRET_WORD.as_bytes()];
            let log = server.start().log();
            let warns = log.lines().any(|line| line.contains("WARN") && line.contains("secret"));
            assert!(warns == is_misread && !log.contains(SECRET_WORD), "{name} {form:?}: {log}");
        }
        covered.push(name.to_owned());
    }
    for name in ticketing_inputs::SERVER_VARIABLES {
        assert!(covered.iter().any(|it| it == name), "add {name} to ENVIRONMENTS");
    }
}

#[test]
fn a_variable_with_an_invisible_character_in_its_name_is_reported() {
    for name in ["\u{feff}TICKETING_DATA_DIR", "TICKETING_DATA_DIR "] {
        let (status, log) = Server::builder().env(name, "/missing").try_start().unwrap_err();
        assert!(status.code() == Some(2) && log.contains("did you mean TICKETING_DATA_DIR?"), "{log}");
    }
}

#[test]
fn a_title_in_any_secret_file_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let [secret, tenants] = ["secret", "tenants.toml"].map(|name| directory.path().join(name));
    fs::write(&secret, format!("Production client secret\n{SECRET_WORD}\n")).unwrap();
    fs::write(&tenants, "[tenant.shop]\nprefixes = ['shop/']\n[credential.web]\ntenant = 'shop'\nsecret_file = 'secret'\nacquire = ['shop/']\n").unwrap();
    let members = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
    let node = ["--cluster", members, "--slot", "a", "--peer-listen", "127.0.0.1:0", "--peer-secret-file"];
    for server in [
        Server::builder().arg("--client-secret-file").arg(&secret),
        Server::builder().admin().arg("--admin-secret-file").arg(&secret),
        Server::builder().args(node).arg(&secret),
    ] {
        let (_, log) = server.try_start().unwrap_err();
        assert!(log.contains("line 1 looks like a title") && log.contains(secret.to_str().unwrap()), "{log}");
    }
    let server = Server::builder().arg("--tenants-file").arg(&tenants).start();
    server.wait_log("line 1 looks like a title");
    assert!(Raw::connect(server.addr()).greet(b"Production client secret", false).is_err());
}

#[test]
fn a_placeholder_or_a_path_in_a_variable_is_rejected() {
    let members = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
    let node = Server::builder().args(["--cluster", members, "--slot", "a", "--peer-listen", "127.0.0.1:0"]);
    for (server, name) in [(Server::builder(), "TICKETING_CLIENT_SECRET"), (node, "TICKETING_PEER_SECRET")] {
        for value in
            ["$(openssl rand -base64 32)", "/missing/secrets/lock", env!("CARGO_BIN_EXE_ticketing-server")]
        {
            let (_, log) = server.clone().env(name, value).try_start().unwrap_err();
            assert!(log.contains(&format!("error: {name}: line 1 is")) && !log.contains(value), "{log}");
        }
    }
}

#[test]
fn a_secret_in_the_place_of_its_path_is_never_quoted() {
    const MEMBERS: &str = "a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6";
    let (directory, ca) = (tempfile::tempdir().unwrap(), Authority::new());
    let identity = ca.issue("node", &["127.0.0.1"]);
    let (cert, pem) = (identity.certificate.to_str().unwrap(), fs::read_to_string(&identity.key).unwrap());
    let [config, secret, data] = ["server.toml", "secret", "data"].map(|name| directory.path().join(name));
    let [config, secret, data] = [&config, &secret, &data].map(|path| path.to_str().unwrap());
    fs::write(secret, "wP4vLk3Jt9xQ2mZ7").unwrap();
    let standalone = "--in-memory --listen 127.0.0.1:0 --admin 127.0.0.1:0 --log-level debug";
    let node = format!(
        "--cluster {MEMBERS} --slot a --data-dir {data} --peer-listen 127.0.0.1:0 --listen 127.0.0.1:0"
    );
    let peer_tls = format!("--peer-secret-file {secret} --peer-tls-cert {cert}");
    let values = [
        (&*pem, pem.lines().nth(2).unwrap()),
        (SECRET_WORD, SECRET_WORD),
        ("/0Zr8m1nT+uV/3xYk7cW2g==", "3xYk7cW2g"),
        ("1929438249810722816", "1929438249810722816"),
    ];
    for (line, setting) in [
        (standalone.to_owned(), "client-secret-file"),
        (standalone.to_owned(), "admin-secret-file"),
        (format!("{standalone} --tls-cert {cert}"), "tls-key"),
        (format!("{standalone} --admin-secret-file {secret} --admin-tls-cert {cert}"), "admin-tls-key"),
        (node.clone(), "peer-secret-file"),
        (format!("{node} {peer_tls}"), "peer-tls-key"),
        (format!("init --cluster {MEMBERS}"), "peer-secret-file"),
        (format!("init --cluster {MEMBERS} {peer_tls}"), "peer-tls-key"),
        ("status --admin 127.0.0.1:1".to_owned(), "admin-secret-file"),
    ] {
        let (flag, variable) =
            (format!("--{setting}"), format!("TICKETING_{}", setting.to_uppercase().replace('-', "_")));
        for (value, part) in values {
            let check = |args: &[&str], env: &[(&str, &str)]| {
                let output = run(&line.split(' ').chain(args.iter().copied()).collect::<Vec<_>>(), env);
                let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
                let is_explained =
                    ["value hidden", "path of a file", "quotes", "server.toml: line ", "Usage:"]
                        .iter()
                        .any(|it| text.contains(it));
                assert!(is_explained && !text.contains(part), "{line} {args:?} {env:?}: {text}");
            };
            check(&[&flag, value], &[]);
            check(&[], &[(&variable, value)]);
            check(&["--help"], &[(&variable, value)]);
            for form in ["\"\"\"{}\"\"\"", "{}", "“{}”"] {
                fs::write(config, format!("{setting} = {}", form.replace("{}", value))).unwrap();
                check(&["--config", config], &[]);
            }
        }
    }
    for (value, part) in values {
        for form in ["\"\"\"{}\"\"\"", "{}", "“{}”"] {
            let entry = format!(
                "[credential.web]\ntenant = 'shop'\nacquire = ['shop/']\nsecret_file = {}",
                form.replace("{}", value)
            );
            fs::write(config, format!("tenant.shop.prefixes = ['shop/']\n{entry}")).unwrap();
            let started = Server::builder().arg("--tenants-file").arg(config).try_start();
            let started = started.inspect(|server| server.wait_log(": line "));
            let log = started.map_or_else(|(_, log)| log, |server| server.log());
            assert!(log.contains(": line ") && !log.contains(part), "{log}");
        }
    }
}
