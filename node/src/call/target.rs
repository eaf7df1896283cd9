//! The places that a slot can lead to.

use std::sync::Arc;

use tower::util::BoxCloneSyncService;

use super::{balance::Hosts, pool::Pool};
use crate::{
    BoxError,
    context::message::{Request, Response},
    host::{bulkhead::limiter::Limiter, local::Local},
    link::external::Upstream,
    observe::observation::Callee,
    util::Opaque,
};

pub(crate) type RemoteTransport = BoxCloneSyncService<Request, Response, BoxError>;

/// The place where calls to a service go.
#[derive(Debug)]
pub(crate) enum Target {
    /// The module's factory has not returned yet. Calls wait.
    Starting,
    Local(Local),
    /// The service is on other nodes.
    Hosts(Arc<Hosts>),
    /// Each call waits for a host with room.
    Pool(Arc<PoolHosts>),
    /// The service is outside the program.
    External(Opaque<External>),
    /// The service is behind a transport that the program gave to [`Handle::over`](crate::Handle::over).
    Remote(RemoteTransport),
    /// The service is on no node now, for this reason. Calls wait for a while.
    Nowhere(Arc<str>),
    /// The slot's shard is split. Calls go to the slots of the new shards.
    Split,
    Stopped,
}

impl Target {
    /// Returns the service in this process, if it is one of the places.
    #[inline]
    pub(crate) fn here(&self) -> Option<&Local> {
        match self {
            Self::Local(local) => Some(local),
            Self::Hosts(hosts) => hosts.here.as_ref(),
            Self::Pool(pooled) => pooled.hosts.here.as_ref(),
            _ => None,
        }
    }

    /// Returns the place of the service, as the span of a call tells it.
    pub(crate) fn callee(&self) -> Callee {
        match self {
            Self::Remote(_) => Callee::Foreign,
            _ if self.here().is_some() => Callee::Here,
            _ => Callee::Elsewhere,
        }
    }
}

/// An external module, with this node's budget for it.
#[derive(Debug)]
pub(crate) struct External {
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) limiter: Option<Arc<Limiter>>,
}

/// A pool, and the hosts that serve it now. There may be none.
#[derive(Debug)]
pub(crate) struct PoolHosts {
    pub(crate) pool: Arc<Pool>,
    pub(crate) hosts: Hosts,
}

impl PoolHosts {
    pub(crate) fn new(pool: Arc<Pool>, hosts: Hosts) -> Arc<Self> {
        pool.queue.set_capacity(hosts.count() * pool.concurrency);
        Arc::new(Self { pool, hosts })
    }
}
