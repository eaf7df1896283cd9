//! Detects requests that were meant for a different cluster, which can happen when a node's address is reused.
//!
//! Like a virtual host in HTTP, the request's `:authority` identifies the target node and cluster (`node-2.CLUSTER`).
//! Internal node-to-node services only put the node name there, because their messages already include the cluster ID.

use http::uri::Authority;
use outpost_proto::id::NodeId;

/// Length of a cluster ID in hex digits.
const DIGITS: usize = 32;

/// Returns the `:authority` for requests to the given node and cluster.
pub(crate) fn authority(node: &NodeId, cluster: &str) -> Authority {
    let text = if cluster.is_empty() { node.to_string() } else { format!("{node}.{cluster}") };
    text.parse().expect("node names and cluster IDs are valid hostname labels")
}

/// Returns `true` if the request is addressed to a cluster other than `cluster`.
///
/// If this node has not joined a cluster yet, every cluster ID is treated as foreign. This is because a stream accepted
/// now might still be open after the node has joined a different cluster.
pub fn is_for_other_cluster(authority: Option<&Authority>, cluster: &str) -> bool {
    let target = authority.and_then(|authority| authority.host().rsplit_once('.')).map(|(_, cluster)| cluster);
    target.is_some_and(|target| is_id(target) && target != cluster)
}

fn is_id(text: &str) -> bool {
    text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_request_for_other_cluster_from_authority() {
        let [mine, other] = ["a", "b"].map(|digit| digit.repeat(DIGITS));
        let node = NodeId::parse("node-2").unwrap();
        let is_for_other_cluster = |target: &str| super::is_for_other_cluster(Some(&authority(&node, target)), &mine);
        assert!(is_for_other_cluster(&other));
        assert!(!is_for_other_cluster(&mine));
        assert!(!is_for_other_cluster(""), "requests without a cluster ID should be accepted");
        assert!(
            super::is_for_other_cluster(Some(&authority(&node, &other)), ""),
            "should be rejected before joining a cluster"
        );
    }
}
