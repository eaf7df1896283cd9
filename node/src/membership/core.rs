//! Encodes members as gossip, decodes them, and chooses between processes of one name.
//!
//! **Invariant:** nothing that another node sends makes this file panic. It becomes a member or an error.

use std::{cmp::Reverse, collections::BTreeMap, net::SocketAddr, sync::Arc};

use outpost_proto::{
    id::{ModuleName, NodeId},
    keys::gossip as keys,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{InstanceReport, Lifecycle, Load, Member, Members, Stage, Trouble};

/// The most bytes of one value. chitchat sends values in their order, so a value that does not fit into a datagram would
/// hold up all later ones for ever.
pub(crate) const VALUE_MAX: usize = 4 << 10;
/// The most bytes of all keys and values of a node: half a datagram.
pub(crate) const TOTAL_MAX: usize = 32 << 10;
/// The most bytes of the list of a node's instances.
const HOSTING_MAX: usize = 24 << 10;
/// The bytes that are kept free for lifecycle and load. So neither is ever refused because of other values.
const RESERVED: usize = 256;
/// The most bytes of an instance's error that other nodes see. The node's own log has the rest.
const ERROR_MAX: usize = 200;
/// The most bytes of all errors together. Many failures must leave room for the instances that serve.
const ERRORS_MAX: usize = 4 << 10;

/// A description of this node that is larger than gossip can carry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SizeError {
    #[error("this node can't gossip {what}: it has {bytes} bytes, and the limit is {VALUE_MAX}; shorten it")]
    Value { what: String, bytes: usize },
    #[error(
        "this node gossips {bytes} bytes about itself, and the limit is {TOTAL_MAX}; the largest value is {what}: \
         shorten it"
    )]
    Total { what: String, bytes: usize },
    #[error(
        "the list of this node's instances has more than {HOSTING_MAX} bytes, so other nodes do not hear of {omitted} of \
         them; replicate fewer modules on this node"
    )]
    Hosting { omitted: usize },
}

/// A value from another node that makes no sense.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` is {value:?}: {problem}")]
pub(crate) struct MalformedValue {
    key: String,
    value: String,
    problem: String,
}

impl MalformedValue {
    pub(crate) fn new(key: &str, value: &str, problem: impl ToString) -> Self {
        Self { key: cut(key, 64).to_owned(), value: cut(value, 120).to_owned(), problem: problem.to_string() }
    }
}

/// Keys and values, in the order in which other nodes receive them.
type Words = Vec<(String, String)>;

