//! Builds the JSON data for each dashboard page.
//!
//! These functions perform no I/O. The scripts in `assets/` only render their output.

use std::{collections::BTreeMap, time::Duration};

use outpost_proto::admin::v1::{Cluster, ClusterModule, DescribeResponse, ExplainResponse};
use serde_json::{Value, json};

use crate::{
    text::{is_durable_or_sharded, time},
    traffic::{
        diagnosis::{explain, profiles},
        rates::TrafficRates,
    },
};

/// The state and traffic of the cluster at a point in time.
#[derive(Debug, Default)]
pub(super) struct ClusterSnapshot {
    pub(super) cluster: Cluster,
    pub(super) rates: TrafficRates,
    /// The period covered by `rates`. This is `None` for the first snapshot, whose rates cover each node's entire
    /// uptime.
    pub(super) window: Option<Duration>,
}

impl ClusterSnapshot {
    fn head(&self) -> Value {
        let Cluster { application, seen_by, .. } = &self.cluster;
        json!({"application": application, "seen_by": seen_by, "window": self.window.map(|it| it.as_secs_f64())})
    }
}

fn hosts(module: &ClusterModule) -> Value {
    module
        .hosts
        .iter()
        .map(|it| json!({"node": it.node, "state": it.state, "shards": module.shards_on(&it.node).count()}))
        .collect()
}

fn problems(module: &ClusterModule) -> Vec<&String> {
    module.problems.iter().chain(&module.runtime_problems).collect()
}

/// Describes any state that the module lost in the last 24 hours.
///
/// Since the loss is in the past, the dashboard shows it as a note rather than a problem.
fn loss(module: &ClusterModule) -> Option<String> {
    let lost = module.state_loss.as_ref()?;
    Some(format!("{}: {} ({})", module.name, lost.text, time(lost.at_ms)))
}

pub(super) fn cluster(snapshot @ ClusterSnapshot { cluster, rates, .. }: &ClusterSnapshot) -> Value {
    let profiles = profiles(rates);
    let slowest = profiles
        .iter()
        .max_by(|a, b| a.1.attributable_time().total_cmp(&b.1.attributable_time()))
        .filter(|(_, profile)| profile.attributable_time() > 0.0);
    let nodes = cluster.nodes.iter().filter(|it| it.state != "left" && !cluster.crashed.contains(&it.name)).map(|it| {
        json!({"name": it.name, "state": it.state, "is_leader": it.name == cluster.leader, "cordoned": it.cordoned,
            "version": it.version, "modules": it.modules.len(), "cpu": rates.cpu.get(&it.name),
            "sockets": rates.sockets.get(&it.name)})
    });
    let running = running_deliveries(rates);
    let modules = cluster.modules.iter().map(|it| {
        json!({"name": it.name, "kind": it.kind, "state": it.state, "hosts": hosts(it), "problems": problems(it),
            "profile": profiles.get(&*it.name), "running": running.get(&*it.name).unwrap_or(&0)})
    });
    json!({
        "head": snapshot.head(),
        "problems": cluster.problems,
        "notes": cluster.notes.iter().cloned().chain(cluster.modules.iter().filter_map(loss)).collect::<Value>(),
        "slowest": slowest.map(|(name, profile)| json!({"name": name, "explanation": explain(name, profile, rates)})),
        "nodes": nodes.collect::<Value>(),
        "modules": modules.collect::<Value>(),
        "jobs": jobs(rates),
    })
}

/// Returns the number of jobs, events and one-way calls that each module is running.
///
/// Rates only count the calls that have ended, so a module that is busy with long jobs would otherwise look idle.
fn running_deliveries(rates: &TrafficRates) -> BTreeMap<&str, u64> {
    let mut running = BTreeMap::new();
    for (_, sender) in rates.supervised.values().flatten() {
        for backlog in &sender.backlogs {
            for calls in &backlog.methods {
                *running.entry(backlog.target.as_str()).or_default() += calls.running;
            }
        }
    }
    running
}

/// Returns the cron jobs of all modules, with one entry for each node that has scheduled a job.
fn jobs(rates: &TrafficRates) -> Vec<Value> {
    let mut jobs = Vec::new();
    for (node, module) in rates.supervised.values().flatten() {
        for task in module.tasks.iter().filter(|task| task.is_job && task.next_run_ms > 0) {
            jobs.push(json!({"module": module.name, "node": node, "task": task}));
        }
    }
    jobs
}

pub(super) fn graph(snapshot: &ClusterSnapshot, program: &DescribeResponse) -> Value {
    let hosts: Value = snapshot.cluster.modules.iter().map(|it| (&*it.name, hosts(it))).collect();
    json!({"head": snapshot.head(), "graph": snapshot.rates.graph(program), "hosts": hosts})
}

