//! The driver's steps in a module move: receiving state, activating, opening, sealing, and releasing instances.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use indexmap::IndexMap;
use outpost_call::{
    context::call_path::CallPath,
    host::{deliveries::DeliverySources, gate::Cancel},
};
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_placement::{
    Assignment, Hosting, MoveCause, State,
    destination::LocalState,
    moves::{InstanceId, MoveEvent, Release},
};
use outpost_proto::{
    id::{Epoch, Incarnation, ModuleName},
    text::with_causes,
};
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{CANCEL_GRACE_PERIOD, ClosedGate, FactoryRun, Members, ModuleDriver, OpenParams, instance::Instance};
use crate::moves::transfer::{MoveOffer, ReceiveError, StateReceiver};

/// How long to wait for gossip about a move's source. A node that has just joined can see the move in the log first.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(3);

async fn address_of(node: Incarnation, mut members: watch::Receiver<Arc<Members>>) -> Option<SocketAddr> {
    let address = |members: &Members| {
        members.get(&node.node).filter(|member| member.generation == node.generation).map(|member| member.address)
    };
    let found = timeout(GOSSIP_TIMEOUT, members.wait_for(|members| address(members).is_some())).await;
    let members = found.ok()?.ok()?;
    address(&members)
}

impl ModuleDriver {
    /// Spawns a job that transfers the module's state from the move's source into instance `id`.
    pub(super) fn fill(&mut self, module: ModuleName, id: InstanceId, move_id: u64, from: &Incarnation) {
        let Some(instance) = self.instances.get(&id) else { return };
        let receiver = StateReceiver {
            cluster: self.state.borrow().cluster.clone(),
            module: module.clone(),
            id,
            events: self.events.0.clone(),
            move_id,
            me: self.deps.me.clone(),
            from: from.node.clone(),
            trust: self.deps.trust.clone(),
            state: instance.running.state.clone(),
            progress: Arc::clone(&instance.received_bytes),
            limit: self.deps.max_state,
        };
        let transfers = module.is_shard().then(|| Arc::clone(&self.transfers).acquire_owned());
        let address = address_of(from.clone(), self.members.clone());
        self.spawn_job(module.clone(), id, async move {
            let Some(address) = address.await else {
                let error = format!("no address known for source node `{}`", receiver.from);
                return MoveEvent::Lost { module, id, error };
            };
            let _permit = futures_util::future::OptionFuture::from(transfers).await;
            let started_at = Instant::now();
            match receiver.take(address).await {
                Ok((bytes, release)) => {
                    let elapsed_ms = started_at.elapsed().as_millis() as u64;
                    tracing::debug!(%module, move_id, bytes, elapsed_ms, "received module from source");
                    MoveEvent::Released { module, id, move_id, bytes, release }
                }
                // The placement log will determine what happens to the instance.
                Err(ReceiveError::Over) => MoveEvent::Reconcile,
                Err(ReceiveError::Lost(error)) => {
                    tracing::info!(%module, from = %receiver.from, error, "state transfer from source was interrupted");
                    MoveEvent::Lost { module, id, error }
                }
                Err(ReceiveError::Refused(error)) => {
                    tracing::warn!(%module, from = %receiver.from, error, "failed to restore transferred state");
                    MoveEvent::Failed { module, id, error }
                }
            }
        });
    }

    /// Spawns a job that runs the instance's activation hooks.
    pub(super) fn activate(&mut self, module: ModuleName, id: InstanceId, epoch: Epoch) {
        let Some(instance) = self.instances.get(&id) else { return };
        if instance.down.is_some() {
            // The instance has failed. The restart will run the hooks on its replacement.
            return self.spawn_job(module.clone(), id, async move { MoveEvent::Activated { module, id } });
        }
        let hooks = instance.running.activate(epoch);
        let limit = self.deps.start_timeout;
        let permit = self.activation_permit(instance);
        self.spawn_job(module.clone(), id, async move {
            let _permit = permit.await;
            let error = match timeout(limit, hooks).await {
                Ok(Ok(())) => return MoveEvent::Activated { module, id },
                Ok(Err(error)) => with_causes(&*error),
                Err(_) => {
                    format!(
                        "module activation timed out after {} (`node.start_timeout`)",
                        humantime::format_duration(limit)
                    )
                }
            };
            tracing::error!(%module, %epoch, error, "failed to activate module");
            MoveEvent::Failed { module, id, error }
        });
    }

