//! Proposes the changes of a driver to the log. The changes of shards that come up during one proposal share the next.
//!
//! **Invariant:** only a few proposals of a node are on their way at a time. The log writes one entry after the other. In a
//! long queue, proposals would time out and come again, and leases would wait behind them.

use futures_util::FutureExt as _;
use outpost_placement::{AssignmentChange, Command, Version};
use outpost_proto::{id::ModuleName, shard::abbreviate};
use tokio::time::sleep;

use super::{Driver, JobResult, POLL_INTERVAL};

/// The most proposals of a driver that wait for the log.
pub(super) const IN_FLIGHT: usize = 4;

impl Driver {
    pub(super) fn propose(&mut self, module: ModuleName, expect: Version, change: AssignmentChange, why: String) {
        let is_shard = module.is_shard();
        let command = Command::Assignment { module, expect, change, why };
        if is_shard { self.batch.push(command) } else { self.send(command) }
    }

    /// Proposes the waiting changes of shards, unless an earlier batch has no answer yet.
    pub(super) fn send_batch(&mut self) {
        if self.batches.is_empty() {
            for batch in Command::batched(std::mem::take(&mut self.batch)) {
                self.send(batch);
            }
        }
    }

    fn send(&mut self, command: Command) {
        let log = self.deps.log.clone();
        let wake = self.deps.wake.clone();
        let counted = matches!(command, Command::Batch(_)).then(|| self.batches.token());
        let modules = command.members().iter().filter_map(|command| match command {
            Command::Assignment { module, .. } => Some(module.clone()),
            _ => None,
        });
        let modules: Vec<ModuleName> = modules.collect();
        let turns = self.proposing.clone();
        let ask = async move {
            let turn = turns.acquire().await;
            let proposed = log.propose_own(command).await;
            drop((turn, counted));
            let module = abbreviate(modules.iter().map(ModuleName::as_str));
            match proposed {
                Ok(Ok(index)) => log.tell_loss(index),
                // While the assignment stays as it is, the same proposal would be refused again.
                Ok(Err(refused)) => {
                    tracing::debug!(%module, reason = %refused, "the placement has moved on");
                    wake.notify_one();
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => tracing::warn!(%module, %error, "the placement log did not take a change"),
            }
            JobResult::Asked { modules }
        };
        self.jobs.spawn(ask.boxed());
    }
}
