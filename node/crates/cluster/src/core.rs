//! Converts members to and from gossip key-value pairs, and resolves conflicts between processes with the same name.
//!
//! **Invariant:** input from another node never causes a panic. It is either decoded into a member or rejected with an
//! error.

use std::{cmp::Reverse, collections::BTreeMap, net::SocketAddr, sync::Arc};

use outpost_core::health::ModuleHealth;
use outpost_proto::{
    id::{ModuleName, NodeId},
    keys::gossip as keys,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{InstanceReport, InstanceStage, Lifecycle, Member, Members, NodeLoad};

/// Maximum size of a single value, in bytes.
///
/// chitchat sends values in order, so a value that does not fit in a datagram would permanently block all later ones.
pub(crate) const VALUE_MAX: usize = 4 << 10;
/// Maximum combined size of a node's keys and values, in bytes. This is half of a UDP datagram.
pub(crate) const TOTAL_MAX: usize = 32 << 10;
/// Maximum size of a node's encoded instance list, in bytes.
const HOSTING_MAX: usize = 24 << 10;
/// Bytes reserved for the lifecycle and load values, so that other values can never crowd them out.
const RESERVED: usize = 256;
/// Maximum length of a gossiped instance error, in bytes. The full error is available in the node's logs.
const ERROR_MAX: usize = 200;
/// Maximum combined size of all instance errors. This keeps errors from using up the space needed to list healthy
/// instances.
const ERRORS_MAX: usize = 4 << 10;

/// Error returned when the local node's state is too large to gossip.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("gossip value {what} is {bytes} bytes, which exceeds the limit of {VALUE_MAX}; use a shorter value")]
    Value { what: String, bytes: usize },
    #[error(
        "this node's gossip state is {bytes} bytes, which exceeds the limit of {TOTAL_MAX}; try shortening the \
         largest value, {what}"
    )]
    Total { what: String, bytes: usize },
    #[error(
        "this node's instance list exceeds the gossip limit of {HOSTING_MAX} bytes, so {omitted} instances are not \
         visible to other nodes; reduce the number of replicated modules on this node"
    )]
    Hosting { omitted: usize },
}

/// Error returned when a value gossiped by another node cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {value:?} for `{key}`: {problem}")]
pub(crate) struct MalformedValue {
    key: String,
    value: String,
    problem: String,
}

