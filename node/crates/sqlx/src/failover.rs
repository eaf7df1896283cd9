//! Ends work whose connection may lead to a server that has been replaced, and would then never get a response.

use std::pin::Pin;

use tokio::sync::watch;
use tonic::Status;

/// Notices when the pools are next replaced.
pub struct Failover(pub(crate) watch::Receiver<()>);

impl Failover {
    /// Runs `work`, unless the database fails over first. Its transaction could not commit after that anyway.
    pub async fn guard<T, E: From<Status>>(
        mut self,
        work: Pin<&mut impl Future<Output = Result<T, E>>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            result = work => result,
            Ok(()) = self.0.changed() => {
                Err(Status::unavailable("the database or its proxy failed over during the transaction").into())
            }
        }
    }
}
