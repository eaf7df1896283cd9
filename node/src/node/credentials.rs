//! Loads the certificates, keys and policies of a node.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::id::ModuleName;

use crate::{
    config::Settings,
    machine::Switch,
    module::StartError,
    security::{Acceptor, CallPolicy, FileFollower, GossipKeys, NodeTls, OperatorAdmission, TrustSummary},
};

/// All that decides whom a node believes, and what it shows of itself.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// The TLS of the ingress.
    pub(super) for_clients: Option<Acceptor>,
    pub(super) for_nodes: NodeTls,
    pub(super) for_gossip: Option<GossipKeys>,
    pub(super) operators: OperatorAdmission,
    pub(super) callers: CallPolicy,
    /// All objects that reload files, of this and of other parts of the node.
    pub(super) followed: Vec<Arc<dyn FileFollower>>,
}

debug_fields!(Credentials { for_nodes });

impl Credentials {
    /// Reads the files that the settings name. `switch` is a test's way to cut the network.
    pub(super) fn load(
        settings: &Settings,
        cluster: &str,
        services: BTreeMap<ModuleName, Vec<String>>,
        switch: Option<Arc<dyn Switch>>,
    ) -> Result<Self, StartError> {
        let ingress = &settings.ingress;
        let for_clients = ingress.tls.as_ref().map(Acceptor::for_clients).transpose()?;
        let for_nodes = NodeTls { switch, ..NodeTls::load(settings, cluster)? };
        let for_gossip = GossipKeys::load(&settings.trust)?;
        let operators = OperatorAdmission::load(&settings.admin, &for_nodes)?;
        let has_certificates = ingress.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        let callers = CallPolicy::load(&settings.auth, services, has_certificates)?;

        let mut followed: Vec<_> = for_nodes.follows().into_iter().collect();
        followed.extend(for_clients.as_ref().and_then(Acceptor::follows));
        followed.extend(for_gossip.as_ref().map(GossipKeys::follows));
        followed.extend(operators.follows());
        followed.extend(callers.follows());
        Ok(Self { for_clients, for_nodes, for_gossip, operators, callers, followed })
    }

    /// Returns what this node tells other nodes of its certificates and keys.
    pub(super) fn summary(&self) -> TrustSummary {
        TrustSummary::of(&self.for_nodes, self.for_gossip.as_ref(), &self.followed)
    }
}
