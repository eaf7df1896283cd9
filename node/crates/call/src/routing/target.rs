//! The targets that a slot can point to.

use std::sync::Arc;

use outpost_core::{BoxError, util::Opaque};
use tower::util::BoxCloneSyncService;

use super::{balance::HostSet, pool::Pool};
use crate::{
    context::message::{Request, Response},
    host::{bulkhead::limiter::Limiter, local::Local},
    link::external::Upstream,
    observe::observation::CalleeLocation,
};

pub type RemoteTransport = BoxCloneSyncService<Request, Response, BoxError>;

/// The current destination of calls to a service.
#[derive(Debug)]
pub enum SlotTarget {
    /// The module's factory has not returned yet. Calls wait until it does.
    Starting,
    /// The service runs in this process.
    Local(Local),
    /// The service runs on other nodes, and possibly on this one as well.
    HostSet(Arc<HostSet>),
    /// The service runs in a pool. Each call waits for a host with free capacity.
    Pool(Arc<PoolHosts>),
    /// The service is provided by servers outside the program.
    External(Opaque<External>),
    /// The service is reached through a transport passed to [`Handle::over`](super::handle::Handle::over).
    Remote(RemoteTransport),
    /// The service currently has no host, for the given reason. Calls wait for a limited time.
    Nowhere(Arc<str>),
    /// The slot's shard has been split. Calls are routed to the slots of the new shards.
    Split,
    /// The module has stopped. Calls fail immediately.
    Stopped,
}

impl SlotTarget {
    /// Returns the local instance, if the target has one.
    #[inline]
    pub fn here(&self) -> Option<&Local> {
        match self {
            Self::Local(local) => Some(local),
            Self::HostSet(hosts) => hosts.here.as_ref(),
            Self::Pool(pooled) => pooled.hosts.here.as_ref(),
            _ => None,
        }
    }

    /// Returns the service's location as it is reported in trace spans.
    pub(crate) fn callee(&self) -> CalleeLocation {
        match self {
            Self::Remote(_) => CalleeLocation::Foreign,
            _ if self.here().is_some() => CalleeLocation::Here,
            _ => CalleeLocation::Elsewhere,
        }
    }
}

/// The upstream servers of an external module, along with this node's concurrency limit for it.
#[derive(Debug)]
pub struct External {
    pub upstream: Arc<Upstream>,
    pub limiter: Option<Arc<Limiter>>,
}

/// A pool and its current hosts. The set of hosts may be empty.
#[derive(Debug)]
pub struct PoolHosts {
    pub pool: Arc<Pool>,
    pub hosts: HostSet,
}

impl PoolHosts {
    pub fn new(pool: Arc<Pool>, hosts: HostSet) -> Arc<Self> {
        pool.queue.set_capacity(hosts.count() * pool.concurrency);
        Arc::new(Self { pool, hosts })
    }
}
