//! Submits the driver's proposals to the placement log.
//!
//! Shard changes that accumulate while a batch is in flight are combined into the next batch.
//!
//! **Invariant:** each node has only a few proposals in flight at a time. The log commits entries sequentially, so with
//! a long queue, proposals would time out and be resubmitted.

use futures_util::FutureExt as _;
use outpost_placement::{AssignmentChange, AssignmentVersion, Command};
use outpost_proto::{id::ModuleName, shard::abbreviate};
use tokio::time::sleep;

use super::{JobResult, ModuleDriver, POLL_INTERVAL};

/// Maximum number of in-flight proposals per driver.
pub(super) const IN_FLIGHT: usize = 4;

impl ModuleDriver {
    pub(super) fn propose(
        &mut self,
        module: ModuleName,
        expect: AssignmentVersion,
        change: AssignmentChange,
        reason: String,
    ) {
        let is_shard = module.is_shard();
        let command = Command::Assignment { module, expect, change, reason };
        if is_shard { self.batch.push(command) } else { self.send(command) }
    }

    /// Proposes the queued shard changes, unless the previous batch is still in flight.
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
        let semaphore = self.proposing.clone();
        let ask = async move {
            let permit = semaphore.acquire().await;
            let proposed = log.propose_own(command).await;
            // Release both before the backoff below, so that it does not hold up other proposals.
            drop((permit, counted));
            let module = abbreviate(modules.iter().map(ModuleName::as_str));
            match proposed {
                Ok(Ok(index)) => log.log_state_loss(index),
                // Back off, because the same proposal would be rejected again until we see the new assignment.
                Ok(Err(refused)) => {
                    tracing::debug!(%module, reason = %refused, "placement log rejected stale proposal");
                    wake.notify_one();
                    sleep(POLL_INTERVAL).await;
                }
                // This is expected while the store is unreachable. The core will propose the change again if it is still
                // needed.
                Err(error) => tracing::debug!(%module, %error, "failed to commit placement change; retrying"),
            }
            JobResult::ProposalDone { modules }
        };
        self.jobs.spawn(ask.boxed());
    }
}
