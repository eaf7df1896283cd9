//! Commands that modify the cluster.
//!
//! Most of these commands send a request to the admin API and then wait for the cluster to reach the requested state.

pub(crate) mod adopt;
pub(crate) mod document;
pub(crate) mod drain;
pub(crate) mod node;
pub(crate) mod relocate;
pub(crate) mod rule;
pub(crate) mod split;

use std::{env, time::Duration};

use outpost_proto::admin::v1::{Changed, Cluster};
use serde_json::json;
use tokio::time::Instant;
use tonic::Streaming;

use crate::{
    admin::Admin,
    args::common::{ChangeArgs, DataOutput, NodeArgs},
    error::CliError,
    output::Output,
    wait::{
        WaitSpec,
        follow::{WaitOutcome, follow},
    },
};

/// State class that the admin API reports for modules whose state cannot be transferred to another node.
const FIXED: &str = "fixed";

/// An admin connection used to make a single change and watch it take effect.
struct ClusterOperation {
    admin: Admin,
    /// A snapshot of the cluster taken before the request was sent. [`ClusterOperation::catch_up`] can advance it to a
    /// later one.
    before: Cluster,
    /// Stream of subsequent views. It is opened before the request is sent so that no phase of the change is missed.
    after: Streaming<Cluster>,
}

impl ClusterOperation {
    async fn open(node: &NodeArgs) -> Result<Self, CliError> {
        let admin = Admin::connect(node).await?;
        let (before, after) = admin.watch().await?;
        Ok(Self { admin, before, after })
    }

    /// Advances `before` to the first view that includes the placement log entry at `index`.
    async fn catch_up(&mut self, index: u64) -> Result<(), CliError> {
        while self.before.index < index {
            self.before = self.admin.next(&mut self.after).await?;
        }
        Ok(())
    }

    async fn wait(self, wait: &WaitSpec, start_time: Instant, limit: Duration) -> Result<WaitOutcome, CliError> {
        follow(self.admin.target(), self.before, self.after, wait, start_time, limit).await
    }

    /// Waits up to `limit` for the change to take effect, then prints the result. Does not wait if `limit` is `None`.
    async fn finish(
        self,
        changed: Changed,
        wait: &WaitSpec,
        limit: Option<Duration>,
        messages: ResultText<'_>,
        out: &mut Output,
    ) -> Result<(), CliError> {
        let missing = match limit {
            None => None,
            Some(limit) => match self.wait(wait, Instant::now(), limit).await? {
                WaitOutcome::Done { missing, .. } => missing,
                WaitOutcome::Failed(reason) => return Err(CliError::Failed(format!("{} failed: {reason}", wait.what))),
            },
        };
        let missing = missing.map(|missing| format!("; the result differs from the plan: {missing}"));
        messages.print(changed, &missing.unwrap_or_default(), out).await
    }
}

/// The output format and messages used to report the result of a change.
struct ResultText<'a> {
    output: DataOutput,
    /// Message printed if the request changed the cluster.
    done: &'a str,
    /// Message printed if the cluster was already in the requested state.
    unchanged: &'a str,
}

impl ResultText<'_> {
    async fn print(&self, changed: Changed, more: &str, out: &mut Output) -> Result<(), CliError> {
        match (self.output, changed.changed) {
            (DataOutput::Json, _) => out.print_json(&json!(changed)).await,
            (DataOutput::Table, true) => out.print(&format!("{}{more}", self.done)).await,
            (DataOutput::Table, false) => out.print(&format!("{}{more}", self.unchanged)).await,
        }
    }
}

/// Returns the author to record for a change.
pub(crate) fn author(args: &ChangeArgs) -> String {
    resolve_author(args.author.as_deref())
}

/// Returns the given author name, defaulting to `USER@HOST`.
pub(crate) fn resolve_author(author: Option<&str>) -> String {
    author.map(str::to_owned).unwrap_or_else(|| {
        let user = ["USER", "LOGNAME"].into_iter().find_map(|name| env::var(name).ok().filter(|it| !it.is_empty()));
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        format!("{}@{host}", user.as_deref().unwrap_or("unknown"))
    })
}
