//! `module list --moving`: shows the moves that are under way.

use std::io::{self, IsTerminal as _};

use futures_util::StreamExt as _;
use outpost_proto::admin::v1::{Cluster, MoveStatus};
use serde_json::{Value, json};

use crate::{
    admin::Admin,
    args::{common::DataOutput, module::ModuleListArgs},
    error::CliError,
    output::{self, Output},
    text::{bytes, dash, table, time},
    wait::{follow::views, host_names, is_switching, movement::phase},
};

pub(super) async fn run(args: &ModuleListArgs, format: DataOutput, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    let (first, rest) = admin.watch().await?;
    if !args.watch {
        return match format {
            DataOutput::Json => out.print_json(&json(&first)).await,
            DataOutput::Table => out.print_told(&text(&first)).await,
        };
    }
    let watched = async {
        let mut shown = show(format, &first);
        out.print(&shown).await?;
        let mut later = std::pin::pin!(views(admin.target().clone(), rest));
        while let Some(cluster) = later.next().await {
            let now = show(format, &cluster);
            if now != shown {
                out.print(&now).await?;
                shown = now;
            }
        }
        Ok(())
    };
    tokio::select! {
        watched = watched => watched,
        () = output::closed() => Err(CliError::StdoutClosed),
    }
}

/// Formats one of many views: JSON on one line, or a table that replaces the previous one on a terminal.
fn show(output: DataOutput, cluster: &Cluster) -> String {
    match output {
        DataOutput::Json => json(cluster).to_string(),
        DataOutput::Table => {
            let text = crate::status::printable(&text(cluster));
            if io::stdout().is_terminal() { format!("\u{1b}[H\u{1b}[J{text}") } else { format!("{text}\n") }
        }
    }
}

fn moves(cluster: &Cluster) -> impl Iterator<Item = (&str, MoveStatus)> {
    cluster.placed().filter_map(|module| {
        let switch = || MoveStatus {
            from: host_names(module),
            to: module.moving_to.clone(),
            phase: "switching".to_owned(),
            ..MoveStatus::default()
        };
        Some((module.name.as_str(), module.active_move.clone().or_else(|| is_switching(module).then(switch))?))
    })
}

fn json(cluster: &Cluster) -> Value {
    let moves = moves(cluster).map(|(module, movement)| {
        let mut value = json!(movement);
        value["module"] = json!(module);
        value
    });
    Value::Array(moves.collect())
}

fn text(cluster: &Cluster) -> String {
    let rows = moves(cluster).map(|(module, ref it)| {
        [
            module.to_owned(),
            it.id.to_string(),
            it.from.clone(),
            it.to.clone(),
            it.phase.clone(),
            since(it),
            if it.bytes == 0 { "-".to_owned() } else { bytes(it.bytes) },
            dash(&it.author),
        ]
    });
    let rows: Vec<[String; 8]> = rows.collect();
    match rows.is_empty() {
        true => "no move is under way\n".to_owned(),
        false => table(["MODULE", "ID", "FROM", "TO", "PHASE", "SINCE", "BYTES", "BY"], rows),
    }
}

/// Returns the start time of a move. The assignment does not keep that time once the move is decided.
fn since(movement: &MoveStatus) -> String {
    if movement.started_ms == 0 { "-".to_owned() } else { time(movement.started_ms) }
}

/// Formats a move: `101 from node-1 to node-2, since 2026-01-01T00:00:00Z (by ada@desk): copying 12.3 MiB`.
pub(crate) fn line(movement: &MoveStatus, epoch: u64) -> String {
    let since = if movement.started_ms == 0 { String::new() } else { format!(", since {}", since(movement)) };
    let by = if movement.author.is_empty() { String::new() } else { format!(" (by {})", movement.author) };
    format!("{} from {} to {}{since}{by}: {}", movement.id, movement.from, movement.to, phase(movement, epoch))
}

/// Formats the reason for a wait: `waits for 2 calls to end on node-1; callers wait since 2026-01-01T00:00:00Z`.
pub(crate) fn waits_for(movement: &MoveStatus) -> Option<String> {
    let since = match movement.closed_ms {
        0 => String::new(),
        closed_ms => format!("; callers wait since {}", time(closed_ms)),
    };
    (!movement.waits_for.is_empty()).then(|| format!("waits for {}{since}", movement.waits_for))
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::ClusterModule;

    use super::*;

    #[test]
    fn move_prints_as_one_line() {
        let movement = MoveStatus {
            id: 101,
            from: "node-1".to_owned(),
            to: "node-2".to_owned(),
            phase: "copying".to_owned(),
            started_ms: 1_700_000_000_000,
            bytes: 1536,
            author: "ada@desk".to_owned(),
            ..MoveStatus::default()
        };
        assert_eq!(waits_for(&movement), None);
        let stuck = MoveStatus {
            waits_for: "2 calls to end on node-1".to_owned(),
            closed_ms: 1_700_000_000_000,
            ..movement.clone()
        };
        let told = "waits for 2 calls to end on node-1; callers wait since 2023-11-14T22:13:20Z";
        assert_eq!(waits_for(&stuck).as_deref(), Some(told));
        let decided = MoveStatus {
            id: 90,
            from: "node-3".to_owned(),
            to: "node-1".to_owned(),
            phase: "activating".to_owned(),
            ..MoveStatus::default()
        };
        let module =
            |name: &str, movement| ClusterModule { name: name.to_owned(), active_move: movement, ..Default::default() };
        let cluster = Cluster {
            modules: vec![
                module("cart", Some(movement.clone())),
                module("catalog", None),
                module("orders", Some(decided.clone())),
            ],
            ..Cluster::default()
        };
        let shown = text(&cluster);
        let lines: Vec<&str> = shown.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                " cart    101  node-1  node-2  copying     2023-11-14T22:13:20Z  1.5 KiB  ada@desk",
                " orders  90   node-3  node-1  activating  -                     -        -",
            ]
        );
        assert_eq!(text(&Cluster::default()), "no move is under way\n");
        assert_eq!(json(&cluster)[0]["module"], "cart");
        assert_eq!(json(&Cluster::default()).to_string(), "[]");
        assert_eq!(
            line(&movement, 2),
            "101 from node-1 to node-2, since 2023-11-14T22:13:20Z (by ada@desk): copying 1.5 KiB"
        );
        assert_eq!(line(&decided, 3), "90 from node-3 to node-1: activating on node-1 (epoch 3)");
    }
}
