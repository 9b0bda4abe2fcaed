//! Secret rotation while nodes are connected.

use ticketing_peer::{CallError, Config, Refusal, Secret};

use crate::node::*;

const OLD: &str = "the-old-s3cret-of-many-bytes";
const NEW: &str = "the-new-s3cret-of-many-bytes";

fn knowing(secrets: &[&str]) -> Config {
    Config { secret: Secret::new(secrets.join("\n").as_bytes()).unwrap(), ..config() }
}

/// Two nodes perform each rotation step in turn. After every step, each can open a new connection
/// to the other, in either order of the secrets.
#[tokio::test]
async fn nodes_can_connect_throughout_a_secret_rotation() {
    for both in [[OLD, NEW], [NEW, OLD]] {
        let configs = [knowing(&[OLD]), knowing(&[OLD])];
        let nodes = [Node::start(configs[0].clone()).await, Node::start(configs[1].clone()).await];
        let early = nodes[0].peer(configs[1].clone());
        echo(&early, "x").await.unwrap();
        for step in [&both[..], &[NEW]] {
            for config in &configs {
                config.renew(&knowing(step));
                echo(&nodes[0].peer(configs[1].clone()), "x").await.unwrap();
                echo(&nodes[1].peer(configs[0].clone()), "x").await.unwrap();
            }
        }
        echo(&early, "it reconnects with the new secret").await.unwrap();
        assert_eq!(nodes[0].state.links(), 6);
        let late = nodes[0].peer(knowing(&[OLD]));
        assert_eq!(echo(&late, "x").await, Err(CallError::Refused(Refusal::Secret)));
    }
}

/// The other side keeps the old secret, as its thief would.
#[tokio::test]
async fn either_side_closes_only_the_connections_of_a_removed_secret() {
    for is_listener in [true, false] {
        let (reloaded, stale) = (knowing(&[OLD, NEW]), knowing(&[OLD]));
        let (listener, dialler) = if is_listener { (&reloaded, &stale) } else { (&stale, &reloaded) };
        let node = Node::start(listener.clone()).await;
        let peer = node.peer(dialler.clone());
        echo(&peer, "x").await.unwrap();
        reloaded.renew(&knowing(&[NEW, OLD]));
        echo(&peer, "its secret is still valid").await.unwrap();
        assert_eq!(node.state.links(), 1);

        reloaded.renew(&knowing(&[NEW]));
        until("the idle connection closes", || node.state.open() == 0).await;
        assert!(echo(&peer, "x").await.is_err());
        assert_eq!(node.state.links(), 1);
    }
}
