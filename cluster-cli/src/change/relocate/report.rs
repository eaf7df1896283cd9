//! Reports a move: as one line of text, or as a JSON object with the same facts.

use std::time::Duration;

use outpost_proto::admin::v1::{Changed, ClusterModule, MoveStatus};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    args::common::DataOutput,
    error::CliError,
    output::Output,
    status::printable,
    text::{bytes, elapsed},
    wait::{host_names, movement::FinishedMove},
};

/// The move that a report is about.
#[derive(Debug)]
pub(super) struct Course {
    pub(super) module: String,
    /// The node that the module leaves. Empty if it is unknown.
    from: String,
    pub(super) to: String,
    /// The time of the request, if this command made it.
    began: Option<Instant>,
    epoch: u64,
    changed: Changed,
}

/// The end of a move.
#[derive(Debug)]
pub(super) struct MoveEnd {
    pub(super) epoch: u64,
    pub(super) elapsed: Option<Duration>,
    /// The last state of the move while it was under way.
    pub(super) movement: Option<MoveStatus>,
    /// The facts from the move's events.
    pub(super) moved: Option<FinishedMove>,
}

impl Course {
    pub(super) fn new(module: &ClusterModule, from: &str, to: &str, changed: Changed) -> Self {
        let epoch = module.epoch;
        let module = module.name.clone();
        Self { module, from: from.to_owned(), to: to.to_owned(), began: None, epoch, changed }
    }

    /// Sets the time at which this command requested the move.
    pub(super) fn started_at(self, began: Instant) -> Self {
        Self { began: Some(began), ..self }
    }

    pub(super) fn began(&self) -> Option<Instant> {
        self.began
    }

    /// Returns the move's id, which is the index of the log entry that began it.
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

    pub(super) async fn is_there(&self, output: DataOutput, epoch: u64, out: &mut Output) -> Result<(), CliError> {
        match output {
            DataOutput::Json => out.print_json(&self.json("unchanged", epoch, json!({}))).await,
            DataOutput::Table => out.print(&format!("{} is on {} already (epoch {epoch})", self.module, self.to)).await,
        }
    }

    pub(super) async fn is_under_way(&self, output: DataOutput, out: &mut Output) -> Result<(), CliError> {
        let module = &self.module;
        let to = &self.to;
        let id = self.id();
        match output {
            DataOutput::Json => out.print_json(&self.json("in-progress", self.epoch, json!({"id": id}))).await,
            DataOutput::Table => out.print(&format!("{module} is on its way{} to {to} (move {id})", self.from())).await,
        }
    }

    /// Reports that a replicated module has left all other nodes.
    pub(super) async fn is_alone(&self, output: DataOutput, out: &mut Output) -> Result<(), CliError> {
        let Self { module, to, .. } = self;
        let text = format!("{module} runs on {to} alone; `outpost module scale {module} every` gives it all nodes");
        match output {
            DataOutput::Json => out.print_json(&self.json("moved", self.epoch, json!({"epoch": null}))).await,
            DataOutput::Table => out.print(&text).await,
        }
    }

    pub(super) async fn has_moved(&self, output: DataOutput, ended: MoveEnd, out: &mut Output) -> Result<(), CliError> {
        let MoveEnd { epoch, movement, moved, .. } = &ended;
        let waited = moved.as_ref().and_then(FinishedMove::waited);
        // For a move that somebody else began, only the log knows the start time.
        let took = ended.elapsed.or_else(|| moved.as_ref()?.took_ms.map(Duration::from_millis));
        let size = movement.as_ref().map(|movement| movement.bytes).filter(|bytes| *bytes > 0);
        match output {
            DataOutput::Json => {
                let more = json!({
                    "id": self.id(),
                    "elapsed_ms": took.map(|took| took.as_millis()),
                    "bytes": size,
                    "waited": waited,
                    "cancelled": moved.as_ref().and_then(FinishedMove::cut),
                    "event": moved.as_ref().map(|moved| &moved.text),
                });
                out.print_json(&self.json("moved", *epoch, more)).await
            }
            DataOutput::Table => {
                let took = took.map(|took| format!(" in {}", elapsed(took))).unwrap_or_default();
                let state = moved.as_ref().and_then(FinishedMove::state).map(str::to_owned).or(size.map(bytes));
                let state = state.map(|size| format!(", {size} of state")).unwrap_or_default();
                let waited = waited.map(|waited| format!(", callers waited {waited}")).unwrap_or_default();
                let cut = moved.as_ref().and_then(FinishedMove::cut).map(|cut| format!("; {cut}")).unwrap_or_default();
                let module = &self.module;
                let from = self.from();
                let to = &self.to;
                let text = format!("{module} moved{from} to {to}{took}{state}{waited} (epoch {epoch}){cut}");
                out.print_told(&text).await
            }
        }
    }

    /// Reports a failed move. Prints an object if the output is JSON, and always returns an error.
    pub(super) async fn has_failed(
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
            "aborted" => "the move was given up: ",
            "failed-over" => "the module was taken over: ",
            "replicated" => "the module has several hosts now: ",
            _ => "",
        };
        let text = format!("{} was not moved to {}: {how}{reason}", self.module, self.to);
        Err(CliError::Failed(printable(&text)))
    }
}

pub(super) async fn given_up(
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
            let which = movement.map(|it| format!(": its move {} to {} is given up", it.id, it.to));
            out.print(&format!("{} stays on {}{}", module.name, host_names(module), which.unwrap_or_default())).await
        }
    }
}
