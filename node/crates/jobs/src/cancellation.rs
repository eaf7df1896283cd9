//! Lets a transaction cancel the same jobs as its module can cancel directly.
//!
//! The store only cancels a job in a transaction if that names the job's sender, so the sender is looked up first.

use outpost_module::Context;
use outpost_store::{engine::StoreError, jobs::row::CancelledJob};

use crate::runner::JobRunner;

/// Returns the cancellation of a job that the module has enqueued itself, perhaps in the same transaction.
pub fn of(context: &Context, id: &str) -> CancelledJob {
    CancelledJob { id: id.to_owned(), sender: context.module().module().to_owned() }
}

/// Extends a cancellation to the job of another module, if this one may call its method.
pub async fn find_sender(context: &Context, cancelled: &mut CancelledJob) -> Result<(), StoreError> {
    if let Some(row) = JobRunner::of(context).store.job(&cancelled.id).await?
        && context.channel().check(&row.job.queue).is_ok()
    {
        cancelled.sender = row.job.sender;
    }
    Ok(())
}
