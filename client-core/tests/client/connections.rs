//! How sessions are opened, chosen, lost and opened again.

use ticketing::{ErrorKind, TicketBroker};

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::Scripted;
use crate::common::simulated::connect;
use crate::common::{secs, soon, wait_until};

fn is_open(broker: &TicketBroker, connection: usize) -> bool {
    broker.connections()[connection].open
}

/// As the setting that holds them all does.
#[tokio::test(start_paused = true)]
async fn one_text_may_name_all_servers() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&format!("{}, {}", one.address, two.address)]);
    let _peers = (one.accept_leading().await, two.accept_leading().await);
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    let told = TicketBroker::connect([format!("{},b:x", one.address)]).unwrap_err();
    assert_eq!(told.kind(), ErrorKind::InvalidInput);
    assert!(told.to_string().starts_with("the address \"b:x\" is not host:port"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn one_address_that_works_hides_the_wrong_configuration_of_another() {
    let right = LockServer::simulated(Behaviour::default());
    let wrong = LockServer::simulated(Behaviour { secret: "another", ..Behaviour::default() });
    let broker = connect([&wrong.address, &right.address]);
    broker.acquire("k", secs(60), secs(5)).await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn what_a_connection_waits_for_is_told_when_nobody_waits_any_longer() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (_one, _two) = (server.accept_raw().await, server.accept_raw().await);
    for wait in [0, 1] {
        let error = soon("an outcome", broker.acquire("k", secs(wait), secs(5))).await.unwrap_err();
        assert!(error.is_not_connected());
        let told = format!("{error:?}");
        assert!(
            told.contains("no greeting (is that the right port, and does it want TLS?) so far"),
            "{told}"
        );
    }
    // A server without a certificate that gives up says the same.
    drop((_one, _two));
    wait_until("the next attempt", || {
        let told = broker.connections()[0].last_error.clone().unwrap_or_default();
        told.contains(
            "closed the connection before its greeting (is that the right port, and does it want TLS?)",
        )
    })
    .await;
}
