//! Starts the modules of a node: runs all factories at once, and lets them call modules that start with them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_proto::{id::ModuleName, text::with_causes};
use tokio::task::JoinSet;

use super::{
    direct_access::{LIMITS, Limits},
    error::StartError,
    factory::{BuiltService, ErasedFactory, Supply},
};
use crate::{
    call::startup::StartupWaits,
    context::{CallContext, StartingModule},
};

/// Runs the factories, and gives `built` the services of each one as soon as it has finished. Each factory comes with the
/// index of its module in the program. `built` gets the position in `factories`. The first failure ends the other factories.
///
/// # Cancel safety
/// Dropping the future ends the factories.
pub(crate) async fn start(
    waits: &Arc<StartupWaits>,
    factories: Vec<(usize, ErasedFactory, Supply)>,
    limits: Limits,
    limit: Duration,
    mut built: impl FnMut(usize, Vec<BuiltService>),
) -> Result<(), StartError> {
    let mut running = JoinSet::new();
    let mut unfinished = HashMap::new();
    for (position, (index, factory, supply)) in factories.into_iter().enumerate() {
        let context = CallContext::of_start(StartingModule { index: index as u32, node: waits.node });
        let tasks = supply.context.tasks.clone();
        let limited = LIMITS.scope(limits, async move { (factory.build)(supply).await });
        // The error is the module's own code, too, and its text may panic. So the task reads it.
        let built = limited.map(move |built| (position, built.map_err(|error| with_causes(&*error))));
        let task = running.spawn(async move { tasks.execute(super::FACTORY, context, built).await });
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
        // Checked first: a cycle is the cause, even where a factory has failed because of it.
        cycle = waits.cycle() => Err(StartError::FactoryCycle(cycle)),
        done = tokio::time::timeout(limit, all) => match done {
            Ok(done) => done,
            Err(_) => Err(late(waits, &unfinished.into_values().collect(), limit)),
        },
    };
    if let Err(StartError::FactoryCycle(_)) = started {
        waits.forget_cycle();
    }
    started
}

/// Returns the error of a start that took too long. It names a factory that waits for no other one, if there is one: the
/// others may only wait for that factory.
fn late(waits: &StartupWaits, unfinished: &BTreeSet<usize>, limit: Duration) -> StartError {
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
        Ok(panic) => crate::context::panics::panic_text(&*panic),
        Err(_) => "it was cancelled".to_owned(),
    };
    StartError::FactoryPanicked { module: module.clone(), message }
}