impl MalformedValue {
    pub(crate) fn new(key: &str, value: &str, problem: impl ToString) -> Self {
        Self {
            key: truncate_at_word(key, 64).to_owned(),
            value: truncate_at_word(value, 120).to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// Key-value pairs, in the order in which other nodes receive them.
type KeyValues = Vec<(String, String)>;

/// Encodes a member as key-value pairs.
///
/// The lifecycle is always last, which lets [`decode`] treat its presence as proof that all other values have arrived.
pub(crate) fn encode(member: &Member) -> Result<KeyValues, SizeError> {
    let mut pairs: KeyValues = [
        (keys::APPLICATION, member.application.clone()),
        (keys::VERSION, member.version.clone()),
        (keys::STORE, json(&member.store)),
        (keys::ENDS, member.shutting_down.to_string()),
        (keys::PROTOCOL, member.protocol.to_string()),
        (keys::INGRESS, member.ingress.clone()),
        (keys::INGRESS_TLS, member.ingress_tls.to_string()),
        (keys::ADMIN, member.admin.clone()),
        (keys::CLUSTER, member.cluster.clone()),
        (keys::CLOCK, member.clock_problem.clone()),
        (keys::LEASE, json(&member.lease)),
        (keys::UNREADY, json(&member.unready)),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into();
    let hosting = member.hosting.iter().map(|(module, hosted)| (module, with_truncated_error(hosted)));
    pairs.push((keys::TRUST.to_owned(), json(&member.trust)));
    pairs.extend(encode_map(keys::LABELS, member.labels.iter())?);
    pairs.extend(encode_map(keys::HOSTING, hosting)?);
    pairs.extend(encode_map(keys::EXTERNALS, member.externals.iter())?);
    pairs.extend(encode_map(keys::POOLS, member.pools.iter())?);
    for (key, value) in &pairs {
        if value.len() > VALUE_MAX {
            return Err(SizeError::Value { what: format!("`{key}`"), bytes: value.len() });
        }
    }
    let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() + RESERVED;
    if bytes > TOTAL_MAX {
        let largest =
            pairs.iter().max_by_key(|(key, value)| key.len() + value.len()).map(|(key, _)| format!("`{key}`"));
        return Err(SizeError::Total { what: largest.unwrap_or_default(), bytes });
    }
    // Health reports and shard loads are best effort, so they only use the space that is left over.
    pairs.extend(module_health(member, (TOTAL_MAX - bytes) / 2)?);
    pairs.extend(shard_loads(member, (TOTAL_MAX - bytes) / 3)?);
    pairs.push((keys::LOAD.to_owned(), json(&member.load)));
    pairs.push((keys::LIFECYCLE.to_owned(), lifecycle(member.lifecycle).to_owned()));
    Ok(pairs)
}

fn with_truncated_error(hosted: &InstanceReport) -> InstanceReport {
    InstanceReport {
        error: hosted.error.as_deref().map(|error| truncate_at_word(error, ERROR_MAX).to_owned()),
        ..hosted.clone()
    }
}

/// Removes instances from `hosting` until it fits within the gossip size limit.
///
/// Failed instances take priority, because the leader needs to know about them.
///
/// # Errors
/// Returns [`SizeError::Hosting`] if a failed or serving instance had to be omitted. Instances in other states are
/// omitted silently.
pub(crate) fn truncate_hosting(hosting: &mut BTreeMap<ModuleName, InstanceReport>) -> Result<(), SizeError> {
    let mut all: Vec<_> = std::mem::take(hosting).into_iter().collect();
    all.sort_by_key(|(_, hosted)| (hosted.error.is_none(), hosted.state != InstanceStage::Serving));
    let share = ERRORS_MAX / all.iter().filter(|(_, hosted)| hosted.error.is_some()).count().max(1);
    let mut bytes = 0;
    let mut omitted = 0;
    for (module, mut hosted) in all {
        if share < ERROR_MAX
            && let Some(error) = &mut hosted.error
        {
            error.truncate(truncate_at_word(error, share).len());
        }
        bytes += json(&(&module, with_truncated_error(&hosted))).len();
        if bytes <= HOSTING_MAX {
            hosting.insert(module, hosted);
        } else {
            omitted += usize::from(hosted.error.is_some() || hosted.state == InstanceStage::Serving);
        }
    }
    if omitted == 0 { Ok(()) } else { Err(SizeError::Hosting { omitted }) }
}

/// Encodes a member's module health reports in at most `capacity` bytes.
///
/// Each module gets an equal share of the space. The least severe symptoms are dropped until its report fits.
fn module_health(member: &Member, capacity: usize) -> Result<KeyValues, SizeError> {
    let share = (capacity / member.module_health.len().max(1)).min(VALUE_MAX / 2);
    let fitting = member.module_health.iter().filter_map(|(module, health)| {
        let mut health: ModuleHealth = health.clone();
        while module.as_str().len() + json(&health).len() > share {
            health.symptoms.pop()?;
        }
        Some((module, health))
    });
    encode_map(keys::MODULE_HEALTH, fitting)
}

/// Encodes as many shard loads as fit in `capacity` bytes, starting with the busiest shard.
fn shard_loads(member: &Member, mut capacity: usize) -> Result<KeyValues, SizeError> {
    let mut loads: Vec<_> = member.shard_loads.iter().collect();
    if loads.is_empty() {
        return Ok(KeyValues::new());
    }
    loads.sort_by_key(|(_, load)| Reverse(*load));
    let fitting = loads.into_iter().map_while(|entry| {
        capacity = capacity.checked_sub(json(&entry).len())?;
        Some(entry)
    });
    encode_map(keys::SHARD_LOADS, fitting)
}

/// Returns the wire representation of a lifecycle stage.
pub(crate) fn lifecycle(lifecycle: Lifecycle) -> &'static str {
    match lifecycle {
        Lifecycle::Joining => "joining",
        Lifecycle::Ready => "ready",
        Lifecycle::Draining => "draining",
        Lifecycle::Leaving => "leaving",
    }
}

fn read_lifecycle(word: &str) -> Lifecycle {
    // An unknown stage from a newer version is treated as `Joining`.
    let all = [Lifecycle::Ready, Lifecycle::Draining, Lifecycle::Leaving];
    all.into_iter().find(|known| lifecycle(*known) == word).unwrap_or_default()
}

fn json(value: &impl Serialize) -> String {
    // Serialization cannot fail, because all map keys are strings and all values are plain data.
    serde_json::to_string(value).unwrap_or_default()
}

/// Encodes `entries` as one or more JSON objects of at most [`VALUE_MAX`] bytes each.
///
/// The first object is stored under `key`, the second under `key.1`, and so on.
fn encode_map<K: Serialize + ToString, V: Serialize>(
    key: &str,
    entries: impl Iterator<Item = (K, V)>,
) -> Result<KeyValues, SizeError> {
    let mut pairs = KeyValues::new();
    let mut text = String::new();
    for (entry, value) in entries {
        let what = entry.to_string();
        let pair = format!("{}:{}", json(&what), json(&value));
        // The two extra bytes are for the enclosing braces.
        if pair.len() + 2 > VALUE_MAX {
            return Err(SizeError::Value { what: format!("`{what}` of `{key}`"), bytes: pair.len() + 2 });
        }
        if text.len() + pair.len() + 2 > VALUE_MAX {
            pairs.push((part_key(key, pairs.len()), format!("{text}}}")));
            text.clear();
        }
        text.push(if text.is_empty() { '{' } else { ',' });
        text.push_str(&pair);
    }
    let last = if text.is_empty() { "{}".to_owned() } else { format!("{text}}}") };
    pairs.push((part_key(key, pairs.len()), last));
    Ok(pairs)
}

/// Returns the key for the given part of a split object.
fn part_key(key: &str, part: usize) -> String {
    if part == 0 { key.to_owned() } else { format!("{key}.{part}") }
}

/// The encoding of an empty object.
pub(crate) const EMPTY: &str = "{}";

/// Returns `true` if `key` is equal to `of` or is one of its continuation keys, such as `hosting.1`.
fn part(key: &str, of: &str) -> bool {
    let Some(rest) = key.strip_prefix(of) else { return false };
    rest.is_empty() || rest.strip_prefix('.').is_some_and(|part| part.parse::<u16>().is_ok())
}

/// Decodes a member, returning `None` if some of its values have not arrived yet.
///
/// Unknown keys are ignored for compatibility with newer versions.
pub(crate) fn decode<'a>(
    generation: u64,
    address: SocketAddr,
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<Option<Member>, MalformedValue> {
    let mut member = Member::new(generation, address);
    let mut complete = false;
    for (key, value) in pairs {
        match key {
            keys::LIFECYCLE => {
                member.lifecycle = read_lifecycle(value);
                complete = true;
            }
            keys::INGRESS => value.clone_into(&mut member.ingress),
            keys::INGRESS_TLS => member.ingress_tls = value == "true",
            keys::ADMIN => value.clone_into(&mut member.admin),
            keys::APPLICATION => value.clone_into(&mut member.application),
            keys::VERSION => value.clone_into(&mut member.version),
            keys::STORE => member.store = read_json(key, value)?,
            keys::ENDS => member.shutting_down = value == "true",
            keys::PROTOCOL => member.protocol = read_json(key, value)?,
            keys::CLUSTER => value.clone_into(&mut member.cluster),
            keys::CLOCK => value.clone_into(&mut member.clock_problem),
            keys::LEASE => member.lease = read_json(key, value)?,
            keys::UNREADY => member.unready = read_json(key, value)?,
            keys::TRUST => member.trust = read_json(key, value)?,
            keys::LOAD => member.load = read_json::<NodeLoad>(key, value)?,
            key if part(key, keys::LABELS) => member.labels.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::EXTERNALS) => member.externals.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::POOLS) => member.pools.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::SHARD_LOADS) => member.shard_loads.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::MODULE_HEALTH) => {
                member.module_health.extend(read_json::<BTreeMap<_, _>>(key, value)?)
            }
            key if part(key, keys::HOSTING) => member.hosting.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            _ => {}
        }
    }
    if !complete {
        return Ok(None);
    }
    Ok(Some(member))
}

