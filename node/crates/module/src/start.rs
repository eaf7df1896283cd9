//! Starts modules by running their factories concurrently, which allows a factory to call other modules that are
//! starting at the same time.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_call::{
    context::{CallContext, StartingModule},
    routing::startup::StartupWaits,
};
use outpost_proto::{id::ModuleName, text::with_causes};
use tokio::task::JoinSet;

use crate::{
    direct_access::{LIMITS, Limits},
    error::StartError,
    factory::{BuiltService, ErasedFactory, FactoryInputs},
};

/// Runs the factories concurrently, passing each one's services to `built` as soon as it completes.
///
/// Each entry in `factories` includes the module's index in the program, whereas `built` receives the entry's position
/// in `factories`. If a factory fails, the remaining ones are cancelled.
///
/// # Cancel safety
/// Dropping the future cancels the factories.
pub async fn start(
    waits: &Arc<StartupWaits>,
    factories: Vec<(usize, ErasedFactory, FactoryInputs)>,
    limits: Limits,
    limit: Duration,
    mut built: impl FnMut(usize, Vec<BuiltService>),
) -> Result<(), StartError> {
    let mut running = JoinSet::new();
    let mut unfinished = HashMap::new();
    for (position, (index, factory, mut inputs)) in factories.into_iter().enumerate() {
        let context = CallContext::for_factory(StartingModule { index: index as u32, node: waits.node });
        let tasks = inputs.context.tasks.clone();
        let limited = LIMITS.scope(limits, async move {
            let build = (factory.build)(&mut inputs);
            drop(inputs);
            build.await
        });
        // Format the error inside the task, because its `Display` impl is module code and may panic.
        let built = limited.map(move |built| (position, built.map_err(|error| with_causes(&*error))));
        let task = running.spawn(async move { tasks.execute(crate::FACTORY, context, built).await });
        unfinished.insert(task.id(), index);
    }

    let all = async {
        while let Some(finished) = running.join_next_with_id().await {
            let (task, (position, services)) =
                finished.map_err(|error| panicked(&waits.names[unfinished[&error.id()]], error))?;
            built(position, services.map_err(|error| failed(waits, unfinished[&task], error))?);
            unfinished.remove(&task);
        }
        Ok(())
    };
    let started = tokio::select! {
        biased;
        // Check for a cycle first, since it is the root cause if a factory also failed because of it.
        cycle = waits.cycle() => Err(StartError::FactoryCycle(cycle)),
        done = tokio::time::timeout(limit, all) => match done {
            Ok(done) => done,
            Err(_) => Err(timeout_error(waits, &unfinished.into_values().collect(), limit)),
        },
    };
    if let Err(StartError::FactoryCycle(_)) = started {
        waits.clear_cycle();
    }
    started
}

/// Builds the error for a startup timeout.
///
/// If possible, the error names a factory that is not waiting on any other factory, since that one is most likely to be
/// blocking the rest.
fn timeout_error(waits: &StartupWaits, unfinished: &BTreeSet<usize>, limit: Duration) -> StartError {
    let graph = waits.graph();
    let names: Vec<&ModuleName> = unfinished.iter().map(|index| &waits.names[*index]).collect();
    let blamed = names.iter().find(|name| !graph.contains_key(**name)).or(names.first()).copied();
    let module = blamed.cloned().unwrap_or_else(ModuleName::node);
    let awaited_by = graph.iter().filter(|(_, to)| to.contains(&module)).map(|(from, _)| from.clone()).collect();
    StartError::FactoryTimeout { module, limit, awaited_by }
}

fn failed(waits: &StartupWaits, index: usize, error: String) -> StartError {
    if let Some(cycle) = waits.found_cycle() {
        return StartError::FactoryCycle(cycle);
    }
    StartError::Factory { module: waits.names[index].clone(), error }
}

fn panicked(module: &ModuleName, error: tokio::task::JoinError) -> StartError {
    let message = match error.try_into_panic() {
        Ok(panic) => outpost_call::context::panics::panic_text(&*panic),
        Err(_) => "task was cancelled".to_owned(),
    };
    StartError::FactoryPanicked { module: module.clone(), message }
}
