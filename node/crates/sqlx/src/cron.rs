//! Cron jobs that run in a transaction.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use outpost_core::BoxError;
use outpost_jobs::delivery::saved_call::CallResult;
use outpost_module::cron::{Cron, CronJob};
use outpost_store::delivery::DeliveryUpdate;

use crate::{Db, Tx, delivery::DeliveryTx};

/// An async function that takes a `&mut Tx`, and whose future can be sent to another thread.
pub trait TxFunction<'a, T>: FnOnce(&'a mut Tx) -> Self::Future {
    type Future: Future<Output = T> + Send;
}

impl<'a, T, F: FnOnce(&'a mut Tx) -> Fut, Fut: Future<Output = T> + Send> TxFunction<'a, T> for F {
    type Future = Fut;
}

/// Calls a function in such a way that the compiler knows its future to be `Send`.
pub(crate) fn call<'a, T, F: TxFunction<'a, T>>(function: F, tx: &'a mut Tx) -> F::Future {
    function(tx)
}

impl Db {
    /// Registers a cron job whose SQL and messages take effect exactly once for each occurrence.
    ///
    /// Each run gets a transaction, which commits if `work` returns `Ok`. In all other respects, this is the same as
    /// `Context::cron`. Call it from the factory that has taken this `Db`.
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::prelude::*;
    ///
    /// async fn interest(db: Db) -> Result<(), BoxError> {
    ///     db.cron("interest", Cron::new("@monthly", "UTC")?, async |tx| {
    ///         sqlx::query("UPDATE accounts SET cents = cents + cents / 400").execute(&mut **tx).await?;
    ///         Ok(())
    ///     });
    ///     Ok(())
    /// }
    ///
    /// let module = Module::worker("interest", interest);
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if the module already has a job with this name, or if this `Db` doesn't belong to a module.
    pub fn cron<F>(&self, name: &'static str, cron: Cron, work: F) -> CronJob
    where
        F: AsyncFnOnce(&mut Tx) -> Result<(), BoxError> + for<'a> TxFunction<'a, Result<(), BoxError>>,
        F: Clone + Send + Sync + 'static,
    {
        let context = self.context().expect("a cron job needs the `Db` that a module's factory has taken");
        let db = self.clone();
        let run = move |delivery| {
            let db = db.clone();
            let work = work.clone();
            async move {
                let mut attempt = DeliveryTx::begin(&db, delivery).await?;
                attempt.tx().failover().guard(pin!(call(work, attempt.tx()))).await?;
                attempt.commit(DeliveryUpdate::End).await?;
                Ok(CallResult::Applied(None))
            }
            .boxed()
        };
        let job = context.declare_cron_job(name);
        outpost_jobs::cron::schedule(context, name, cron, job.clone(), Some(Arc::clone(self.permits())), Box::new(run));
        job
    }
}