/// Encodes a member. The lifecycle is last, so its arrival means that all other values have arrived: see [`decode`].
pub(crate) fn encode(member: &Member) -> Result<Words, SizeError> {
    let mut words: Words = [
        (keys::APPLICATION, member.application.clone()),
        (keys::VERSION, member.version.clone()),
        (keys::RAFT_ID, member.raft_id.to_string()),
        (keys::PERSISTENT, member.persistent.to_string()),
        (keys::ENDS, member.ends.to_string()),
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
    let hosting = member.hosting.iter().map(|(module, hosted)| (module, shortened(hosted)));
    words.push((keys::TRUST.to_owned(), json(&member.trust)));
    words.extend(object(keys::LABELS, member.labels.iter())?);
    words.extend(object(keys::HOSTING, hosting)?);
    words.extend(object(keys::EXTERNALS, member.externals.iter())?);
    words.extend(object(keys::POOLS, member.pools.iter())?);
    for (key, value) in &words {
        if value.len() > VALUE_MAX {
            return Err(SizeError::Value { what: format!("`{key}`"), bytes: value.len() });
        }
    }
    let bytes = words.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() + RESERVED;
    if bytes > TOTAL_MAX {
        let largest =
            words.iter().max_by_key(|(key, value)| key.len() + value.len()).map(|(key, _)| format!("`{key}`"));
        return Err(SizeError::Total { what: largest.unwrap_or_default(), bytes });
    }
    words.extend(troubles(member, (TOTAL_MAX - bytes) / 2)?);
    words.extend(shard_loads(member, (TOTAL_MAX - bytes) / 3)?);
    words.push((keys::LOAD.to_owned(), json(&member.load)));
    words.push((keys::LIFECYCLE.to_owned(), lifecycle(member.lifecycle).to_owned()));
    Ok(words)
}

fn shortened(hosted: &InstanceReport) -> InstanceReport {
    InstanceReport { error: hosted.error.as_deref().map(|error| cut(error, ERROR_MAX).to_owned()), ..hosted.clone() }
}

/// Keeps as many instances as gossip can carry. Failures come first, since the leader must hear of them.
///
/// # Errors
/// [`SizeError::Hosting`] if an instance that has failed or serves was left out. All other states pass.
pub(crate) fn fit(hosting: &mut BTreeMap<ModuleName, InstanceReport>) -> Result<(), SizeError> {
    let mut all: Vec<_> = std::mem::take(hosting).into_iter().collect();
    all.sort_by_key(|(_, hosted)| (hosted.error.is_none(), hosted.state != Stage::Serving));
    let share = ERRORS_MAX / all.iter().filter(|(_, hosted)| hosted.error.is_some()).count().max(1);
    let mut bytes = 0;
    let mut omitted = 0;
    for (module, mut hosted) in all {
        if share < ERROR_MAX
            && let Some(error) = &mut hosted.error
        {
            error.truncate(cut(error, share).len());
        }
        bytes += json(&(&module, shortened(&hosted))).len();
        if bytes <= HOSTING_MAX {
            hosting.insert(module, hosted);
        } else {
            omitted += usize::from(hosted.error.is_some() || hosted.state == Stage::Serving);
        }
    }
    if omitted == 0 { Ok(()) } else { Err(SizeError::Hosting { omitted }) }
}

/// Encodes as much of a member's troubles as fits into `room` bytes. Troubles never keep other values from being sent.
fn troubles(member: &Member, room: usize) -> Result<Words, SizeError> {
    let share = (room / member.troubles.len().max(1)).min(VALUE_MAX / 2);
    let fitting = member.troubles.iter().filter_map(|(module, trouble)| {
        let mut trouble: Trouble = trouble.clone();
        while module.as_str().len() + json(&trouble).len() > share {
            trouble.symptoms.pop()?;
        }
        Some((module, trouble))
    });
    object(keys::TROUBLES, fitting)
}

/// Encodes the loads of as many shards as fit into `room` bytes, the busiest first.
fn shard_loads(member: &Member, mut room: usize) -> Result<Words, SizeError> {
    let mut loads: Vec<_> = member.shard_loads.iter().collect();
    if loads.is_empty() {
        return Ok(Words::new());
    }
    loads.sort_by_key(|(_, load)| Reverse(*load));
    let fitting = loads.into_iter().map_while(|entry| {
        room = room.checked_sub(json(&entry).len())?;
        Some(entry)
    });
    object(keys::SHARD_LOADS, fitting)
}

/// Returns the word for a lifecycle.
pub(crate) fn lifecycle(lifecycle: Lifecycle) -> &'static str {
    match lifecycle {
        Lifecycle::Joining => "joining",
        Lifecycle::Ready => "ready",
        Lifecycle::Draining => "draining",
        Lifecycle::Leaving => "leaving",
    }
}

fn read_lifecycle(word: &str) -> Lifecycle {
    let all = [Lifecycle::Ready, Lifecycle::Draining, Lifecycle::Leaving];
    all.into_iter().find(|known| lifecycle(*known) == word).unwrap_or_default()
}

fn json(value: &impl Serialize) -> String {
    // Keys are texts and values are plain, so JSON can hold them all.
    serde_json::to_string(value).unwrap_or_default()
}

/// Writes `entries` as JSON objects, none larger than a value may be. The first object is under `key`, the next under
/// `key.1`.
fn object<K: Serialize + ToString, V: Serialize>(
    key: &str,
    entries: impl Iterator<Item = (K, V)>,
) -> Result<Words, SizeError> {
    let mut words = Words::new();
    let mut text = String::new();
    for (entry, value) in entries {
        let what = entry.to_string();
        let pair = format!("{}:{}", json(&what), json(&value));
        if pair.len() + 2 > VALUE_MAX {
            return Err(SizeError::Value { what: format!("`{what}` of `{key}`"), bytes: pair.len() + 2 });
        }
        if text.len() + pair.len() + 2 > VALUE_MAX {
            words.push((part_key(key, words.len()), format!("{text}}}")));
            text.clear();
        }
        text.push(if text.is_empty() { '{' } else { ',' });
        text.push_str(&pair);
    }
    let last = if text.is_empty() { "{}".to_owned() } else { format!("{text}}}") };
    words.push((part_key(key, words.len()), last));
    Ok(words)
}

/// Returns the key of one part of an object.
fn part_key(key: &str, part: usize) -> String {
    if part == 0 { key.to_owned() } else { format!("{key}.{part}") }
}

