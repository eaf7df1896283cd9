//! Lists the moves in progress for `module list --moving`.

use std::io::{self, IsTerminal as _};

use futures_util::StreamExt as _;
use outpost_proto::admin::v1::{Cluster, ClusterModule, MoveStatus};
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
            DataOutput::Table => out.print_untrusted(&text(&first)).await,
        };
    }
    let watched = async {
        let mut rendered = show(format, &first);
        out.print(&rendered).await?;
        let mut later = std::pin::pin!(views(admin.target().clone(), rest));
        while let Some(cluster) = later.next().await {
            let now = show(format, &cluster);
            if now != rendered {
                out.print(&now).await?;
                rendered = now;
            }
        }
        Ok(())
    };
    tokio::select! {
        watched = watched => watched,
        () = output::closed() => Err(CliError::StdoutClosed),
    }
}

/// Formats a single update for `--watch`.
///
/// JSON is printed as one line per update. On a terminal, each table replaces the previous one.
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
        // A switch to or from an external service is a placement change and has no `MoveStatus`, so we synthesize one.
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
        true => "no moves in progress\n".to_owned(),
        false => table(["MODULE", "ID", "FROM", "TO", "PHASE", "STARTED", "COPIED", "AUTHOR"], rows),
    }
}

/// Formats the start time of a move. Returns a dash for a committed move, since the cluster no longer records its start
/// time.
fn since(movement: &MoveStatus) -> String {
    if movement.started_ms == 0 { "-".to_owned() } else { time(movement.started_ms) }
}

/// Formats a move as a single line, such as `101 from node-1 to node-2, started 2026-01-01T00:00:00Z (by ada@desk):
/// copying 12.3 MiB`.
pub(crate) fn line(movement: &MoveStatus, module: &ClusterModule) -> String {
    let since = if movement.started_ms == 0 { String::new() } else { format!(", started {}", since(movement)) };
    let author = if movement.author.is_empty() { String::new() } else { format!(" (by {})", movement.author) };
    format!("{} from {} to {}{since}{author}: {}", movement.id, movement.from, movement.to, phase(movement, module))
}

/// Describes what a move is blocked on, such as `waiting for 2 calls to finish on node-1; callers blocked since
/// 2026-01-01T00:00:00Z`.
pub(crate) fn waits_for(movement: &MoveStatus) -> Option<String> {
    let since = match movement.closed_ms {
        0 => String::new(),
        closed_ms => format!("; callers blocked since {}", time(closed_ms)),
    };
    (!movement.waits_for.is_empty()).then(|| format!("waiting for {}{since}", movement.waits_for))
}

#[cfg(test)]
mod tests {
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
            waits_for: "2 calls to finish on node-1".to_owned(),
            closed_ms: 1_700_000_000_000,
            ..movement.clone()
        };
        let expected = "waiting for 2 calls to finish on node-1; callers blocked since 2023-11-14T22:13:20Z";
        assert_eq!(waits_for(&stuck).as_deref(), Some(expected));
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
        let rendered = text(&cluster);
        let lines: Vec<&str> = rendered.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                " cart    101  node-1  node-2  copying     2023-11-14T22:13:20Z  1.5 KiB  ada@desk",
                " orders  90   node-3  node-1  activating  -                     -        -",
            ]
        );
        assert_eq!(text(&Cluster::default()), "no moves in progress\n");
        assert_eq!(json(&cluster)[0]["module"], "cart");
        assert_eq!(json(&Cluster::default()).to_string(), "[]");
        assert_eq!(
            line(&movement, &cluster.modules[0]),
            "101 from node-1 to node-2, started 2023-11-14T22:13:20Z (by ada@desk): copying 1.5 KiB"
        );
        let durable = ClusterModule { state_class: "durable".to_owned(), epoch: 3, ..ClusterModule::default() };
        assert_eq!(line(&decided, &durable), "90 from node-3 to node-1: activating on node-1 (epoch 3)");
    }
}
