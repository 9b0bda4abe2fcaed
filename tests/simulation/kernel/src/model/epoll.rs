//! Edge-triggered epoll, with at most one instance watching each object.

use std::collections::{BTreeMap, VecDeque};

use libc::epoll_event;

use crate::types::ObjectId;

#[derive(Default)]
pub(crate) struct Epolls {
    watchers: BTreeMap<ObjectId, (ObjectId, epoll_event)>,
    /// For each instance, the objects with an unreported edge.
    edges: BTreeMap<ObjectId, VecDeque<ObjectId>>,
}

impl Epolls {
    pub(crate) fn watch(&mut self, epoll: ObjectId, object: ObjectId, interest: epoll_event) {
        self.watchers.insert(object, (epoll, interest));
    }

    pub(crate) fn remove(&mut self, object: ObjectId) {
        self.watchers.remove(&object);
        self.edges.remove(&object);
    }

    pub(crate) fn has_edges(&self, epoll: ObjectId) -> bool {
        self.edges.get(&epoll).is_some_and(|edges| !edges.is_empty())
    }

    /// Records an edge, and returns the instance to wake.
    pub(super) fn notify(&mut self, object: ObjectId) -> Option<ObjectId> {
        let &(epoll, _) = self.watchers.get(&object)?;
        let edges = self.edges.entry(epoll).or_default();
        if !edges.contains(&object) {
            edges.push_back(object);
        }
        Some(epoll)
    }

    pub(super) fn next_event(
        &mut self,
        epoll: ObjectId,
        readiness: impl Fn(ObjectId) -> i32,
    ) -> Option<epoll_event> {
        let edges = self.edges.get_mut(&epoll)?;
        std::iter::from_fn(|| edges.pop_front()).find_map(|object| {
            let &(_, interest) = self.watchers.get(&object)?;
            let events =
                readiness(object) as u32 & (interest.events | (libc::EPOLLERR | libc::EPOLLHUP) as u32);
            (events != 0).then_some(epoll_event { events, ..interest })
        })
    }
}
