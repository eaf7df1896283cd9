//! Prints the result of a move, either as a line of text or as a JSON object.

use std::time::Duration;

use outpost_proto::admin::v1::{Changed, ClusterModule, MoveStatus};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    args::common::DataOutput,
    error::CliError,
    output::Output,
    status::printable,
    text::{bytes, elapsed, epoch_suffix},
    wait::{host_names, movement::FinishedMove},
};

/// Prints the status or outcome of a single move.
#[derive(Debug)]
pub(super) struct MoveReporter {
    pub(super) module: String,
    /// The source node, or an empty string if it is unknown.
    from: String,
    pub(super) to: String,
    /// Time at which the move was requested, or `None` if it was started by another command.
    start_time: Option<Instant>,
    epoch: u64,
    changed: Changed,
}

/// Details of a successfully completed move.
#[derive(Debug)]
pub(super) struct MoveSummary<'a> {
    /// The module after the move.
    pub(super) module: &'a ClusterModule,
    pub(super) elapsed: Option<Duration>,
    /// The last status observed while the move was in progress.
    pub(super) movement: Option<MoveStatus>,
    /// Details from the cluster log, if the move's events were available.
    pub(super) moved: Option<FinishedMove>,
}

impl MoveReporter {
    pub(super) fn new(module: &ClusterModule, from: &str, to: &str, changed: Changed) -> Self {
        let epoch = module.epoch;
        let module = module.name.clone();
        Self { module, from: from.to_owned(), to: to.to_owned(), start_time: None, epoch, changed }
    }

    /// Sets the time at which this command requested the move.
    pub(super) fn started_at(self, start_time: Instant) -> Self {
        Self { start_time: Some(start_time), ..self }
    }

    pub(super) fn start_time(&self) -> Option<Instant> {
        self.start_time
    }

    /// Returns the move ID, which is the index of the placement log entry that started the move.
    pub(super) fn id(&self) -> u64 {
        self.changed.index
    }

    fn json(&self, outcome: &str, epoch: u64, more: Value) -> Value {
        let mut value = json!(self.changed);
        value["module"] = json!(self.module);
        value["from"] = if self.from.is_empty() { Value::Null } else { json!(self.from) };
        value["to"] = json!(self.to);
        value["outcome"] = json!(outcome);
        value["epoch"] = json!(epoch);
        if let (Some(value), Value::Object(more)) = (value.as_object_mut(), more) {
            value.extend(more);
        }
        value
    }

    fn from(&self) -> String {
        if self.from.is_empty() { String::new() } else { format!(" from {}", self.from) }
    }

    /// Reports that the module is already on the target node.
    pub(super) async fn print_unchanged(
        &self,
        output: DataOutput,
        module: &ClusterModule,
        out: &mut Output,
    ) -> Result<(), CliError> {
        match output {
            DataOutput::Json => out.print_json(&self.json("unchanged", module.epoch, json!({}))).await,
            DataOutput::Table => {
                out.print(&format!("{} is already on {}{}", self.module, self.to, epoch_suffix(module))).await
            }
        }
    }

    pub(super) async fn print_in_progress(&self, output: DataOutput, out: &mut Output) -> Result<(), CliError> {
        let module = &self.module;
        let to = &self.to;
        let id = self.id();
        match output {
            DataOutput::Json => out.print_json(&self.json("in-progress", self.epoch, json!({"id": id}))).await,
            DataOutput::Table => out.print(&format!("{module} is moving{} to {to} (move {id})", self.from())).await,
        }
    }

    /// Reports that the target is now the only host of a replicated module.
    pub(super) async fn print_single_replica(&self, output: DataOutput, out: &mut Output) -> Result<(), CliError> {
        let Self { module, to, .. } = self;
        let text =
            format!("{module} now runs only on {to}; use `outpost module scale {module} every` to run it on all nodes");
        match output {
            DataOutput::Json => out.print_json(&self.json("moved", self.epoch, json!({"epoch": null}))).await,
            DataOutput::Table => out.print(&text).await,
        }
    }

    pub(super) async fn print_moved(
        &self,
        output: DataOutput,
        ended: MoveSummary<'_>,
        out: &mut Output,
    ) -> Result<(), CliError> {
        let MoveSummary { movement, moved, .. } = &ended;
        let waited = moved.as_ref().and_then(FinishedMove::waited);
        // If another command started the move, we have to take its duration from the cluster log.
        let took = ended.elapsed.or_else(|| moved.as_ref()?.took_ms.map(Duration::from_millis));
        let size = movement.as_ref().map(|movement| movement.bytes).filter(|bytes| *bytes > 0);
        match output {
            DataOutput::Json => {
                let more = json!({
                    "id": self.id(),
                    "elapsed_ms": took.map(|took| took.as_millis()),
                    "bytes": size,
                    "waited": waited,
                    "cancelled": moved.as_ref().and_then(FinishedMove::cancelled_calls),
                    "event": moved.as_ref().map(|moved| &moved.text),
                });
                out.print_json(&self.json("moved", ended.module.epoch, more)).await
            }
            DataOutput::Table => {
                let took = took.map(|took| format!(" in {}", elapsed(took))).unwrap_or_default();
                let state = moved.as_ref().and_then(FinishedMove::state).map(str::to_owned).or(size.map(bytes));
                let state = state.map(|size| format!(", {size} of state")).unwrap_or_default();
                let waited = waited.map(|waited| format!(", callers waited {waited}")).unwrap_or_default();
                let cancelled_calls = moved
                    .as_ref()
                    .and_then(FinishedMove::cancelled_calls)
                    .map(|cancelled_calls| format!("; {cancelled_calls}"))
                    .unwrap_or_default();
                let module = &self.module;
                let from = self.from();
                let to = &self.to;
                let epoch = epoch_suffix(ended.module);
                let text = format!("{module} moved{from} to {to}{took}{state}{waited}{epoch}{cancelled_calls}");
                out.print_untrusted(&text).await
            }
        }
    }

    /// Reports that the move failed.
    ///
    /// This always returns an error. With JSON output, the result is printed to stdout first.
    pub(super) async fn print_failed(
        &self,
        output: DataOutput,
        outcome: &str,
        reason: &str,
        out: &mut Output,
    ) -> Result<(), CliError> {
        if output == DataOutput::Json {
            let more = json!({"id": self.id(), "reason": reason});
            out.print_json(&self.json(outcome, self.epoch, more)).await?;
        }
        let how = match outcome {
            "aborted" => "the move was aborted: ",
            "failed-over" => "the module failed over: ",
            "replicated" => "the module is now replicated: ",
            _ => "",
        };
        let text = format!("failed to move `{}` to {}: {how}{reason}", self.module, self.to);
        Err(CliError::Failed(printable(&text)))
    }
}

pub(super) async fn print_aborted(
    output: DataOutput,
    module: &ClusterModule,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let movement = module.active_move.as_ref();
    match output {
        DataOutput::Json => {
            let mut value = json!(changed);
            value["module"] = json!(module.name);
            value["outcome"] = json!("aborted");
            value["move"] = json!(movement);
            out.print_json(&value).await
        }
        DataOutput::Table => {
            let which = movement.map(|it| format!("; move {} to {} aborted", it.id, it.to));
            out.print(&format!("{} remains on {}{}", module.name, host_names(module), which.unwrap_or_default())).await
        }
    }
}
