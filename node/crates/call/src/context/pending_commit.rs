//! A handle for waiting on a commit that is queued or in flight.

use outpost_proto::id::ModuleName;
use tokio::sync::watch;

use super::error::CallError;

/// A commit of changes to one entity. Clones refer to the same commit.
#[derive(Debug, Clone)]
pub struct PendingCommit {
    module: ModuleName,
    is_confirmed: watch::Receiver<bool>,
}

/// Confirms a [`PendingCommit`]. Dropping this value instead fails the commit.
#[derive(Debug)]
pub struct CommitConfirmer(watch::Sender<bool>);

impl PendingCommit {
    pub fn new(module: ModuleName) -> (Self, CommitConfirmer) {
        let (sender, is_confirmed) = watch::channel(false);
        (Self { module, is_confirmed }, CommitConfirmer(sender))
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        *self.is_confirmed.borrow()
    }

    pub fn has_failed(&self) -> bool {
        // `has_changed` returns an error once the confirmer is gone.
        self.is_confirmed.has_changed().is_err() && !self.is_confirmed()
    }

    /// Waits until the commit has been confirmed or has failed. This method is cancel safe.
    pub async fn wait(mut self) -> Result<(), CallError> {
        match self.is_confirmed.wait_for(|is_confirmed| *is_confirmed).await {
            Ok(_) => Ok(()),
            Err(_) => Err(CallError::CommitUnconfirmed { module: self.module }),
        }
    }
}

impl CommitConfirmer {
    pub fn confirm(self) {
        self.0.send_replace(true);
    }
}
