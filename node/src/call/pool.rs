//! Finds a free host of a pool for each call, by late binding (Ousterhout et al., "Sparrow", SOSP 2013).
//!
//! ```text
//! call ─▶ this node's queue ─▶ the first asks each host for a seat ─▶ the first seat wins ─▶ the request goes there, once
//! ```
//! A host has `concurrency` seats. A seat is a stream that stays open, so the end of a caller or of its node frees it.
//!
//! **Invariant:** no call waits for one host while another one has a free seat, unless that host is ejected, or the
//! call is a stream of a client that has its share.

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

use super::{balance::Hosts, outliers::Host};
use crate::{
    context::arrival::Arrival,
    host::{fair_queue::FairQueue, local::Local, queue::QueueLimits},
    link::{Link, RETRY},
};

/// Hosts are asked in groups of this size, with a pause between two groups. So calls fill the first hosts, and the last
/// ones can go.
const GROUP: usize = 4;
const GROUP_PAUSE: Duration = Duration::from_millis(2);

/// The part that one node has in a pool: as a caller, and perhaps as a host.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) concurrency: usize,
    pub(crate) limits: QueueLimits,
    /// The seats of the instance on this node.
    seats: Arc<Semaphore>,
    /// The calls that wait. The one whose turn it is asks for a seat.
    pub(super) queue: Arc<FairQueue>,
    meter: Mutex<Meter>,
}

/// The calls that began at this node, and run or wait.
#[derive(Debug)]
struct Meter {
    calls: usize,
    /// The time that all calls have spent together, from `since` to `until`.
    spent: Duration,
    since: Instant,
    until: Instant,
}

/// A call that counts as demand, until this value is dropped.
pub(super) struct Demand(Arc<Pool>);

/// A host that has room for one call, until this value is dropped.
pub(super) struct Seat {
    pub(super) host: Hosts,
    _reservation: Box<dyn Any + Send + Sync>,
}

impl Seat {
    /// Returns a seat at one host: the only one of `links`, or the instance `here`.
    fn new(epoch: Epoch, links: Vec<Arc<Link>>, here: Option<Local>, reservation: Box<dyn Any + Send + Sync>) -> Self {
        Self { host: Hosts::new(epoch, true, links, 1, here, 0), _reservation: reservation }
    }
}

impl Pool {
    pub(crate) fn new(concurrency: usize, limits: QueueLimits) -> Arc<Self> {
        let now = Instant::now();
        let meter = Mutex::new(Meter { calls: 0, spent: Duration::ZERO, since: now, until: now });
        let seats = Arc::new(Semaphore::new(concurrency));
        Arc::new(Self { concurrency, limits, seats, queue: Arc::default(), meter })
    }

    /// Returns how many calls of this node wait for a seat.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Waits for a seat of the instance on this node.
    pub(crate) async fn own_seat(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.seats).acquire_owned().await.expect("nobody closes the seats")
    }

    /// Counts a call, and returns how many calls of this node run or wait now.
    pub(super) fn enter(self: &Arc<Self>) -> (Demand, usize) {
        let mut meter = self.meter();
        meter.calls += 1;
        (Demand(Arc::clone(self)), meter.calls)
    }

    /// Returns the mean number of calls since the last look, in hundredths. A single short call counts as 1.
    pub(crate) fn take_demand(&self) -> u32 {
        let meter = &mut *self.meter();
        let period = meter.until - std::mem::replace(&mut meter.since, meter.until);
        (100.0 * std::mem::take(&mut meter.spent).div_duration_f64(period)).ceil() as u32
    }

    fn meter(&self) -> MutexGuard<'_, Meter> {
        let mut meter = self.meter.lock();
        let now = Instant::now();
        let spent = (now - meter.until) * meter.calls as u32;
        meter.spent += spent;
        meter.until = now;
        meter
    }

    /// Waits for a seat at any of these hosts that is not `ejected`. Dropping the future withdraws all requests.
    pub(super) async fn reserve(&self, module: &ModuleName, hosts: &Hosts, ejected: &[Host]) -> Seat {
        let mut asked = FuturesUnordered::new();
        let is_here = hosts.here.is_some() && !ejected.contains(&Host::Here);
        // An ejected host is better than none.
        let asks_all = !is_here && hosts.links.iter().all(|link| link.is_down() || is_ejected(link, ejected));
        if is_here || asks_all && hosts.here.is_some() {
            let ask =
                self.own_seat().map(|seat| Seat::new(hosts.epoch, Vec::new(), hosts.here.clone(), Box::new(seat)));
            asked.push(ask.boxed());
        }
        for (index, link) in hosts.links.iter().filter(|link| asks_all || !is_ejected(link, ejected)).enumerate() {
            let ask = async move {
                if index >= GROUP {
                    sleep(GROUP_PAUSE * (index / GROUP) as u32).await;
                }
                let reservation = seat_at(link, module).await;
                Seat::new(hosts.epoch, vec![Arc::clone(link)], None, reservation)
            };
            asked.push(ask.boxed());
        }
        match asked.next().await {
            Some(seat) => seat,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Demand {
    fn drop(&mut self) {
        self.0.meter().calls -= 1;
    }
}

fn is_ejected(link: &Link, ejected: &[Host]) -> bool {
    ejected.contains(&Host::Node(link.node.clone()))
}

/// Waits for a seat at another node. Asks again while that node can't be reached, or does not serve the module yet.
async fn seat_at(link: &Arc<Link>, module: &ModuleName) -> Box<dyn Any + Send + Sync> {
    let link = Arc::clone(link);
    let mut client = PoolClient::new(BoxCloneService::new(service_fn(move |request| {
        let link = Arc::clone(&link);
        async move { link.exchange(request, Arrival::default()).await.map_err(Status::from) }
    })));
    let mut failures = 0_u32;
    loop {
        match client.reserve(ReserveRequest { module: module.to_string() }).await {
            Ok(stream) => return Box::new(stream),
            Err(_) => failures = failures.saturating_add(1),
        }
        sleep(RETRY.jittered(failures.min(3))).await;
    }
}
