//! The `cluster voters` command, which lists the voters or sets their number.

use outpost_proto::admin::v1::{Cluster, SetVotersRequest};
use serde_json::json;
use tokio::time::Instant;

use super::{ClusterOperation, resolve_author};
use crate::{
    admin::Admin,
    args::{
        cluster::{VotersArgs, VotersCommand},
        common::DataOutput,
    },
    error::CliError,
    output::Output,
    text::{count, table},
    wait::{WaitGoal, WaitSpec, follow::WaitOutcome, progress_hint},
};

pub(crate) async fn run(args: &VotersArgs, out: &mut Output) -> Result<(), CliError> {
    let cluster = match &args.command {
        None => Admin::connect(&args.node).await?.cluster().await?,
        Some(VotersCommand::Set { count, author, wait }) => {
            let operation = ClusterOperation::open(&args.node).await?;
            let request = SetVotersRequest { count: count.0, author: resolve_author(author.as_deref()) };
            let mut client = operation.admin.client();
            let response = client.set_voters(request);
            let changed = operation.admin.ask("the voter change request", response).await?;
            let Some(limit) = wait.limit() else { return Ok(()) };
            let wait = WaitSpec {
                goal: WaitGoal::Voters { count: count.0 },
                index: changed.index,
                what: "the voter change".to_owned(),
                initial_message: None,
                progress_hint: progress_hint("outpost cluster voters"),
            };
            match operation.wait(&wait, Instant::now(), limit).await? {
                WaitOutcome::Done { cluster, .. } => *cluster,
                WaitOutcome::Failed(reason) => return Err(CliError::Failed(reason)),
            }
        }
    };
    match args.output {
        DataOutput::Json => out.print_json(&json!({"desired": cluster.desired_voters, "voters": cluster.voters})).await,
        DataOutput::Table => out.print(&text(&cluster)).await,
    }
}

fn text(cluster: &Cluster) -> String {
    let rows = cluster.voters.iter().map(|voter| [voter.node.clone(), voter.state.clone(), voter.raft_id.to_string()]);
    let set = match cluster.desired_voters {
        0 => "desired: auto".to_owned(),
        set => format!("desired: {}", count(usize::try_from(set).unwrap_or(usize::MAX), "voter")),
    };
    let note = note(cluster).map(|note| format!("note: {note}\n")).unwrap_or_default();
    format!("{}\n{set}\n{note}", table(["NODE", "STATE", "ID"], rows))
}

/// Returns the reason why the voters cannot tolerate as many failures as the number of nodes would allow.
pub(crate) fn shortage(cluster: &Cluster) -> Option<String> {
    if cluster.is_changing_voters {
        return Some("the voters are changing, so the cluster still depends on the previous ones".to_owned());
    }
    let running = cluster.voters.iter().filter(|voter| voter.state != "unreachable").count();
    let expected = cluster.expected_voters as usize;
    (running < expected).then(|| format!("waiting for nodes to become voters ({running} of {expected})"))
}

/// Returns a warning if the cluster is short of voters, or has too few to tolerate the loss of one.
pub(crate) fn note(cluster: &Cluster) -> Option<String> {
    if !cluster.voters.is_empty()
        && let Some(shortage) = shortage(cluster)
    {
        return Some(shortage);
    }
    let nodes = if cluster.era > 0 { "nodes" } else { "nodes with a data_dir" };
    let end = format!("run at least 3 {nodes} for fault tolerance");
    match cluster.voters.len() {
        0 => Some("no voters found; this node has not joined a cluster".to_owned()),
        1 => Some(format!("with only one voter, the placement log is not replicated; {end}")),
        2 => Some(format!("with only two voters, losing either one blocks all cluster changes; {end}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::Voter;

    use super::*;

    #[test]
    fn voter_list_shows_desired_count_and_single_voter_warning() {
        let voter = |node: &str, state: &str| Voter { node: node.to_owned(), raft_id: 1, state: state.to_owned() };
        let one = Cluster { voters: vec![voter("node-1", "leader")], ..Cluster::default() };
        let rendered = text(&one);
        assert!(rendered.contains(" node-1  leader  1\n"), "{rendered}");
        assert!(rendered.contains("desired: auto\nnote: with only one voter, "), "{rendered}");
        let three = Cluster { voters: vec![voter("a", "leader"); 3], desired_voters: 3, ..Cluster::default() };
        assert!(text(&three).ends_with("\ndesired: 3 voters\n"));
    }
}
