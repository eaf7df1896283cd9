//! Moves modules for a driver: fills, opens and seals instances, and offers their state.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_placement::{
    Assignment, Hosting, MoveCause, State,
    destination::LocalState,
    migration::{InstanceId, MoveEvent, Release},
};
use outpost_proto::{
    id::{Epoch, Incarnation, ModuleName},
    text::with_causes,
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{CUT_OFF, ClosedGate, Driver, Opening};
use crate::{
    context::call_path::CallPath,
    host::deliveries::DeliverySources,
    host::gate::Cut,
    machine::probes::{self, Rule},
    migration::transfer::{Offer, ReceiveError, StateReceiver},
};

impl Driver {
    pub(super) fn fill(&mut self, module: ModuleName, id: InstanceId, move_id: u64, from: &Incarnation) {
        let Some(instance) = self.instances.get(&id) else { return };
        let source = self.members.borrow().get(&from.node).cloned();
        let Some(source) = source.filter(|member| member.generation == from.generation) else {
            let error = format!("the address of node `{}` is not known here", from.node);
            return self.work(module.clone(), id, async move { MoveEvent::Lost { module, id, error } });
        };
        let taking = StateReceiver {
            cluster: self.state.borrow().cluster.clone(),
            module: module.clone(),
            id,
            events: self.events.0.clone(),
            move_id,
            me: self.deps.me.clone(),
            from: from.node.clone(),
            address: source.address,
            trust: self.deps.trust.clone(),
            state: instance.running.state.clone(),
            replies: Arc::clone(&instance.kept),
            progress: Arc::clone(&instance.filled),
            limit: self.deps.max_state,
        };
        let transfers = module.is_shard().then(|| Arc::clone(&self.transfers).acquire_owned());
        self.work(module.clone(), id, async move {
            let _turn = futures_util::future::OptionFuture::from(transfers).await;
            let began = Instant::now();
            match taking.take().await {
                Ok((bytes, release)) => {
                    let elapsed_ms = began.elapsed().as_millis() as u64;
                    tracing::debug!(%module, move_id, bytes, elapsed_ms, "the module is this node's");
                    MoveEvent::Given { module, id, move_id, bytes, release }
                }
                // The log will tell this node what becomes of the instance.
                Err(ReceiveError::Over) => MoveEvent::Look,
                Err(ReceiveError::Lost(error)) => {
                    tracing::warn!(%module, from = %taking.from, error, "can't receive the module's state");
                    MoveEvent::Lost { module, id, error }
                }
                Err(ReceiveError::Refused(error)) => {
                    tracing::warn!(%module, from = %taking.from, error, "the module did not accept its state");
                    MoveEvent::Failed { module, id, error }
                }
            }
        });
    }

    pub(super) fn activate(&mut self, module: ModuleName, id: InstanceId, epoch: Epoch, restore: bool) {
        let Some(instance) = self.instances.get(&id) else { return };
        if instance.down.is_some() {
            // The restart runs the hooks, on an instance that works.
            return self.work(module.clone(), id, async move { MoveEvent::Activated { module, id, loss: None } });
        }
        let hooks = instance.running.activate(epoch);
        let recovery = if restore { self.recovery(instance, epoch) } else { None };
        let checkpoints = self.deps.checkpoints.clone();
        let ownership = instance.running.ownership.clone();
        let limit = self.deps.start_timeout;
        let turn = self.turn_to_activate(&module);
        self.work(module.clone(), id, async move {
            let _turn = turn.await;
            let activated = timeout(limit, async {
                let loss = match &recovery {
                    Some(recovery) => checkpoints.recover(recovery).await?,
                    None => None,
                };
                if loss.is_some() {
                    ownership.checkpoints().note_crash();
                }
                hooks.await.map(|()| loss)
            });
            let error = match activated.await {
                Ok(Ok(loss)) => return MoveEvent::Activated { module, id, loss },
                Ok(Err(error)) => with_causes(&*error),
                Err(_) => {
                    format!("it was not activated within {} (node.start_timeout)", humantime::format_duration(limit))
                }
            };
            tracing::error!(%module, %epoch, error, "module was not activated");
            MoveEvent::Failed { module, id, error }
        });
    }

    /// Waits until few enough shards of a module are being activated here. The time limit of an activation begins after that.
    pub(super) fn turn_to_activate(
        &self,
        shard: &ModuleName,
    ) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let turns = self.modules.get(shard).map(|runnable| Arc::clone(&runnable.activations));
        async move { turns?.acquire_owned().await.ok() }
    }

    pub(super) fn open(&mut self, module: &ModuleName, id: InstanceId, opened: Opening) {
        let Opening { epoch, own, term } = opened;
        // Jobs for a move that was given up end here.
        self.stop_work(id);
        self.closed.remove(module);
        if let Some(instance) = self.instances.get_mut(&id) {
            if instance.empty.send_replace(0) != 0
                && let Some(offer) = self.deps.offers.now().get(module)
            {
                // New calls change the state that the target may still be reading.
                offer.over.cancel();
            }
            instance.cut = Arc::default();
            instance.children.clear();
            instance.leaves_for_balance = false;
            instance.opened = Some(opened);
            instance.running.ownership.set(own);
            if instance.down.is_some() {
                return instance.running.gate.give_up();
            }
            instance.running.gate.open(epoch, term.unwrap_or_default());
            if let Some(runnable) = self.modules.get(module) {
                let running = &instance.running;
                let deliveries = running.ownership.deliveries().clone();
                runnable.shard.usage().served_by(Some(&running.gate), running.census().cloned(), deliveries);
                runnable.supervisor.instance_serves(module);
            }
            if let Some(state) = &instance.running.state {
                self.deps.offers.serve(module, state);
            }
            instance.running.tasks.serve();
            tracing::debug!(%module, %epoch, "module is served here");
        }
        self.keep_checkpoints(id);
        for slot in self.slots(module) {
            slot.opened();
        }
    }

    pub(super) fn seal(&mut self, module: ModuleName, id: InstanceId, move_id: u64, term: Option<u64>) {
        if let Some(sealing) = self.sealing(module.clone(), id, move_id, term) {
            self.work(module, id, sealing.map(|()| MoveEvent::Look));
        }
    }

    /// Returns the work that empties an instance. The instance serves until the work is first polled.
    pub(super) fn sealing(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        term: Option<u64>,
    ) -> Option<BoxFuture<'static, ()>> {
        let movement = self.state.borrow().assignments.get(&module).and_then(Assignment::movement).cloned();
        let is_for_balance = movement.is_some_and(|movement| movement.cause == MoveCause::Balance);
        let instance = self.instances.get_mut(&id)?;
        instance.opened = None;
        instance.leaves_for_balance = is_for_balance;
        let gate = Arc::clone(&instance.running.gate);
        let tasks = instance.running.tasks.clone();
        let empty = instance.empty.clone();
        let grace = self.deps.stream_grace_period;
        let limit = self.deps.seal_timeout;
        let events = self.events.0.clone();
        let kept = Arc::clone(&instance.kept);
        let cut = Arc::clone(&instance.cut);
        let opening = gate.opening();
        let travels = self.travels(&module);
        Some(Box::pin(async move {
            // Tasks and calls that go on by themselves should end, whether or not there is a stream.
            gate.during(opening, || tasks.drain());
            // The gate is still open, so no caller waits for a task.
            tasks.runs_ended(limit).await;
            gate.during(opening, || tasks.interrupt());
            if !travels {
                // The driver must hear of the closed gate before the target asks for the release.
                let _ = events.send(MoveEvent::Closed { module, id }).await;
                // Calls inside finish here, while others begin at the target.
                gate.during(opening, || {
                    gate.close();
                    empty.send_replace(move_id);
                });
                return;
            }
            if gate.streams() > 0 {
                let _ = timeout(grace, gate.without_streams()).await;
                cut.streams.store(gate.streams(), Ordering::Relaxed);
            }
            gate.during(opening, || {
                // This also ends streams that begin to wait only now.
                gate.cut(Cut::Streams);
                gate.seal(term.unwrap_or_default());
            });
            tracing::debug!(%module, move_id, "sealing");
            // The driver may have ended.
            let _ = events.send(MoveEvent::Closed { module: module.clone(), id }).await;
            if probes::is_broken(Rule::SealWaitsForCalls) {
                empty.send_replace(move_id);
                return;
            }
            if timeout(limit, gate.sealed(opening)).await.is_err() {
                if is_for_balance {
                    let error =
                        "calls have not ended within cluster.seal_timeout, and a move for balance cuts none off";
                    // The driver may have ended.
                    let _ = events.send(MoveEvent::NotReceived { module, id, move_id, error: error.to_owned() }).await;
                    return;
                }
                let calls = gate.inside();
                cut.calls.store(calls, Ordering::Relaxed);
                gate.during(opening, || {
                    gate.close();
                    gate.cut(Cut::All);
                    kept.cut(gate.epoch());
                });
                tracing::warn!(%module, calls, "calls that had not ended were cut off, since the module moves");
                // Calls that nobody polls notice the end later, and their answers do not count.
                let _ = timeout(CUT_OFF, gate.drained()).await;
            }
            gate.during(opening, || {
                empty.send_replace(move_id);
            });
        }))
    }

    /// Releases the module. From now on, the target serves.
    pub(super) fn release(&mut self, module: &ModuleName, id: InstanceId, move_id: u64) {
        let closed = self.closed.entry(module.clone()).or_insert_with(ClosedGate::now);
        let waited = *closed.given.get_or_insert_with(|| {
            let waited = closed.since.elapsed();
            self.pauses.count(waited);
            waited
        });
        let cut = self.instances.get(&id).map(|instance| instance.cut.told()).unwrap_or_default();
        tracing::debug!(%module, move_id, ?waited, calls_cancelled = cut, "given away");
        if let Some(release) = self.asked.remove(&id) {
            // If the release is lost, the target asks again.
            let _ = release.send(Release { waited, cut });
        }
    }

    /// Returns whether the state of a module moves with the module.
    pub(super) fn travels(&self, module: &ModuleName) -> bool {
        self.modules.get(module).is_some_and(|runnable| runnable.class.travels())
    }

    pub(super) fn retire(&mut self, module: ModuleName, id: InstanceId) {
        self.stop_work(id);
        let Some(instance) = self.instances.remove(&id) else { return };
        instance.running.gate.give_up();
        if let Some(runnable) = self.modules.get(&module) {
            runnable.supervisor.module_left(&module);
            runnable.shard.usage().served_by(None, None, DeliverySources::default());
        }
        self.retiring.spawn(instance.end(self.deps.drain_timeout, self.deps.stream_grace_period).boxed());
    }

    /// Offers the modules that move away from this node to their targets. Also tells every gate which modules, of any node,
    /// are being sealed.
    pub(super) fn offer(&self, state: &State, instances: &BTreeMap<ModuleName, (InstanceId, LocalState)>) {
        let mut sealing = CallPath::NONE;
        let known = self.deps.offers.now();
        let mut offers: BTreeMap<ModuleName, Arc<Offer>> = BTreeMap::new();
        for (module, assignment) in self.moving.1.iter().filter_map(|it| state.assignments.get_key_value(it)) {
            let Hosting::Exclusive { owner, from, .. } = &assignment.hosting else { continue };
            let Some(movement) = assignment.movement() else { continue };
            let travels = self.travels(module);
            if travels && (from.is_some() || movement.split.is_some()) {
                sealing = sealing.with(CallPath::of(module.module()));
            }
            if *from.as_ref().map_or(owner, |from| &from.who) != self.deps.me {
                continue;
            }
            let Some((id, instance)) = instances.get(module).and_then(|(id, _)| Some((*id, self.instances.get(id)?)))
            else {
                continue;
            };
            let known = known.get(module).filter(|offer| offer.id == id && offer.move_id == movement.id);
            let offer = known.cloned().unwrap_or_else(|| {
                Arc::new(Offer {
                    module: module.clone(),
                    id,
                    move_id: movement.id,
                    to: movement.to.clone(),
                    state: travels.then(|| (instance.running.state.clone(), Arc::clone(&instance.kept))),
                    empty: instance.empty.subscribe(),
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
        // Ends the offers of moves that are over, before the moves that follow can begin.
        for (module, offer) in &known {
            if offers.get(module).is_some_and(|offered| offered.move_id == offer.move_id && offered.id == offer.id) {
                continue;
            }
            let movement = state.assignments.get(module).and_then(|assignment| assignment.movement());
            if movement.is_some_and(|movement| movement.id == offer.move_id) {
                offer.gone.cancel()
            } else {
                offer.over.cancel()
            }
            if let Some(hooks) = offer.hooks()
                && let Err(error) = hooks.track_changes(false)
            {
                tracing::warn!(%module, error, "can't tell the module to stop tracking changes");
            }
        }
        if !(known.is_empty() && offers.is_empty()) {
            self.deps.offers.set(offers);
        }
    }
}
