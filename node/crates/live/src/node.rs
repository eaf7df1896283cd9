//! The state that the live pages of a node share.

use std::sync::Arc;

use outpost_module::{broadcast::hub::BroadcastHub, supervision::LiveRoutes};
use tokio::runtime::Handle;

use crate::{permits::RenderPermits, presence::room::Rooms};

#[derive(Debug)]
pub struct LiveNode {
    pub(crate) hub: Arc<BroadcastHub>,
    pub(crate) permits: RenderPermits,
    pub(crate) rooms: Arc<Rooms>,
}

/// A module's view of its [`LiveNode`], which it finds among its shared values.
#[derive(Debug)]
pub struct LiveModule {
    pub node: Arc<LiveNode>,
    pub routes: Arc<LiveRoutes>,
}

impl LiveNode {
    /// Creates the state of a node whose background tasks run on `runtime`.
    pub fn new(hub: Arc<BroadcastHub>, runtime: Handle) -> Arc<Self> {
        Arc::new(Self { rooms: Rooms::new(Arc::clone(&hub), runtime), hub, permits: RenderPermits::default() })
    }

    /// Gives the members that leave from now on enough time to reconnect to another node.
    pub fn begin_shutdown(&self) {
        self.rooms.begin_shutdown();
    }
}
