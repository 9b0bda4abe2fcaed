//! Runs a history query in this node's stores and on the other members, and serves their queries.

use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::NoHistory;
use ticketing_engine::HoldEvents;
use ticketing_peer::Call;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::admin::commit::barrier;
use crate::admin::reads::read_stale;
use crate::admin::selection::check_limit;
use crate::admin::state::Admin;
use crate::history::files;
use crate::history::hold::{HELD, Hold};
use crate::history::ring::Ring;
use crate::history::search::{Part, Query};

/// After this long, the holds that are only in the files count as a gap.
const FILES_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a query waits for the ends that were decided before it to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer than both timeouts above, and shorter than that of the admin client.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(6);

/// The maximum number of other members' queries that run at once.
const MAX_SERVED: usize = 32;

/// Serves the other members' queries until the task is dropped. The member has authorized the caller.
pub(crate) async fn serve_members(admin: Admin) {
    let Some(mut calls) = admin.cluster.as_ref().map(ticketing_cluster::Cluster::history_queries) else {
        return;
    };
    let permits = Arc::new(Semaphore::new(MAX_SERVED));
    while let Some(Call { body, reply, .. }) = calls.recv().await {
        let (admin, permit) = (admin.clone(), Arc::clone(&permits).acquire_owned().await);
        tokio::spawn(async move {
            let query =
                serde_json::from_slice::<Query>(&body).ok().filter(|it| check_limit(it.limit).is_ok());
            let Some(query) = query else { return reply.fail("invalid history query") };
            let part = local_part(&admin, &query).await;
            reply.send(part.and_then(|part| serde_json::to_vec(&part).ok()).unwrap_or_default());
            drop(permit);
        });
    }
}

/// The name and the result of each other member.
pub(super) async fn remote_parts(admin: &Admin, query: &Query) -> Vec<(String, Result<Part, NoHistory>)> {
    let Some(cluster) = admin.cluster.as_ref().filter(|_| admin.has_peers) else { return Vec::new() };
    let responses =
        cluster.query_history(serde_json::to_vec(query).unwrap_or_default().into(), MEMBER_TIMEOUT);
    let parse = |body: bytes::Bytes| serde_json::from_slice(&body).map_err(|_| NoHistory::Unreachable);
    responses.await.into_iter().map(|(member, response)| (member, response.and_then(parse))).collect()
}

/// The result of this node; `None` if its history is disabled.
pub(super) async fn local_part(admin: &Admin, query: &Query) -> Option<Part> {
    admin.shared.history.stores.as_ref()?;
    // In the direction in which holds move, so that none is missed.
    let current = current_holds(admin, query).await;
    let (shared, wanted, has_quorum) = (Arc::clone(&admin.shared), query.clone(), admin.can_commit());
    let in_memory = search_ring(admin, move |ring| {
        let (mut part, key, wall) = (Part::default(), wanted.key.as_bytes(), shared.clock.wall());
        for event in current.iter() {
            part.add(&wanted, Hold { end: HELD.into(), ..Hold::of(event, &shared.addresses, wall) });
        }
        for event in ring.holds().filter(|event| event.key == key) {
            part.add(&wanted, Hold::of(event, &shared.addresses, wall));
        }
        part.sources.push(ring.source(&[key], has_quorum, wall));
        part
    });
    let mut part = in_memory.await?;
    part.merge(
        timeout(FILES_TIMEOUT, search_files(admin, query.clone())).await.ok().flatten().unwrap_or_default(),
    );
    Some(part)
}

/// The holds that have not ended, if the query selects by time and this node is the leader.
async fn current_holds(admin: &Admin, query: &Query) -> HoldEvents {
    if query.window.is_none() {
        return HoldEvents::default();
    }
    let key = query.key.clone();
    let current = read_stale(admin, move |now, engine| {
        let mut holds = HoldEvents::default();
        engine.holds_of(now, key.as_bytes(), |event| holds.push(event));
        holds
    });
    let Ok(current) = current.await else { return HoldEvents::default() };
    // A hold whose end has not committed yet is neither in the engine nor in the ring.
    if admin.published.read().batches_in_flight > 0 {
        let _ = timeout(COMMIT_TIMEOUT, barrier(admin)).await;
    }
    current
}

/// Visits a snapshot of the ring off the threads that serve clients. `None` if the history is disabled.
pub(super) async fn search_ring<T: Send + 'static>(
    admin: &Admin,
    visit: impl FnOnce(&Ring) -> T + Send + 'static,
) -> Option<T> {
    let history = &admin.shared.history;
    let permit = Arc::clone(&history.stores.as_ref()?.ring_permit).acquire_owned().await;
    let ring = history.snapshot()?;
    spawn_blocking(move || (visit(&ring), permit).0).await.ok()
}

async fn search_files(admin: &Admin, query: Query) -> Option<Part> {
    let stores = admin.shared.history.stores.as_ref()?;
    let data_dir = stores.data_dir.clone()?;
    let permit = Arc::clone(&stores.files_permit).acquire_owned().await;
    let search = move || {
        let (_permit, mut part) = (permit, Part::default());
        let source = files::search(&data_dir, &query.key, |hold| part.add(&query, hold));
        part.sources.push(source);
        part
    };
    spawn_blocking(search).await.ok()
}
