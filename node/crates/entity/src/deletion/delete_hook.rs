//! `Module::on_delete`, which lets an entity send its last calls when its key prefix is deleted.
//!
//! The hook's calls are delayed past the deadlines of the entity's earlier ones. Waiting for their replies would keep a
//! tenant's data for as long as its slowest saga, so we only do that for a step without a deadline. The deletion's
//! record says whether it needs a hook, or a rollback to a version without one would skip the remaining refunds.
//!
//! **Invariant (INV-24):** these calls are committed together with the entity's removal. Once a version with a hook has
//! requested a deletion or started on it, a version without one leaves the remaining entities alone.

use std::{
    any::{TypeId, type_name},
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_call::context::panics::panic_text;
use outpost_core::BoxError;
use outpost_jobs::call::{Call, Moment};
use outpost_module::data::{DeleteHook, StateType};
use outpost_proto::shard::Key;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    entities::KeyedParts,
    instance::EntityRuntime,
    transaction::storage::EntityStorage,
    value::{Entity, EntityState},
};

/// Maximum time that a hook can run for one entity.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// An `async fn(&S, &mut Entity<T>) -> Result<(), Status>`. Unlike `AsyncFn`, this requires a `Send` future.
pub trait DeleteMethod<'a, S: 'a, T: 'a>:
    Fn(&'a S, &'a mut Entity<T>) -> <Self as DeleteMethod<'a, S, T>>::Future + Send + Sync + 'static
{
    /// The future that the method returns.
    type Future: Future<Output = Result<(), Status>> + Send + 'a;
}

impl<'a, S: 'a, T: 'a, F, Fut> DeleteMethod<'a, S, T> for F
where
    F: Fn(&'a S, &'a mut Entity<T>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), Status>> + Send + 'a,
{
    type Future = Fut;
}

impl EntityRuntime {
    /// Runs the hooks on the stored state of an entity, and returns the calls that they have sent.
    ///
    /// The caller must hold the entity's lock. This method is cancel safe.
    pub(super) async fn run_delete_hooks(&self, storage: &EntityStorage, key: &Key) -> Result<Vec<Call>, BoxError> {
        let mut entity = storage.load_even_if_deleted(key, &*self.table.codec, self.max_wait).await?;
        if !entity.exists {
            return Ok(Vec::new());
        }
        let service = self.service.get().and_then(Weak::upgrade).ok_or("the module is not running")?;
        for hook in &storage.model.delete_hooks {
            let run = AssertUnwindSafe(async {
                // The arguments are not `Send`, so they must not be temporaries of the statement that awaits.
                let future = (hook.run)(&*service, entity.as_any_mut());
                future.await
            });
            let Ok(result) = timeout(HOOK_TIMEOUT, run.catch_unwind()).await else {
                return Err(format!("`on_delete` timed out after {HOOK_TIMEOUT:?} for {key:?}").into());
            };
            match result {
                Ok(Ok(())) => {}
                Ok(Err(status)) => return Err(format!("`on_delete` failed for {key:?}: {}", status.message()).into()),
                Err(panic) => return Err(format!("`on_delete` panicked for {key:?}: {}", panic_text(&*panic)).into()),
            }
        }
        let mut calls = entity.take_sent();
        // The entity won't receive any more replies, so it cannot wait for a step before it undoes it.
        if !calls.is_empty()
            && let Some(step) = storage.rows.node.database.last_step(&storage.model.module, key).await?
        {
            let Some(deadline) = step.deadline else {
                return Err(format!(
                    "{key:?} is waiting for its call to `{}` to end; see `outpost job list --module {}`",
                    step.method, storage.model.module
                )
                .into());
            };
            let earliest = deadline.max(self.context.clock.now());
            for call in &mut calls {
                let start = call.options.schedule(earliest).not_before.unwrap_or(earliest);
                call.options.start = Some(Moment::At(start.max(earliest)));
            }
        }
        Ok(calls)
    }
}

/// Returns the type-erased form of a hook.
pub fn definition<S: 'static, T: EntityState>(hook: impl for<'a> DeleteMethod<'a, S, T>) -> DeleteHook {
    DeleteHook {
        state_type: StateType::of::<T>(),
        service_type: TypeId::of::<KeyedParts<S>>(),
        service_name: type_name::<S>(),
        run: Arc::new(move |service, entity| {
            let service: &KeyedParts<S> = service.downcast_ref().expect("the service is validated at startup");
            hook(&service.methods, entity.downcast_mut().expect("the state type is validated at startup")).boxed()
        }),
    }
}