pub(super) fn module(snapshot @ ClusterSnapshot { rates, .. }: &ClusterSnapshot, explained: &ExplainResponse) -> Value {
    let Some(module @ ClusterModule { name, .. }) = &explained.module else { return Value::Null };
    let calls =
        rates.group_by(|it| (it.module == *name || it.from == *name).then_some((&it.module, &it.method, &it.from)));
    let calls = calls.into_iter().map(|((to, method, from), sum)| {
        let traced = rates.flows.iter().find(|it| it.method == *method && it.from == *from && !it.trace_id.is_empty());
        json!({"from": from, "to": to, "method": method, "measured": sum.measured(), "errors": sum.errors(),
            "rejections": sum.rejections(), "trace": traced.map(|it| &it.trace_id)})
    });
    let profile = profiles(rates).remove(&**name);
    json!({
        "head": snapshot.head(),
        "module": {"name": name, "kind": module.kind, "state": module.state, "class": module.state_class, "epoch": module.epoch,
            "shows_epoch": is_durable_or_sharded(module),
            "hosts": hosts(module), "problems": problems(module), "loss": loss(module), "active_move": module.active_move},
        "explanation": profile.as_ref().map(|profile| explain(name, profile, rates)),
        "profile": profile,
        "calls": calls.collect::<Value>(),
        "rules": explained.rules,
        "nodes": explained.nodes,
        "events": explained.events,
        "supervised": rates.supervised.get(name),
        "live_routes": rates.live_routes.get(name),
    })
}

/// Previews a move of the module to `node`.
///
/// The preview is only advisory, as the cluster validates the move again when it is requested.
pub(super) fn plan(explained: &ExplainResponse, node: &str) -> Value {
    let Some(module @ ClusterModule { name, .. }) = &explained.module else { return Value::Null };
    let from: Vec<&String> = module.hosts.iter().map(|host| &host.node).filter(|host| *host != node).collect();
    let refusal = match (&module.pin, explained.nodes.iter().find(|it| it.node == node && !it.eligible)) {
        (Some(pin), _) => {
            Some(format!("{name} is pinned to {} ({}). Run `outpost module unpin {name}` first.", pin.node, pin.reason))
        }
        (_, Some(verdict)) => Some(format!("{node} cannot host {name}: {}", verdict.reason)),
        _ if module.state_class == "fixed" => {
            Some(format!("Moving {name} would lose its state. Use `outpost move {name} --to NODE --discard-state`."))
        }
        _ => None,
    };
    json!({
        "from": from,
        "refusal": refusal,
        "state": match &*module.state_class {
            "none" => "The module is stateless. In-flight calls will complete on the current node.",
            "durable" => "The module's state remains in the store. Calls will be paused briefly.",
            _ => "The module's state will be transferred. Calls will be paused briefly.",
        },
        // Each shard has its own index, so a sharded module cannot be checked against a single one.
        "check_index": module.shards.is_empty().then_some(module.index),
    })
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{Backlog, MethodBacklog, StateLoss, SupervisedModule};

    use super::*;

    #[test]
    fn running_jobs_count_toward_their_receiver() {
        let sender = |node: &str, running| {
            let methods = vec![MethodBacklog { running, ..MethodBacklog::default() }];
            let backlogs = vec![Backlog { target: "agent".to_owned(), methods, ..Backlog::default() }];
            (node.to_owned(), SupervisedModule { backlogs, ..SupervisedModule::default() })
        };
        let mut snapshot = ClusterSnapshot::default();
        snapshot.rates.supervised.insert("chat".to_owned(), vec![sender("a", 3), sender("b", 4)]);
        for name in ["agent", "chat"] {
            snapshot.cluster.modules.push(ClusterModule { name: name.to_owned(), ..ClusterModule::default() });
        }
        let modules = &cluster(&snapshot)["modules"];
        assert_eq!([&modules[0]["running"], &modules[1]["running"]], [7, 0]);
    }

    #[test]
    fn lost_state_is_a_note_and_not_a_problem() {
        let lost = StateLoss { at_ms: 1_700_000_000_000, text: "in-memory state was lost".to_owned() };
        let module = ClusterModule { name: "presence".to_owned(), state_loss: Some(lost), ..ClusterModule::default() };
        let snapshot = ClusterSnapshot {
            cluster: Cluster { modules: vec![module], ..Cluster::default() },
            ..ClusterSnapshot::default()
        };
        let page = cluster(&snapshot);
        assert_eq!(page["modules"][0]["problems"], json!([]));
        assert_eq!(page["notes"], json!(["presence: in-memory state was lost (2023-11-14T22:13:20Z)"]));
    }
}
