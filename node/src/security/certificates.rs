//! Status of a node's certificate and gossip keys, as reported to the rest of the cluster.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{files::Reloadable, gossip_keys::GossipKeys, node_tls::NodeTls};
use crate::config::PlaintextGossip;

/// A summary of a node's certificate and gossip keys. The default value describes a node that has neither.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrustSummary {
    /// Expiration time of the node's certificate.
    pub(crate) expires: Timestamp,
    /// Time at which the node's certificate is due for renewal.
    pub(crate) renew: Timestamp,
    /// A problem that needs an operator's attention, such as a file that failed to reload.
    pub(crate) problem: Option<String>,
    /// IDs of the keys in the node's gossip keyring.
    pub(crate) keys: Vec<String>,
}

impl TrustSummary {
    pub(crate) fn of(trust: &NodeTls, gossip_keys: Option<&GossipKeys>, watched: &[Arc<dyn Reloadable>]) -> Self {
        /// Maximum length of the problem reported to other nodes, in characters. The full message is in the local log.
        const MAX_LENGTH: usize = 300;
        let current = trust.credentials.as_ref().map(|credentials| credentials.current());
        let problem = watched.iter().find_map(|files| files.fault());
        let problem = problem.map(|problem| format!("failed to reload security files: {problem}"));
        let problem = problem.or_else(|| watched.iter().find_map(|files| files.overdue()));
        let problem = problem
            .or_else(|| plaintext_gossip_warning(gossip_keys?.plain))
            .map(|problem| problem.chars().take(MAX_LENGTH).collect());
        Self {
            expires: current.as_ref().map(|current| timestamp(current.expires)).unwrap_or_default(),
            renew: current.as_ref().map(|current| timestamp(current.renew)).unwrap_or_default(),
            problem,
            keys: gossip_keys
                .map(|gossip_keys| gossip_keys.ring().ids().map(|id| id.to_string()).collect())
                .unwrap_or_default(),
        }
    }

    /// Returns the problems that need an operator's attention as of `now`.
    pub(crate) fn problems(&self, node: &NodeId, now: Timestamp) -> Vec<String> {
        let mut problems = Vec::new();
        let left = Duration::from_secs(self.expires.0.saturating_sub(now.0) / 1000);
        if self.expires != Timestamp(0) && now >= self.expires {
            problems.push(format!(
                "node `{node}`: certificate has expired, so other nodes cannot connect to it; renew the certificate"
            ));
        } else if self.expires != Timestamp(0) && now >= self.renew {
            let left = humantime::format_duration(left);
            problems.push(format!("node `{node}`: certificate expires in {left}; renew it before then"));
        }
        problems.extend(self.problem.iter().map(|problem| format!("node `{node}`: {problem}")));
        problems
    }
}

fn timestamp(unix_time: Duration) -> Timestamp {
    Timestamp(u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX))
}

/// Returns a warning if a node with gossip keys still accepts or sends unencrypted gossip.
fn plaintext_gossip_warning(plain: PlaintextGossip) -> Option<String> {
    match plain {
        PlaintextGossip::Reject => None,
        PlaintextGossip::Accept => Some("unencrypted gossip is still accepted (`trust.plaintext_gossip`)".to_owned()),
        PlaintextGossip::Send => Some("gossip is being sent unencrypted (`trust.plaintext_gossip`)".to_owned()),
    }
}