    /// Waits for a permit to activate a shard.
    ///
    /// Time spent waiting for the permit does not count toward the activation timeout. A shard that only raises its
    /// fence in the store needs no permit, because the store raises all pending fences in one request.
    pub(super) fn activation_permit(
        &self,
        instance: &Instance,
    ) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let has_hooks = instance.running.ownership.has_application_hooks();
        let runtime = self.modules.get(&instance.module).filter(|runtime| runtime.store.is_none() || has_hooks);
        let semaphore = runtime.map(|runtime| Arc::clone(&runtime.activations));
        async move { semaphore?.acquire_owned().await.ok() }
    }

    pub(super) fn open(&mut self, module: &ModuleName, id: InstanceId, opened: OpenParams) {
        let OpenParams { epoch, own, term } = opened;
        // Abort any jobs left over from an aborted move.
        self.abort_jobs(id);
        self.closed.swap_remove(module);
        if let Some(instance) = self.instances.get_mut(&id) {
            if instance.sealed_move.send_replace(0) != 0
                && let Some(offer) = self.deps.offers.now().get(module)
            {
                // Cancel the transfer, because new calls would modify the state while the target is still reading it.
                offer.over.cancel();
            }
            instance.cancelled = Arc::default();
            instance.children.clear();
            instance.is_rebalancing = false;
            instance.opened = Some(opened);
            instance.running.ownership.set(own);
            // A failed instance must not serve. The restart will open the gate of its replacement.
            if instance.down.is_some() {
                return instance.running.gate.retire();
            }
            instance.running.gate.open(epoch, term.unwrap_or_default());
            if let Some(runtime) = self.modules.get(module) {
                let running = &instance.running;
                let deliveries = running.ownership.deliveries().clone();
                runtime.shard.usage().served_by(Some(&running.gate), running.entity_admin().cloned(), deliveries);
                runtime.supervisor.instance_serving(module);
            }
            if let Some(state) = &instance.running.state {
                self.deps.offers.serve(module, state);
            }
            instance.running.tasks.serve();
            tracing::debug!(%module, %epoch, "module is serving");
        }
        for slot in self.slots(module) {
            slot.opened();
        }
    }

    pub(super) fn seal(&mut self, module: ModuleName, id: InstanceId, move_id: u64, term: Option<u64>) {
        if let Some(sealing) = self.sealing(module.clone(), id, move_id, term) {
            self.spawn_job(module, id, sealing.map(|()| MoveEvent::Reconcile));
        }
    }

    /// Returns a future that seals an instance and drains its in-flight calls.
    ///
    /// The instance continues to serve until the future is first polled.
    pub(super) fn sealing(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        term: Option<u64>,
    ) -> Option<BoxFuture<'static, ()>> {
        let movement = self.state.borrow().assignments.get(&module).and_then(Assignment::movement).cloned();
        let is_rebalance = movement.is_some_and(|movement| movement.cause == MoveCause::Balance);
        let instance = self.instances.get_mut(&id)?;
        instance.opened = None;
        instance.is_rebalancing = is_rebalance;
        let gate = Arc::clone(&instance.running.gate);
        let tasks = instance.running.tasks.clone();
        let sealed_move = instance.sealed_move.clone();
        let grace = self.deps.stream_grace_period;
        let limit = self.deps.seal_timeout;
        let events = self.events.0.clone();
        let cancelled = Arc::clone(&instance.cancelled);
        // Reopening the gate changes its generation. Each step below is conditional on it, so that this future cannot
        // affect the gate after the move has been aborted.
        let generation = gate.generation();
        let travels = self.travels(&module);
        Some(Box::pin(async move {
            // Signal tasks and long-running calls to finish, even if no streams are open.
            gate.if_generation(generation, || tasks.drain());
            // Wait for task runs while the gate is still open, so that they do not add to the pause for callers.
            tasks.wait_for_supervised(limit).await;
            gate.if_generation(generation, || tasks.interrupt());
            if !travels {
                // The driver must see the `Closed` event before the target requests the release.
                let _ = events.send(MoveEvent::Closed { module, id }).await;
                // With no state to transfer, in-flight calls can finish here while the target accepts new ones.
                gate.if_generation(generation, || {
                    gate.close();
                    sealed_move.send_replace(move_id);
                });
                return;
            }
            if gate.streams() > 0 {
                let _ = timeout(grace, gate.streams_drained()).await;
                cancelled.streams.store(gate.streams(), Ordering::Relaxed);
            }
            gate.if_generation(generation, || {
                // This also closes streams that only start waiting after this point.
                gate.cancel(Cancel::Streams);
                gate.seal(term.unwrap_or_default());
            });
            tracing::debug!(%module, move_id, "sealing module");
            // Sending only fails if the driver has stopped.
            let _ = events.send(MoveEvent::Closed { module: module.clone(), id }).await;
            if probes::is_broken(SafetyRule::SealWaitsForCalls) {
                sealed_move.send_replace(move_id);
                return;
            }
            if timeout(limit, gate.sealed(generation)).await.is_err() {
                if is_rebalance {
                    let error = "in-flight calls did not finish within `cluster.seal_timeout`, and rebalancing moves never \
                         cancel calls";
                    // Sending only fails if the driver has stopped.
                    let _ = events.send(MoveEvent::NotReceived { module, id, move_id, error: error.to_owned() }).await;
                    return;
                }
                let calls = gate.inside();
                cancelled.calls.store(calls, Ordering::Relaxed);
                gate.if_generation(generation, || {
                    gate.close();
                    gate.cancel(Cancel::All);
                });
                tracing::warn!(%module, calls, "cancelled in-flight calls that did not finish before the move");
                // A call that is not being polled will notice the cancellation later, and its response is discarded.
                let _ = timeout(CANCEL_GRACE_PERIOD, gate.drained()).await;
            }
            gate.if_generation(generation, || {
                sealed_move.send_replace(move_id);
            });
        }))
    }

    /// Releases the module to the move's target, which serves it from this point on.
    pub(super) fn release(&mut self, module: &ModuleName, id: InstanceId, move_id: u64) {
        let closed = self.closed.entry(module.clone()).or_insert_with(ClosedGate::now);
        // The target may repeat its request, so record the pause only the first time.
        let waited = *closed.released_after.get_or_insert_with(|| {
            let waited = closed.since.elapsed();
            self.pauses.count(waited);
            waited
        });
        let cancelled = self.instances.get(&id).map(|instance| instance.cancelled.summary()).unwrap_or_default();
        // Shards move by the hundreds, which would flood the log at the default level.
        if module.is_shard() {
            tracing::debug!(%module, move_id, ?waited, calls_cancelled = cancelled, "shard moved");
        } else {
            let to = self.deps.offers.now().get(module).map(|offer| offer.to.node.to_string()).unwrap_or_default();
            tracing::info!(%module, %to, move_id, ?waited, "module moved");
        }
        if let Some(release) = self.pending_releases.remove(&id) {
            // If the response is lost, the target will repeat its request.
            let _ = release.send(Release { waited, cancelled });
        }
    }

    /// Returns `true` if the module's state is transferred when the module moves.
    pub(super) fn travels(&self, module: &ModuleName) -> bool {
        self.modules.get(module).is_some_and(|runtime| runtime.class.travels())
    }

    pub(super) fn retire(&mut self, module: ModuleName, id: InstanceId) {
        self.abort_jobs(id);
        let Some(instance) = self.instances.remove(&id) else { return };
        let FactoryRun { gate, tasks, .. } = &instance.running;
        gate.retire();
        let fence = self.state.borrow().assignments.get(&module).map(|assignment| assignment.fence);
        // After a failover, the tasks are already running on the new owner.
        if fence.is_some_and(|fence| fence > gate.epoch()) {
            gate.mark_preempted();
            tasks.interrupt();
        }
        if let Some(runtime) = self.modules.get(&module) {
            runtime.supervisor.module_left(&module);
            runtime.shard.usage().served_by(None, None, DeliverySources::default());
        }
        self.retiring.spawn(instance.end(self.deps.drain_timeout, self.deps.stream_grace_period).boxed());
    }

    /// Updates the set of outgoing moves whose state is available for targets to fetch.
    ///
    /// This also updates the set of modules that are being sealed anywhere in the cluster. All admission gates share
    /// that set.
    pub(super) fn offer(&self, state: &State, instances: &BTreeMap<ModuleName, (InstanceId, LocalState)>) {
        let mut sealing = CallPath::NONE;
        let known = self.deps.offers.now();
        let mut offers: IndexMap<ModuleName, Arc<MoveOffer>> = IndexMap::new();
        for (module, assignment) in self.moving.1.iter().filter_map(|it| state.assignments.get_key_value(it)) {
            let Hosting::Exclusive { owner, from, .. } = &assignment.hosting else { continue };
            let Some(movement) = assignment.movement() else { continue };
            let travels = self.travels(module);
            if travels && (from.is_some() || movement.split.is_some()) {
                sealing = sealing.with(CallPath::of(module.module()));
            }
            if *from.as_ref().map_or(owner, |from| &from.process) != self.deps.me {
                continue;
            }
            let Some((id, instance)) = instances.get(module).and_then(|(id, _)| Some((*id, self.instances.get(id)?)))
            else {
                continue;
            };
            let known = known.get(module).filter(|offer| offer.id == id && offer.move_id == movement.id);
            let offer = known.cloned().unwrap_or_else(|| {
                Arc::new(MoveOffer {
                    module: module.clone(),
                    id,
                    move_id: movement.id,
                    to: movement.to.clone(),
                    state: instance.running.state.clone(),
                    sealed_move: instance.sealed_move.subscribe(),
                    events: self.events.0.clone(),
                    installed: self.installed.0.clone(),
                    limit: self.deps.max_state,
                    over: CancellationToken::new(),
                    gone: CancellationToken::new(),
                    sent: Default::default(),
                })
            });
            offers.insert(module.clone(), offer);
        }
        self.sealing.set(sealing);
        // Cancel stale offers before publishing the new ones, so that a move is cleaned up before its successor starts.
        for (module, offer) in &known {
            if offers.get(module).is_some_and(|offered| offered.move_id == offer.move_id && offered.id == offer.id) {
                continue;
            }
            let movement = state.assignments.get(module).and_then(|assignment| assignment.movement());
            // If the log still lists the move, the offer is stale because the instance has stopped.
            if movement.is_some_and(|movement| movement.id == offer.move_id) {
                offer.gone.cancel()
            } else {
                offer.over.cancel()
            }
            if let Some(hooks) = offer.hooks()
                && let Err(error) = hooks.track_changes(false)
            {
                tracing::warn!(%module, error, "failed to disable change tracking");
            }
        }
        if !(known.is_empty() && offers.is_empty()) {
            self.deps.offers.set(offers);
        }
    }
}
