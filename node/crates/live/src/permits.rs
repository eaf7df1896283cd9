//! Limits the renders that run at the same time.
//!
//! A render first queues with the others of its path, its client and its route. None of those groups can therefore have
//! more than a few renders in the node's queue, however many pages it has.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent renders on a node.
const MAX_RENDERS: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum RenderGroup {
    Path(String),
    ClientOfRoute(Option<IpAddr>, Arc<str>),
    Route(Arc<str>),
    Node,
}

impl RenderGroup {
    fn limit(&self) -> usize {
        match self {
            Self::Path(_) | Self::ClientOfRoute(..) => MAX_RENDERS / 4,
            Self::Route(_) => MAX_RENDERS / 2,
            Self::Node => MAX_RENDERS,
        }
    }
}

/// The semaphore of each group that has a render running or waiting.
#[derive(Debug, Default)]
pub(crate) struct RenderPermits(Mutex<HashMap<RenderGroup, Weak<Semaphore>>>);

impl RenderPermits {
    /// Waits until a page may be rendered. This method is cancel safe.
    pub(crate) async fn acquire(
        &self,
        path: String,
        client: Option<IpAddr>,
        route: Arc<str>,
    ) -> Vec<OwnedSemaphorePermit> {
        let groups = [
            RenderGroup::Path(path),
            RenderGroup::ClientOfRoute(client, Arc::clone(&route)),
            RenderGroup::Route(route),
            RenderGroup::Node,
        ];
        let mut permits = Vec::with_capacity(groups.len());
        for group in groups {
            permits.push(self.semaphore(group).acquire_owned().await.expect("the semaphore is never closed"));
        }
        permits
    }

    fn semaphore(&self, group: RenderGroup) -> Arc<Semaphore> {
        let mut semaphores = self.0.lock();
        if let Some(semaphore) = semaphores.get(&group).and_then(Weak::upgrade) {
            return semaphore;
        }
        // Pruning only when the map would have to grow spreads its cost over the insertions.
        if semaphores.len() == semaphores.capacity() {
            semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
            let in_use = semaphores.len();
            semaphores.reserve(in_use);
        }
        let semaphore = Arc::new(Semaphore::new(group.limit()));
        semaphores.insert(group, Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::task::unconstrained;

    use super::*;

    /// Returns how many of 200 renders can start, if they have the given numbers of paths, clients and routes.
    fn started(paths: u8, clients: u8, routes: u8) -> usize {
        let permits = RenderPermits::default();
        let mut held = Vec::new();
        for number in 0..200 {
            let client = IpAddr::from([10, 0, 0, number % clients]);
            let route = (number % routes).to_string().into();
            held.extend(
                unconstrained(permits.acquire((number % paths).to_string(), Some(client), route)).now_or_never(),
            );
        }
        held.len()
    }

    #[test]
    fn each_group_has_its_share_of_the_limit() {
        assert_eq!(started(1, 200, 1), 16);
        assert_eq!(started(200, 1, 1), 16);
        assert_eq!(started(200, 200, 1), 32);
        assert_eq!(started(200, 200, 200), 64);
    }
}
