//! Commands that change the cluster. Each sends a request, and then waits until the cluster has reached the requested
//! state.

pub(crate) mod adopt;
pub(crate) mod document;
pub(crate) mod drain;
pub(crate) mod node;
pub(crate) mod relocate;
pub(crate) mod rule;
pub(crate) mod split;
pub(crate) mod voters;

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
        Wait,
        follow::{Outcome, follow},
    },
};

/// The class of a module whose state can't travel, as the admin API names it.
const FIXED: &str = "fixed";

/// A change in progress: the connection to a node, and the cluster before and after the change.
struct Operation {
    admin: Admin,
    before: Cluster,
    // The stream opens before the change, so it misses no phase.
    after: Streaming<Cluster>,
}

impl Operation {
    async fn open(node: &NodeArgs) -> Result<Self, CliError> {
        let admin = Admin::connect(node).await?;
        let (before, after) = admin.watch().await?;
        Ok(Self { admin, before, after })
    }

    /// Reads views until the node has seen this entry of the log.
    async fn catch_up(&mut self, index: u64) -> Result<(), CliError> {
        while self.before.index < index {
            self.before = self.admin.next(&mut self.after).await?;
        }
        Ok(())
    }

    async fn wait(self, wait: &Wait, began: Instant, limit: Duration) -> Result<Outcome, CliError> {
        follow(self.admin.target(), self.before, self.after, wait, began, limit).await
    }

    /// Waits for the change unless the user asked not to, and prints the result.
    async fn finish(
        self,
        changed: Changed,
        wait: &Wait,
        limit: Option<Duration>,
        printed: ResultText<'_>,
        out: &mut Output,
    ) -> Result<(), CliError> {
        let missing = match limit {
            None => None,
            Some(limit) => match self.wait(wait, Instant::now(), limit).await? {
                Outcome::Done { missing, .. } => missing,
                Outcome::Failed(why) => return Err(CliError::Failed(format!("{} failed: {why}", wait.what))),
            },
        };
        let missing = missing.map(|missing| format!("; it came out otherwise than planned: {missing}"));
        printed.print(changed, &missing.unwrap_or_default(), out).await
    }
}

/// The format and texts of a change's result.
struct ResultText<'a> {
    output: DataOutput,
    /// The text after a change. `already` is the text if there was nothing to change.
    done: &'a str,
    already: &'a str,
}

impl ResultText<'_> {
    async fn print(&self, changed: Changed, more: &str, out: &mut Output) -> Result<(), CliError> {
        match (self.output, changed.changed) {
            (DataOutput::Json, _) => out.print_json(&json!(changed)).await,
            (DataOutput::Table, true) => out.print(&format!("{}{more}", self.done)).await,
            (DataOutput::Table, false) => out.print(&format!("{}{more}", self.already)).await,
        }
    }
}

/// Returns the author of a change.
fn by(args: &ChangeArgs) -> String {
    asker(args.author.as_deref())
}

/// Returns the given name, or `USER@HOST`.
pub(crate) fn asker(by: Option<&str>) -> String {
    by.map(str::to_owned).unwrap_or_else(|| {
        let user = ["USER", "LOGNAME"].into_iter().find_map(|name| env::var(name).ok().filter(|it| !it.is_empty()));
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        format!("{}@{host}", user.as_deref().unwrap_or("unknown"))
    })
}