/// The value of an object without entries.
pub(crate) const EMPTY: &str = "{}";

/// Returns whether `key` is `of`, or one of the keys under which a large object continues.
fn part(key: &str, of: &str) -> bool {
    let Some(rest) = key.strip_prefix(of) else { return false };
    rest.is_empty() || rest.strip_prefix('.').is_some_and(|part| part.parse::<u16>().is_ok())
}

/// Decodes a member. Returns `None` while some of the values have not arrived.
///
/// Keys that only newer versions know are ignored.
pub(crate) fn decode<'a>(
    generation: u64,
    address: SocketAddr,
    words: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<Option<Member>, MalformedValue> {
    let mut member = Member::new(generation, address);
    let mut complete = false;
    for (key, value) in words {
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
            keys::RAFT_ID => {
                member.raft_id = value.parse().map_err(|error| MalformedValue::new(key, value, error))?;
            }
            keys::PERSISTENT => member.persistent = value == "true",
            keys::ENDS => member.ends = value == "true",
            keys::PROTOCOL => member.protocol = read_json(key, value)?,
            keys::CLUSTER => value.clone_into(&mut member.cluster),
            keys::CLOCK => value.clone_into(&mut member.clock_problem),
            keys::LEASE => member.lease = read_json(key, value)?,
            keys::UNREADY => member.unready = read_json(key, value)?,
            keys::TRUST => member.trust = read_json(key, value)?,
            keys::LOAD => member.load = read_json::<Load>(key, value)?,
            key if part(key, keys::LABELS) => member.labels.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::EXTERNALS) => member.externals.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::POOLS) => member.pools.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::SHARD_LOADS) => member.shard_loads.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::TROUBLES) => member.troubles.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            key if part(key, keys::HOSTING) => member.hosting.extend(read_json::<BTreeMap<_, _>>(key, value)?),
            _ => {}
        }
    }
    if !complete {
        return Ok(None);
    }
    // Nodes are identified by this number on the wire, and none has the number 0.
    if member.raft_id == 0 {
        return Err(MalformedValue::new(keys::RAFT_ID, "0", "no node has this number"));
    }
    Ok(Some(member))
}

/// Checks the name and the address by which chitchat knows a node.
pub(crate) fn name(node: &str, address: SocketAddr) -> Result<NodeId, MalformedValue> {
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return Err(MalformedValue::new("address", &address.to_string(), "nothing can be sent there"));
    }
    NodeId::parse(node).map_err(|error| MalformedValue::new("node", node, error))
}

fn read_json<T: DeserializeOwned>(key: &str, value: &str) -> Result<T, MalformedValue> {
    serde_json::from_str(value).map_err(|error| MalformedValue::new(key, value, error))
}

/// Returns the start of a text, of at most `max` bytes. Half an id would look like another id, so a word is not cut in two,
/// unless it is the first one.
fn cut(text: &str, max: usize) -> &str {
    let (start, rest) = text.split_at(text.floor_char_boundary(max));
    if rest.is_empty() || rest.starts_with(' ') {
        return start;
    }
    start.rsplit_once(' ').map_or(start, |(words, _)| words)
}

/// Separates the members of a cluster from nodes of other clusters that take part in its gossip: an address may have
/// changed hands. Before a node knows its cluster, every node counts as a member.
pub(crate) fn members(
    all: impl Iterator<Item = (NodeId, Arc<Member>)>,
    cluster: &str,
) -> (Members, Vec<(NodeId, Arc<Member>)>) {
    let (strangers, mut all): (Vec<_>, Vec<_>) =
        all.partition(|(_, member)| !cluster.is_empty() && !member.cluster.is_empty() && member.cluster != cluster);
    // A node that has yet to join may belong to another cluster, so it must not hide a live member of the same name.
    let there: Vec<NodeId> = all
        .iter()
        .filter(|(_, member)| member.alive && !cluster.is_empty() && member.cluster == cluster)
        .map(|(node, _)| node.clone())
        .collect();
    all.retain(|(node, member)| member.cluster == cluster || !there.contains(node));
    (newest(all.into_iter()), strangers)
}

/// Returns one member for each name: the newest generation, alive or not. An old process must not come back into view
/// because the new one is gone. If two processes have one generation, all nodes must choose the same one.
fn newest(all: impl Iterator<Item = (NodeId, Arc<Member>)>) -> Members {
    let mut members = Members::new();
    for (node, member) in all {
        if members.get(&node).is_none_or(|known| supersedes(Process::of(&member), Process::of(known))) {
            members.insert(node, member);
        }
    }
    members
}