/// Validates the name and address in a chitchat node ID, and returns the parsed name.
pub(crate) fn name(node: &str, address: SocketAddr) -> Result<NodeId, MalformedValue> {
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return Err(MalformedValue::new(
            "address",
            &address.to_string(),
            "expected a unicast address with a nonzero port",
        ));
    }
    NodeId::parse(node).map_err(|error| MalformedValue::new("node", node, error))
}

fn read_json<T: DeserializeOwned>(key: &str, value: &str) -> Result<T, MalformedValue> {
    serde_json::from_str(value).map_err(|error| MalformedValue::new(key, value, error))
}

/// Truncates `text` to at most `max` bytes, at a word boundary if possible.
///
/// Splitting a word is avoided because a truncated ID could be mistaken for a different ID.
fn truncate_at_word(text: &str, max: usize) -> &str {
    let (start, rest) = text.split_at(text.floor_char_boundary(max));
    if rest.is_empty() || rest.starts_with(' ') {
        return start;
    }
    start.rsplit_once(' ').map_or(start, |(head, _)| head)
}

/// Partitions the nodes seen in gossip into those that belong to `cluster` and those that belong to other clusters.
///
/// Nodes from other clusters can show up when an IP address is reused. If `cluster` is empty because the local node has
/// not joined yet, every node is treated as a member.
pub(crate) fn members(
    all: impl Iterator<Item = (NodeId, Arc<Member>)>,
    cluster: &str,
) -> (Members, Vec<(NodeId, Arc<Member>)>) {
    let (foreign, mut all): (Vec<_>, Vec<_>) =
        all.partition(|(_, member)| !cluster.is_empty() && !member.cluster.is_empty() && member.cluster != cluster);
    // A node that has not joined yet might belong to another cluster, so it must not shadow a live member with the same
    // name.
    let live_names: Vec<NodeId> = all
        .iter()
        .filter(|(_, member)| member.alive && !cluster.is_empty() && member.cluster == cluster)
        .map(|(node, _)| node.clone())
        .collect();
    all.retain(|(node, member)| member.cluster == cluster || !live_names.contains(node));
    (newest(all.into_iter()), foreign)
}

