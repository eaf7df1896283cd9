//! Assigns each pool call to a free host using late binding (Ousterhout et al., "Sparrow", SOSP 2013).
//!
//! ```text
//! call ─▶ local queue ─▶ head requests a permit from every host ─▶ first grant wins ─▶ request is sent once
//! ```
//!
//! Each host has `concurrency` permits. A remote permit is held by keeping a stream open, so it is released
//! automatically if the caller is dropped or its node fails.
//!
//! Picking the least loaded host in advance would rely on stale data, so expensive calls would queue behind each other.
//!
//! **Invariant:** a call never waits for one host while another host has a free permit. The exceptions are when the
//! free host has been ejected, and when the call is a stream from a client that has used up its share of permits.

use std::{any::Any, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use outpost_proto::{
    cluster::v1::{ReserveRequest, pool_client::PoolClient},
    id::{Epoch, ModuleName},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};
use tonic::Status;
use tower::{service_fn, util::BoxCloneService};

use super::{balance::HostSet, outliers::HostId};
use crate::{
    context::arrival::ForwardedContext,
    host::{fair_queue::FairQueue, local::Local, queue_limits::QueueLimits},
    link::{Link, RETRY},
};

/// Number of hosts that are asked for a permit at the same time.
///
/// Successive groups are delayed by `GROUP_DELAY`. This concentrates load on the first hosts, so that the last ones can
/// be scaled down.
const GROUP_SIZE: usize = 4;
const GROUP_DELAY: Duration = Duration::from_millis(2);

/// This node's state for a pool, both as a caller and as a potential host.
#[derive(Debug)]
pub struct Pool {
    pub concurrency: usize,
    pub limits: QueueLimits,
    /// Permits of the local instance.
    permits: Arc<Semaphore>,
    /// Waiting calls. Only the call at the head of the queue requests a permit.
    pub(super) queue: Arc<FairQueue>,
    meter: Mutex<DemandMeter>,
}

/// Measures demand, defined as the number of running or waiting calls that originated on this node.
#[derive(Debug)]
struct DemandMeter {
    calls: usize,
    /// Total time spent by all calls between `since` and `until`.
    spent: Duration,
    since: Instant,
    until: Instant,
}

/// A guard that counts a call toward the pool's demand until it is dropped.
pub(super) struct DemandGuard(Arc<Pool>);

/// A permit to run one call on a specific pool host. The permit is released on drop.
pub(super) struct PoolPermit {
    pub(super) host: HostSet,
    _reservation: Box<dyn Any + Send + Sync>,
}

impl PoolPermit {
    /// Creates a permit for a single host, which is either the only entry in `links` or the local instance `here`.
    fn new(epoch: Epoch, links: Vec<Arc<Link>>, here: Option<Local>, reservation: Box<dyn Any + Send + Sync>) -> Self {
        Self { host: HostSet::new(epoch, true, links, 1, here, 0), _reservation: reservation }
    }
}

impl Pool {
    pub fn new(concurrency: usize, limits: QueueLimits) -> Arc<Self> {
        let now = Instant::now();
        let meter = Mutex::new(DemandMeter { calls: 0, spent: Duration::ZERO, since: now, until: now });
        let permits = Arc::new(Semaphore::new(concurrency));
        Arc::new(Self { concurrency, limits, permits, queue: Arc::default(), meter })
    }

    /// Returns the number of calls on this node that are waiting for a permit.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Acquires a permit for the local instance.
    pub async fn acquire_local_permit(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Registers a call. Returns its guard and the number of running or waiting calls on this node, including the new
    /// one.
    pub(super) fn enter(self: &Arc<Self>) -> (DemandGuard, usize) {
        let mut meter = self.meter();
        meter.calls += 1;
        (DemandGuard(Arc::clone(self)), meter.calls)
    }

    /// Returns the average number of concurrent calls since this method was last called, in hundredths.
    ///
    /// The result is rounded up, so even a single short call yields 1.
    pub fn take_demand(&self) -> u32 {
        let meter = &mut *self.meter();
        let period = meter.until - std::mem::replace(&mut meter.since, meter.until);
        (100.0 * std::mem::take(&mut meter.spent).div_duration_f64(period)).ceil() as u32
    }

    /// Locks the demand meter and updates it to the current time.
    fn meter(&self) -> MutexGuard<'_, DemandMeter> {
        let mut meter = self.meter.lock();
        let now = Instant::now();
        let spent = (now - meter.until) * meter.calls as u32;
        meter.spent += spent;
        meter.until = now;
        meter
    }

    /// Waits for a permit from any host that is not in `ejected`. Dropping the future withdraws all pending requests.
    pub(super) async fn reserve(&self, module: &ModuleName, hosts: &HostSet, ejected: &[HostId]) -> PoolPermit {
        let mut requests = FuturesUnordered::new();
        let is_here = hosts.here.is_some() && !ejected.contains(&HostId::Local);
        // Fall back to ejected hosts if no other host is available.
        let include_ejected = !is_here && hosts.links.iter().all(|link| link.is_down() || is_ejected(link, ejected));
        if is_here || include_ejected && hosts.here.is_some() {
            let ask = self
                .acquire_local_permit()
                .map(|permit| PoolPermit::new(hosts.epoch, Vec::new(), hosts.here.clone(), Box::new(permit)));
            requests.push(ask.boxed());
        }
        for (index, link) in hosts.links.iter().filter(|link| include_ejected || !is_ejected(link, ejected)).enumerate()
        {
            let ask = async move {
                if index >= GROUP_SIZE {
                    sleep(GROUP_DELAY * (index / GROUP_SIZE) as u32).await;
                }
                let reservation = acquire_remote_permit(link, module).await;
                PoolPermit::new(hosts.epoch, vec![Arc::clone(link)], None, reservation)
            };
            requests.push(ask.boxed());
        }
        // The first grant wins. Dropping the other futures cancels their requests and releases any extra permits.
        match requests.next().await {
            Some(permit) => permit,
            // There are no hosts. The caller starts over when the slot changes.
            None => std::future::pending().await,
        }
    }
}

impl Drop for DemandGuard {
    fn drop(&mut self) {
        self.0.meter().calls -= 1;
    }
}

fn is_ejected(link: &Link, ejected: &[HostId]) -> bool {
    ejected.contains(&HostId::Node(link.node.clone()))
}

/// Acquires a permit from another node, retrying while that node is unreachable or not serving the module yet.
async fn acquire_remote_permit(link: &Arc<Link>, module: &ModuleName) -> Box<dyn Any + Send + Sync> {
    let link = Arc::clone(link);
    let mut client = PoolClient::new(BoxCloneService::new(service_fn(move |request| {
        let link = Arc::clone(&link);
        async move { link.exchange(request, ForwardedContext::default()).await.map_err(Status::from) }
    })));
    let mut failures = 0_u32;
    loop {
        match client.reserve(ReserveRequest { module: module.to_string() }).await {
            Ok(stream) => return Box::new(stream),
            Err(_) => failures = failures.saturating_add(1),
        }
        // Capping the failure count bounds the backoff, because a call is waiting for this permit.
        sleep(RETRY.jittered(failures.min(3))).await;
    }
}