/// One of the processes that have a node's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
}

impl Process {
    fn of(member: &Member) -> Self {
        Self { generation: member.generation, address: member.address }
    }
}

/// Returns whether a process is newer than another one of the same name. If both have one generation, the lower address
/// wins.
pub(crate) fn supersedes(one: Process, other: Process) -> bool {
    (one.generation, Reverse(one.address)) > (other.generation, Reverse(other.address))
}

/// Returns whether two views differ in nothing but load. Load changes all the time, and nobody waits for it.
pub(crate) fn same_but_for_load(one: &Members, other: &Members) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|((one_node, one), (other_node, other))| {
            one_node == other_node && (one == other || Member { load: other.load, ..Member::clone(one) } == **other)
        })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use super::*;
    use crate::security::TrustSummary;
    use outpost_proto::id::{Epoch, Timestamp};

    fn address() -> SocketAddr {
        "127.0.0.1:7002".parse().unwrap()
    }

    fn full() -> Member {
        let hosted = InstanceReport { epoch: Epoch(3), state: Stage::Serving, error: None, bytes: 0, inside: None };
        Member {
            lifecycle: Lifecycle::Ready,
            ends: true,
            ingress: "127.0.0.1:7000".to_owned(),
            ingress_tls: true,
            admin: "127.0.0.1:7001".to_owned(),
            application: "shop".to_owned(),
            version: "1.2.3".to_owned(),
            raft_id: u64::MAX >> 1,
            persistent: true,
            cluster: "c1".to_owned(),
            labels: BTreeMap::from([("zone".to_owned(), "a \"quoted\" ä".to_owned())]),
            hosting: BTreeMap::from([(ModuleName::parse("cart").unwrap(), hosted)]),
            load: Load { calls_in_flight: 5, connections: 6 },
            trust: TrustSummary {
                expires: Timestamp(5),
                renew: Timestamp(4),
                problem: None,
                keys: vec!["00ff00ff".to_owned()],
            },
            ..Member::new(9, address())
        }
    }

    fn decoded(words: &Words) -> Result<Option<Member>, MalformedValue> {
        decode(9, address(), words.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }

    fn with(key: &str, value: &str) -> Result<Option<Member>, MalformedValue> {
        let mut words = encode(&full()).unwrap();
        words.retain(|(known, _)| known != key);
        words.push((key.to_owned(), value.to_owned()));
        decoded(&words)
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
                let error = error.map(|error| cut(&error, ERROR_MAX).to_owned());
                (ModuleName::parse(&module).unwrap(), InstanceReport { epoch: Epoch(epoch), state: Stage::Failed, error, bytes: 0, inside: None })
            });
            let member = Member { hosting: hosting.collect(), labels, ..full() };
            match encode(&member) {
                Ok(words) => {
                    prop_assert!(words.iter().all(|(_, value)| value.len() <= VALUE_MAX));
                    prop_assert_eq!(decoded(&words), Ok(Some(member)));
                }
                Err(error) => prop_assert!(matches!(error, SizeError::Total { .. }), "{}", error),
            }
        }

        #[test]
        fn arbitrary_gossip_values_never_panic(key in "[a-z.0-9]{0,12}", value in any::<String>()) {
            for key in [key.as_str(), keys::HOSTING, keys::LOAD, keys::LABELS, keys::RAFT_ID, keys::LIFECYCLE] {
                let _ = with(key, &value);
            }
            let _ = name(&value, address());
        }
    }

    #[test]
    fn member_is_incomplete_until_all_values_arrived() {
        let words = encode(&full()).unwrap();
        for some in 0..words.len() {
            assert_eq!(decoded(&words[..some].to_vec()), Ok(None), "after {some} of {}", words.len());
        }
    }

    #[test]
    fn gossip_values_of_newer_versions_are_tolerated() {
        assert_eq!(with(keys::LIFECYCLE, "hibernating").unwrap().unwrap().lifecycle, Lifecycle::Joining);
        for word in [Lifecycle::Joining, Lifecycle::Ready, Lifecycle::Draining, Lifecycle::Leaving] {
            assert_eq!(with(keys::LIFECYCLE, lifecycle(word)).unwrap().unwrap().lifecycle, word);
            assert_eq!(json(&word), json(&lifecycle(word)), "one spelling");
        }
        let newer = r#"{"cart":{"epoch":4,"state":"paused","since":7},"pricing":{"epoch":1,"state":"starting"}}"#;
        let states: Vec<_> =
            with(keys::HOSTING, newer).unwrap().unwrap().hosting.into_values().map(|h| h.state).collect();
        assert_eq!(states, [Stage::Starting, Stage::Starting]);
        assert_eq!(with(keys::LOAD, r#"{"cpu":0.5}"#).unwrap().unwrap().load, Load::default());
        assert_eq!(with("colour", "blue"), Ok(Some(full())));
        assert_eq!(with("hosting.x", "blue"), Ok(Some(full())));
    }

    #[test]
    fn live_node_whose_protocol_level_is_too_far_is_named() {
        let problems = |level: u32, alive| {
            let member = Member { alive, ..with(keys::PROTOCOL, &level.to_string()).unwrap().unwrap() };
            let members = Members::from([(NodeId::parse("b").unwrap(), Arc::new(member))]);
            crate::membership::protocol_problems(&members).collect::<String>()
        };
        let own = outpost_proto::protocol::ProtocolLevel::CURRENT.0;
        assert_eq!(problems(own + 1, true), "");
        assert_eq!(problems(own + 2, false), "");
        let expected = format!("b has protocol level {}, and this node has level {own}", own + 2);
        assert!(problems(own + 2, true).starts_with(&expected));
    }

    #[test]
    fn invalid_value_error_names_key_and_value() {
        for (key, value) in [
            (keys::RAFT_ID, "-1"),
            (keys::RAFT_ID, "0"),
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
    fn oversized_values_are_refused_before_gossip() {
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
        let said = decoded(&encode(&failed).unwrap()).unwrap().unwrap();
        assert!(said.hosting.values().all(|hosted| hosted.error.as_ref().unwrap().len() <= ERROR_MAX));
    }

    #[test]
    fn failure_is_gossiped_among_more_instances_than_fit() {
        for (state, is_reported) in [(Stage::Starting, false), (Stage::Serving, true)] {
            let hosted = InstanceReport { epoch: Epoch(1), state, error: None, bytes: 0, inside: None };
            let failed =
                InstanceReport { state: Stage::Failed, error: Some("no database".to_owned()), ..hosted.clone() };
            let name = |number| ModuleName::parse(&format!("m{number:04}")).unwrap();
            let mut hosting: BTreeMap<_, _> = (0..2000).map(|number| (name(number), hosted.clone())).collect();
            hosting.insert(name(2000), failed.clone());
            assert_eq!(fit(&mut hosting).is_err(), is_reported, "{state:?}");
            let heard = decoded(&encode(&Member { hosting, ..full() }).unwrap()).unwrap().unwrap().hosting;
            assert_eq!(heard[&name(2000)], failed);
            assert!(heard.len() > 500, "{}", heard.len());
        }
    }

    #[test]
    fn long_errors_leave_room_for_instances_that_serve() {
        let serves = InstanceReport { epoch: Epoch(1), state: Stage::Serving, error: None, bytes: 0, inside: None };
        let failed = InstanceReport { state: Stage::Failed, error: Some("no database; ".repeat(20)), ..serves.clone() };
        let name = |number| ModuleName::parse(&format!("m{number:04}")).unwrap();
        let hosted = |number| if number < 150 { failed.clone() } else { serves.clone() };
        let mut hosting: BTreeMap<_, _> = (0..300).map(|number| (name(number), hosted(number))).collect();
        assert_eq!(fit(&mut hosting), Ok(()));
        let heard = decoded(&encode(&Member { hosting, ..full() }).unwrap()).unwrap().unwrap().hosting;
        assert_eq!(heard.len(), 300);
        assert!(heard[&name(0)].error.as_ref().unwrap().starts_with("no database"));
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
        assert_eq!(forwards, backwards, "all nodes see the same");
        assert_eq!(forwards[&node("a")], member(2, 1, false));
        assert_eq!(forwards[&node("b")], member(5, 3, true));
    }

    #[test]
    fn load_change_alone_counts_as_no_change() {
        let members = |load, alive| {
            let member = Member { load: Load { calls_in_flight: load, connections: 0 }, alive, ..full() };
            Members::from([(NodeId::parse("a").unwrap(), Arc::new(member))])
        };
        assert!(same_but_for_load(&members(1, true), &members(2, true)));
        assert!(!same_but_for_load(&members(1, true), &members(1, false)));
        assert!(!same_but_for_load(&members(1, true), &Members::new()));
    }
}
