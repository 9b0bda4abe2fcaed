//! Help, man pages, completions and flag placement.

use std::fs;
use std::process::Command;

use ticketing_test_support::{Authority, Server, binary};

use crate::common::{CommandRunExt as _, bare, shell};

#[test]
fn generates_completions_and_man_pages() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let run = bare().run_with(["completions", shell]).expect(0);
        assert!(run.stdout.contains("token-only"), "{shell}");
    }
    assert!(bare().run_with(["man"]).expect(0).stdout.contains("not_connected"));
    assert!(bare().run_with(["man", "hold"]).expect(0).stdout.contains("TICKETING_TOKEN"));
    // The usage line matches `--help` once roff escapes are removed.
    let page = bare().run_with(["man", "hold"]).expect(0).stdout.replace('\\', "");
    assert!(page.contains("[OPTIONS] <KEY> -- <COMMAND>"), "{page}");
    assert!(page.contains("\n.SH SIGNALS\n"), "{page}");
    let dir = tempfile::tempdir().unwrap();
    let mut command = bare();
    command.arg("man").arg("--dir").arg(dir.path().join("man1"));
    command.run().expect(0);
    let mut pages: Vec<String> = fs::read_dir(dir.path().join("man1"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    pages.sort_unstable();
    for page in ["", "-acquire", "-bench", "-completions", "-hold", "-man", "-ping", "-release"] {
        let name = format!("ticketing{page}.1");
        assert!(pages.contains(&name), "{pages:?}");
        let text = fs::read_to_string(dir.path().join("man1").join(name)).unwrap();
        let header = text.lines().find(|line| line.starts_with(".TH")).unwrap();
        assert!(header.starts_with(&format!(".TH ticketing{page} 1")), "{header}");
        assert!(header.contains("\"ticketing 0.") && header.contains("Ticketing"), "{header}");
    }
}

#[test]
fn help_and_broken_pipes_exit_with_0() {
    for args in [&["--help"][..], &["-h"], &["--version"], &["help", "hold"], &["hold", "--help"]] {
        let run = bare().run_with(args).expect(0);
        assert!(!run.stdout.is_empty() && run.stderr.is_empty(), "{run:?}");
    }
    let server = Server::start(&[]);
    let run =
        shell(&server, r#"set -e; "$TICKETING" completions bash | true; "$TICKETING" ping | true"#).run();
    assert_eq!(run.expect(0).stderr, "");
}

#[test]
fn the_version_names_the_commit_of_a_checkout() {
    let head = Command::new("git").args(["rev-parse", "--short=8", "HEAD"]).output();
    let head = head.ok().filter(|git| git.status.success()).map(|git| String::from_utf8(git.stdout).unwrap());
    let commit = head.map(|head| format!(" ({})", head.trim())).unwrap_or_default();
    let server = Command::new(binary("ticketing-server", "ticketing-server"));
    for (name, mut program) in [("ticketing", bare()), ("ticketing-server", server)] {
        let stdout = String::from_utf8(program.arg("--version").output().unwrap().stdout).unwrap();
        assert_eq!(stdout, format!("{name} {}{commit}\n", env!("CARGO_PKG_VERSION")));
    }
}

#[test]
fn help_exposes_no_secret() {
    let help = bare().run_with(["--help"]).expect(0).stdout;
    assert!(!help.contains("--token ") && !help.contains("--client-token"), "{help}");
    // The help prints the values of other environment variables, but not this one.
    let mut command = bare();
    command.env("TICKETING_CLIENT_SECRET", "hush hush");
    assert!(!command.run_with(["--help"]).stdout.contains("hush"));
}

#[test]
fn a_secret_in_the_place_of_its_path_is_never_quoted() {
    let ca = Authority::new();
    let identity = ca.issue("client", &["127.0.0.1"]);
    let pem = fs::read_to_string(&identity.key).unwrap();
    let server = Server::builder().admin().secret("wP4vLk3Jt9xQ2mZ7").start();
    for (subcommand, flag, variable) in [
        ("ping", "--secret-file", "TICKETING_CLIENT_SECRET_FILE"),
        ("ping", "--tls-key", "TICKETING_TLS_CLIENT_KEY"),
        ("admin-password", "--secret-file", "TICKETING_CLIENT_SECRET_FILE"),
        ("ls", "--secret-file", "TICKETING_CLIENT_SECRET_FILE"),
        ("ls", "--admin-secret-file", "TICKETING_ADMIN_SECRET_FILE"),
    ] {
        let command = || {
            let mut command = bare();
            command.env("TICKETING_SERVERS", server.addr().to_string());
            command.env("TICKETING_ADMIN", server.admin_addr().to_string()).args([subcommand, "-vv"]);
            if flag == "--tls-key" {
                command.arg("--tls-cert").arg(&identity.certificate).arg("--tls-ca").arg(ca.root_file());
            }
            command
        };
        for (value, part) in [(&*pem, pem.lines().nth(2).unwrap()), ("/0Zr8m1nT+uV/3xYk7cW2g==", "3xYk7cW2g")]
        {
            for run in [command().run_with([flag, value]), command().env(variable, value).run()] {
                let is_explained =
                    run.stderr.contains("value hidden") || run.stderr.contains("path of a file");
                assert!(is_explained && !format!("{run:?}").contains(part), "{subcommand} {flag}: {run:?}");
            }
            assert!(!command().env(variable, value).run_with(["--help"]).stdout.contains(part));
        }
    }
}

#[test]
fn connection_flags_work_before_and_after_the_subcommand() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    fs::write(&secret, "the secret of the clients\n").unwrap();
    let server = Server::builder().secret("the secret of the clients").start();
    let (addr, secret) = (server.addr().to_string(), secret.to_str().unwrap());
    let connection = ["--server", &addr, "--secret-file", secret];
    let run = |args: &[&str]| bare().run_with(args).expect(0).stdout;
    for is_first in [true, false] {
        let token = run(&[&["acquire", "k", "--token-only"], &connection[..]].concat());
        let release = ["release", "k", "--token", token.trim_end()];
        let args = if is_first { [connection, release] } else { [release, connection] };
        run(&args.concat());
    }
}
