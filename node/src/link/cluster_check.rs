//! Checks that a request between nodes is for this cluster, since a node's address may now belong to another cluster.
//!
//! The request's authority names the node and its cluster, `node-2.CLUSTER`, as it names one of several sites in HTTP. The
//! services between nodes name only the node there, since their messages name the cluster.

use http::uri::Authority;
use outpost_proto::id::NodeId;

/// The number of hexadecimal digits in the id of a cluster.
const DIGITS: usize = 32;

/// Returns the authority of requests to a node of a cluster.
pub(crate) fn authority(node: &NodeId, cluster: &str) -> Authority {
    let text = if cluster.is_empty() { node.to_string() } else { format!("{node}.{cluster}") };
    text.parse().expect("a node's name is a host's, and so is one with digits behind it")
}

/// Returns whether a request is meant for a node of another cluster than this one. A node that has no cluster yet may get any,
/// and a stream that it took now would outlast that moment.
pub(crate) fn for_others(authority: Option<&Authority>, cluster: &str) -> bool {
    let meant = authority.and_then(|authority| authority.host().rsplit_once('.')).map(|(_, cluster)| cluster);
    meant.is_some_and(|meant| is_id(meant) && meant != cluster)
}

fn is_id(text: &str) -> bool {
    text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_for_another_cluster_is_known_by_its_authority() {
        let [mine, other] = ["a", "b"].map(|digit| digit.repeat(DIGITS));
        let node = NodeId::parse("node-2").unwrap();
        let for_others = |meant: &str| super::for_others(Some(&authority(&node, meant)), &mine);
        assert!(for_others(&other));
        assert!(!for_others(&mine));
        assert!(!for_others(""), "a service between nodes names no cluster");
        assert!(super::for_others(Some(&authority(&node, &other)), ""), "this node has no cluster yet");
    }
}