/// Selects the process with the highest generation for each node name.
///
/// Liveness is deliberately ignored, so that an old process does not reappear when its successor dies. Ties are broken
/// by [`supersedes`], which ensures that all nodes make the same choice.
fn newest(all: impl Iterator<Item = (NodeId, Arc<Member>)>) -> Members {
    let mut members = Members::new();
    for (node, member) in all {
        if members.get(&node).is_none_or(|known| supersedes(ProcessId::of(&member), ProcessId::of(known))) {
            members.insert(node, member);
        }
    }
    members
}

/// Identifies one process among those that share a node name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ProcessId {
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
}

impl ProcessId {
    fn of(member: &Member) -> Self {
        Self { generation: member.generation, address: member.address }
    }
}

/// Given two processes with the same node name, returns `true` if `one` takes precedence over `other`.
///
/// The higher generation wins. If the generations are equal, the lower address wins.
pub(crate) fn supersedes(one: ProcessId, other: ProcessId) -> bool {
    (one.generation, Reverse(one.address)) > (other.generation, Reverse(other.address))
}

/// Returns `true` if the two views are equal when load is ignored.
///
/// Load changes constantly, and subscribers do not need to be woken for it.
pub(crate) fn eq_ignoring_load(one: &Members, other: &Members) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|((one_node, one), (other_node, other))| {
            one_node == other_node && (one == other || Member { load: other.load, ..Member::clone(one) } == **other)
        })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use outpost_proto::id::{Epoch, Timestamp};
    use outpost_security::TrustSummary;

    use super::*;

    fn address() -> SocketAddr {
        "127.0.0.1:7002".parse().unwrap()
    }

    fn full() -> Member {
        let hosted =
            InstanceReport { epoch: Epoch(3), state: InstanceStage::Serving, error: None, bytes: 0, inside: None };
        Member {
            lifecycle: Lifecycle::Ready,
            shutting_down: true,
            ingress: "127.0.0.1:7000".to_owned(),
            ingress_tls: true,
            admin: "127.0.0.1:7001".to_owned(),
            application: "shop".to_owned(),
            version: "1.2.3".to_owned(),
            store: outpost_placement::StoreLineage { instance: "standby".to_owned(), ..Default::default() },
            cluster: "c1".to_owned(),
            labels: BTreeMap::from([("zone".to_owned(), "a \"quoted\" ä".to_owned())]),
            hosting: BTreeMap::from([(ModuleName::parse("cart").unwrap(), hosted)]),
            load: NodeLoad { calls_in_flight: 5, connections: 6 },
            trust: TrustSummary { expires: Timestamp(5), renew: Timestamp(4), problem: None },
            ..Member::new(9, address())
        }
    }

    fn decoded(pairs: &KeyValues) -> Result<Option<Member>, MalformedValue> {
        decode(9, address(), pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }

    fn with(key: &str, value: &str) -> Result<Option<Member>, MalformedValue> {
        let mut pairs = encode(&full()).unwrap();
        pairs.retain(|(known, _)| known != key);
        pairs.push((key.to_owned(), value.to_owned()));
        decoded(&pairs)
    }

    #[test]
    fn member_round_trips_through_gossip_values() {
        assert_eq!(decoded(&encode(&full()).unwrap()), Ok(Some(full())));
    }

    proptest! {
        #[test]
        fn many_modules_are_split_over_several_values(
            hosting in btree_map("[a-z]{1,12}", (any::<u64>(), proptest::option::of(".{0,80}")), 0..120),
            labels in btree_map(".{0,20}", ".{0,20}", 0..40),
        ) {
            let hosting = hosting.into_iter().map(|(module, (epoch, error))| {
                let error = error.map(|error| truncate_at_word(&error, ERROR_MAX).to_owned());
                (ModuleName::parse(&module).unwrap(), InstanceReport { epoch: Epoch(epoch), state: InstanceStage::Failed, error, bytes: 0, inside: None })
            });
            let member = Member { hosting: hosting.collect(), labels, ..full() };
            match encode(&member) {
                Ok(pairs) => {
                    prop_assert!(pairs.iter().all(|(_, value)| value.len() <= VALUE_MAX));
                    prop_assert_eq!(decoded(&pairs), Ok(Some(member)));
                }
                Err(error) => prop_assert!(matches!(error, SizeError::Total { .. }), "{}", error),
            }
        }

        #[test]
        fn arbitrary_gossip_values_never_panic(key in "[a-z.0-9]{0,12}", value in any::<String>()) {
            for key in [key.as_str(), keys::HOSTING, keys::LOAD, keys::LABELS, keys::STORE, keys::LIFECYCLE] {
                let _ = with(key, &value);
            }
            let _ = name(&value, address());
        }
    }

    #[test]
    fn member_is_incomplete_until_all_values_arrived() {
        let pairs = encode(&full()).unwrap();
        for some in 0..pairs.len() {
            assert_eq!(decoded(&pairs[..some].to_vec()), Ok(None), "after {some} of {}", pairs.len());
        }
    }

    #[test]
    fn gossip_values_of_newer_versions_are_tolerated() {
        assert_eq!(with(keys::LIFECYCLE, "hibernating").unwrap().unwrap().lifecycle, Lifecycle::Joining);
        for word in [Lifecycle::Joining, Lifecycle::Ready, Lifecycle::Draining, Lifecycle::Leaving] {
            assert_eq!(with(keys::LIFECYCLE, lifecycle(word)).unwrap().unwrap().lifecycle, word);
            assert_eq!(json(&word), json(&lifecycle(word)), "serde and gossip should use the same spelling");
        }
        let newer = r#"{"cart":{"epoch":4,"state":"paused","since":7},"pricing":{"epoch":1,"state":"starting"}}"#;
        let states: Vec<_> =
            with(keys::HOSTING, newer).unwrap().unwrap().hosting.into_values().map(|h| h.state).collect();
        assert_eq!(states, [InstanceStage::Starting, InstanceStage::Starting]);
        assert_eq!(with(keys::LOAD, r#"{"cpu":0.5}"#).unwrap().unwrap().load, NodeLoad::default());
        assert_eq!(with("colour", "blue"), Ok(Some(full())));
        assert_eq!(with("hosting.x", "blue"), Ok(Some(full())));
    }

    #[test]
    fn live_node_with_incompatible_protocol_level_is_reported() {
        let problems = |level: u32, alive| {
            let member = Member { alive, ..with(keys::PROTOCOL, &level.to_string()).unwrap().unwrap() };
            let members = Members::from([(NodeId::parse("b").unwrap(), Arc::new(member))]);
            crate::protocol_problems(&members).collect::<String>()
        };
        let own = outpost_proto::protocol::ProtocolLevel::CURRENT.0;
        assert_eq!(problems(own + 1, true), "");
        assert_eq!(problems(own + 2, false), "");
        let expected =
            format!("node `b` uses protocol level {}, which is incompatible with this node's level {own}", own + 2);
        assert!(problems(own + 2, true).starts_with(&expected));
    }

    #[test]
    fn invalid_value_error_includes_key_and_value() {
        for (key, value) in [
            (keys::STORE, "-1"),
            (keys::HOSTING, "{"),
            (keys::HOSTING, r#"{"Bad Name":{"epoch":1,"state":"ready"}}"#),
            ("hosting.1", "[]"),
            (keys::LABELS, r#"{"a":1}"#),
            (keys::LOAD, "null"),
        ] {
            let text = with(key, value).unwrap_err().to_string();
            assert!(text.contains(key) && text.contains(&format!("{value:?}")), "{text}");
        }
        assert!(name("Bad Name", address()).is_err());
        for bad in ["0.0.0.0:7002", "127.0.0.1:0", "224.0.0.1:7002"] {
            assert!(name("node-1", bad.parse().unwrap()).is_err(), "{bad}");
        }
    }

    #[test]
    fn oversized_values_are_rejected_before_gossip() {
        let long = |bytes| "x".repeat(bytes);
        let text = encode(&Member { cluster: long(VALUE_MAX + 1), ..full() }).unwrap_err().to_string();
        assert!(text.contains("`cluster`") && text.contains("4097 bytes"), "{text}");
        let labels = BTreeMap::from([("zone".to_owned(), long(VALUE_MAX))]);
        let text = encode(&Member { labels, ..full() }).unwrap_err().to_string();
        assert!(text.contains("`zone` of `labels`"), "{text}");
        let labels = (0..20).map(|i| (format!("l{i}"), long(2000))).collect();
        assert!(matches!(encode(&Member { labels, ..full() }), Err(SizeError::Total { .. })));
        let mut failed = full();
        for hosted in failed.hosting.values_mut() {
            hosted.error = Some("ä".repeat(10_000));
        }
        let received = decoded(&encode(&failed).unwrap()).unwrap().unwrap();
        assert!(received.hosting.values().all(|hosted| hosted.error.as_ref().unwrap().len() <= ERROR_MAX));
    }

    #[test]
    fn failed_instance_is_gossiped_when_list_overflows() {
        for (state, is_reported) in [(InstanceStage::Starting, false), (InstanceStage::Serving, true)] {
            let hosted = InstanceReport { epoch: Epoch(1), state, error: None, bytes: 0, inside: None };
            let failed = InstanceReport {
                state: InstanceStage::Failed,
                error: Some("no database".to_owned()),
                ..hosted.clone()
            };
            let name = |number| ModuleName::parse(&format!("m{number:04}")).unwrap();
            let mut hosting: BTreeMap<_, _> = (0..2000).map(|number| (name(number), hosted.clone())).collect();
            hosting.insert(name(2000), failed.clone());
            assert_eq!(truncate_hosting(&mut hosting).is_err(), is_reported, "{state:?}");
            let received = decoded(&encode(&Member { hosting, ..full() }).unwrap()).unwrap().unwrap().hosting;
            assert_eq!(received[&name(2000)], failed);
            assert!(received.len() > 500, "{}", received.len());
        }
    }

    #[test]
    fn long_errors_do_not_crowd_out_serving_instances() {
        let serves =
            InstanceReport { epoch: Epoch(1), state: InstanceStage::Serving, error: None, bytes: 0, inside: None };
        let failed =
            InstanceReport { state: InstanceStage::Failed, error: Some("no database; ".repeat(20)), ..serves.clone() };
        let name = |number| ModuleName::parse(&format!("m{number:04}")).unwrap();
        let hosted = |number| if number < 150 { failed.clone() } else { serves.clone() };
        let mut hosting: BTreeMap<_, _> = (0..300).map(|number| (name(number), hosted(number))).collect();
        assert_eq!(truncate_hosting(&mut hosting), Ok(()));
        let received = decoded(&encode(&Member { hosting, ..full() }).unwrap()).unwrap().unwrap().hosting;
        assert_eq!(received.len(), 300);
        assert!(received[&name(0)].error.as_ref().unwrap().starts_with("no database"));
    }

    #[test]
    fn newest_generation_wins_even_if_it_is_dead() {
        let node = |text| NodeId::parse(text).unwrap();
        let member = |generation, port, alive| {
            let address = SocketAddr::new(address().ip(), port);
            Arc::new(Member { alive, ..Member::new(generation, address) })
        };
        let all = [
            (node("a"), member(2, 1, false)),
            (node("a"), member(1, 2, true)),
            (node("b"), member(5, 3, true)),
            (node("b"), member(5, 4, true)),
        ];
        let forwards = newest(all.clone().into_iter());
        let backwards = newest(all.into_iter().rev());
        assert_eq!(forwards, backwards, "the result should not depend on input order");
        assert_eq!(forwards[&node("a")], member(2, 1, false));
        assert_eq!(forwards[&node("b")], member(5, 3, true));
    }

    #[test]
    fn comparison_ignores_load() {
        let members = |load, alive| {
            let member = Member { load: NodeLoad { calls_in_flight: load, connections: 0 }, alive, ..full() };
            Members::from([(NodeId::parse("a").unwrap(), Arc::new(member))])
        };
        assert!(eq_ignoring_load(&members(1, true), &members(2, true)));
        assert!(!eq_ignoring_load(&members(1, true), &members(1, false)));
        assert!(!eq_ignoring_load(&members(1, true), &Members::new()));
    }
}
