//! Rust programs that use the names of the first release still compile and work.

use ticketing_cluster::{Cluster, Stage, Standing};
use ticketing_engine::{Config, Decider, Engine, Office, Place, Replica};
use ticketing_server::config::{Operation, Secrets, TokenSource};
use ticketing_server::{
    BadToken, ClientTokens, Config as ServerConfig, ConfigError, CredentialsError, OPERATOR_HEADER, Options,
    Server, StartError,
};

#[test]
fn secrets_can_be_called_tokens() {
    assert_eq!(ClientTokens::single(b"short".to_vec()), Err(BadToken::TooShort(5)));
    let source = TokenSource::Environment(ClientTokens::single(vec![0xff; 16]).unwrap());
    assert!(matches!(source, TokenSource::Environment(tokens) if tokens.are_needed()));
    assert_eq!(OPERATOR_HEADER, "ticketing-operator");
}

#[tokio::test]
async fn settings_and_errors_of_an_embedded_server_keep_their_names() {
    let short = Secrets { client_token: Some(b"short".to_vec()), peer_secret: None };
    assert!(matches!(ServerConfig::new(Options::default(), short), Err(ConfigError::Token(_))));

    let mut config = ServerConfig::new(Options::default(), Secrets::default()).unwrap();
    config.client_token = TokenSource::File("no-such-file".into());
    let started = Server::start(config).await;
    assert!(matches!(started, Err(StartError::Credentials(CredentialsError::Token { .. }))));

    let node = Options {
        cluster: Some("a=127.0.0.1:1@127.0.0.1:2,b=127.0.0.1:3@127.0.0.1:4,c=127.0.0.1:5@127.0.0.1:6".into()),
        slot: Some("a".into()),
        peer_secret_file: Some("no-such-file".into()),
        ..Options::default()
    };
    let started = Server::start(ServerConfig::new(node, Secrets::default()).unwrap()).await;
    assert!(matches!(started, Err(StartError::Peer(_))));
}

#[test]
fn options_are_read_from_flags_and_files() {
    #[derive(clap::Parser)]
    struct Program {
        #[command(flatten)]
        options: Option<Options>,
        /// A program may have taken the name of a later setting.
        #[arg(long)]
        max_observers: bool,
    }
    let line = "program --max-held 5 --client-token-file secret --end-with-stdin --max-observers";
    let flags = <Program as clap::Parser>::try_parse_from(line.split(' ')).unwrap().options.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "max-held = 6\nthreads = 2\nclient-secret-file = 'other'").unwrap();
    let config =
        ServerConfig::new(flags.or(Options::read(file.path()).unwrap()), Secrets::default()).unwrap();
    assert_eq!((config.limits.engine.held, config.threads.get(), config.end_with_stdin), (5, 2, true));
    assert!(matches!(config.client_token, TokenSource::File(path) if path.ends_with("secret")));

    std::fs::write(&file, "max-observers = 6").unwrap();
    assert!(Options::read(file.path()).is_err(), "a setting without a field must not be ignored");
}

#[test]
fn an_epoch_can_be_called_an_office() {
    let office = Office { term: 1, run: 1 };
    let mut decider = Decider::new(Config::default());
    decider.take_office(0, office, Engine::new(Config::default()));
    assert_eq!(decider.office(), Some(office));
    decider.leave_office(0);
    assert_eq!(decider.office(), None);

    let mut replica = Replica::new([1, 2]);
    assert!(replica.begin(1, office, 100));
    assert!(matches!(replica.place(), Place { first_token: 100, .. }));
}

// These only need to compile.
const _: Option<ticketing_server::PeerConfigError> = None;
#[rustfmt::skip]
const _: fn(ServerConfig) = |config| {
    let ticketing_engine::Limits {
        waiters_per_key: _, waiters: _, held: _, in_flight_per_connection: _, places: _, places_at_a_time: _,
        tombstones: _, timers_per_tick: _, observers: _, wakeups_per_input: _, leader_hold_secs: _,
    } = config.limits.engine;
};
const _: fn(Operation) = |operation| match operation {
    Operation::Init(_)
    | Operation::Status { .. }
    | Operation::Replace { .. }
    | Operation::Transfer { .. }
    | Operation::FinishUpgrade { .. }
    | Operation::Dev { .. } => {}
};
const _: fn(&Cluster) -> tokio::sync::watch::Receiver<Standing> = Cluster::standing;
const _: fn(&Cluster, Office) = Cluster::renounce;
const _: () = assert!(matches!(Stage::QuorumLost, Stage::Over));
