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
