//! The state of a node's certificate and gossip keys, as the node reports it to others.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{files::FileFollower, gossip_keys::GossipKeys, node_tls::NodeTls};
use crate::config::PlaintextGossip;

/// The state of a node's certificate and gossip keys. The default is that of a node without them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrustSummary {
    /// The time at which the node's certificate expires.
    pub(crate) expires: Timestamp,
    /// The time from which the node's certificate should be replaced.
    pub(crate) renew: Timestamp,
    /// The reason why changed files are not in force, or another problem.
    pub(crate) problem: Option<String>,
    /// The ids of the node's gossip keys.
    pub(crate) keys: Vec<String>,
}

impl TrustSummary {
    pub(crate) fn of(trust: &NodeTls, seal: Option<&GossipKeys>, followed: &[Arc<dyn FileFollower>]) -> Self {
        /// The most characters of a problem that other nodes see. The node's own log has the rest.
        const MAX_LENGTH: usize = 300;
        let current = trust.credentials.as_ref().map(|credentials| credentials.current());
        let problem = followed.iter().find_map(|files| files.fault());
        let problem = problem.map(|problem| format!("can't use changed files: {problem}"));
        let problem = problem.or_else(|| followed.iter().find_map(|files| files.overdue()));
        let problem = problem
            .or_else(|| plaintext_gossip_warning(seal?.plain))
            .map(|problem| problem.chars().take(MAX_LENGTH).collect());
        Self {
            expires: current.as_ref().map(|current| timestamp(current.expires)).unwrap_or_default(),
            renew: current.as_ref().map(|current| timestamp(current.renew)).unwrap_or_default(),
            problem,
            keys: seal.map(|seal| seal.ring().ids().map(|id| id.to_string()).collect()).unwrap_or_default(),
        }
    }

    /// Returns the problems that an operator should fix, at the time `now`.
    pub(crate) fn problems(&self, node: &NodeId, now: Timestamp) -> Vec<String> {
        let mut problems = Vec::new();
        let left = Duration::from_secs(self.expires.0.saturating_sub(now.0) / 1000);
        if self.expires != Timestamp(0) && now >= self.expires {
            problems.push(format!("node `{node}`: its certificate has expired, and no node connects to it any more"));
        } else if self.expires != Timestamp(0) && now >= self.renew {
            let left = humantime::format_duration(left);
            problems.push(format!("node `{node}`: its certificate expires in {left}; put a new one in its place"));
        }
        problems.extend(self.problem.iter().map(|problem| format!("node `{node}`: {problem}")));
        problems
    }
}

fn timestamp(since_1970: Duration) -> Timestamp {
    Timestamp(u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX))
}

/// Returns a warning if a node with gossip keys still accepts or sends unencrypted gossip.
fn plaintext_gossip_warning(plain: PlaintextGossip) -> Option<String> {
    match plain {
        PlaintextGossip::Reject => None,
        PlaintextGossip::Accept => Some("gossip that is not sealed is read too (`trust.plaintext_gossip`)".to_owned()),
        PlaintextGossip::Send => Some("gossip is sent as it is, not sealed (`trust.plaintext_gossip`)".to_owned()),
    }
}
