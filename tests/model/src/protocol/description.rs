//! Implements `Model` for the protocol and formats its states for counterexamples.

use std::fmt::Write as _;

use super::Protocol;
use crate::{
    check::Model,
    step::{Line, Step, content, name},
    world::{Broken, HostId, Lease, Phase, Proposal, Stage, World},
};

impl Model for Protocol {
    type World = World;
    type Step = Step;

    fn initial(&self) -> World {
        self.initial()
    }

    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        self.steps(world)
    }

    fn canonical(&self, mut world: World) -> World {
        world.rank();
        world.canonical()
    }

    fn is_fault(step: &Step) -> bool {
        step.is_fault()
    }

    fn broken(world: &World) -> Option<Broken> {
        world.broken
    }

    fn is_healthy(&self, world: &World) -> bool {
        self.is_served(world)
    }

    fn describe(world: &World) -> Vec<String> {
        describe(world)
    }
}

fn describe(world: &World) -> Vec<String> {
    let mut lines = vec![format!("log   {}", Line(&world.log))];
    for (id, host) in world.hosts.iter().enumerate() {
        let mut line = format!("{}{}    ", name(id as HostId), host.generation);
        line.push_str(match (host.up, host.lease) {
            (false, _) => "down",
            (_, Lease::None) => "no lease",
            (_, Lease::Granted { .. }) => "lease granted",
            (_, Lease::Held) => "lease",
            (_, Lease::Suspended) => "lease expired, clock stopped",
        });
        if let Some(instance) = host.instance {
            let phase = match instance.phase {
                Phase::Starting => "starting",
                Phase::Ready => "ready",
                Phase::Copying => "copying",
                Phase::Copied => "has a copy",
                Phase::Activating => "activating",
                Phase::Opening => "opening",
                Phase::Serving if instance.term => "serving",
                Phase::Serving => "serving under an expired lease",
                Phase::Sealing => "sealing",
                Phase::Sealed => "sealed",
                Phase::Released => "released",
            };
            let _ = write!(line, ", {phase}, epoch {}, content {}", instance.epoch, content(instance.content));
        }
        if host.up && host.view.version != world.log.version {
            match host.view.owner.or(host.view.moving.map(|moving| moving.to)) {
                Some(_) => drop(write!(line, ", stale view: {}", Line(&host.view))),
                None => line.push_str(", knows that it is not the owner"),
            }
        }
        lines.push(line);
    }
    for (number, call) in world.calls.iter().enumerate() {
        let number = number + 1;
        match call.stage {
            Stage::New => lines.push(format!("call {number} not started")),
            Stage::Inside { host, applied, term } => {
                let applied = if applied { "applied" } else { "not yet applied" };
                let lease = if term { "" } else { ", lease expired since admission" };
                lines.push(format!("call {number} inside {} at epoch {}, {applied}{lease}", name(host), call.epoch));
            }
            Stage::Reply => lines.push(format!("call {number} response in flight; fence {}", call.fence)),
            Stage::Responded => lines.push(format!("call {number} acknowledged")),
            Stage::Over => {}
        }
    }
    let pending = world.proposals.iter().flatten().map(|proposal| match proposal {
        Proposal::OfHost { change, .. } => format!("pending: {change:?}"),
        Proposal::Assign { to, hold, .. } => {
            let held = if *hold { "leases withheld" } else { "leases not withheld" };
            format!("pending: Assign to {}; {held}", name(to.host))
        }
    });
    lines.extend(pending);
    if world.store.fence > 0 {
        lines.push(format!("store fence {}, content {}", world.store.fence, content(world.store.content)));
    }
    if let Some(broken) = world.broken {
        lines.push(format!("{broken}"));
    }
    lines
}
