//! Keeps the gates of all instances of one module on this node, to count their calls and to fence them.

use std::sync::Arc;

use parking_lot::Mutex;

use super::gate::Gate;

/// The instances that a module has, or has had, on this node.
#[derive(Debug, Default)]
pub(crate) struct Instances(Mutex<Gates>);

#[derive(Debug, Default)]
struct Gates {
    /// Whether there ever was an instance.
    any: bool,
    /// Whether no instance may serve any more.
    fenced: bool,
    there: Vec<Arc<Gate>>,
    /// The calls of instances that are gone, by origin.
    past: [u64; 3],
}

impl Gates {
    /// Adds up the calls of gates that nobody else holds any more, and drops those gates.
    fn settle(&mut self) {
        for gone in self.there.extract_if(.., |gate| Arc::get_mut(gate).is_some()) {
            self.past = with_calls_of(self.past, &gone);
        }
    }
}

/// Adds the calls that have left a gate to the counts of other calls.
fn with_calls_of(counts: [u64; 3], gate: &Arc<Gate>) -> [u64; 3] {
    let ended = gate.ended();
    std::array::from_fn(|origin| counts[origin] + ended[origin])
}

impl Instances {
    /// Includes the calls of an instance.
    pub(crate) fn watch(&self, gate: &Arc<Gate>) {
        let mut gates = self.0.lock();
        gates.settle();
        gates.any = true;
        gates.there.push(Arc::clone(gate));
        if gates.fenced {
            gate.fence();
        }
    }

    /// Fences the gates of all instances, and of those to come: see [`Gate::fence`].
    pub(crate) fn fence(&self) {
        let mut gates = self.0.lock();
        gates.fenced = true;
        for gate in gates.there.iter() {
            gate.fence();
        }
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.0.lock().fenced
    }

    /// Returns whether there ever was an instance.
    pub(crate) fn any(&self) -> bool {
        self.0.lock().any
    }

    /// Returns the calls of all instances: how many have ended, by origin (here, a client, another node), and how many
    /// are inside now.
    pub(crate) fn admitted(&self) -> ([u64; 3], usize) {
        let mut gates = self.0.lock();
        gates.settle();
        let ended = gates.there.iter().fold(gates.past, with_calls_of);
        (ended, gates.there.iter().map(|gate| gate.inside()).sum())
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::id::Epoch;

    use super::*;
    use crate::context::{call_path::CallPath, origin::Origin};

    #[test]
    fn calls_of_ended_instance_stay_counted() {
        let instances = Instances::default();
        let gate = Arc::new(Gate::default());
        instances.watch(&gate);
        let pass = gate.pass(CallPath::NONE, Origin::Client).expect("it is open");
        drop(gate.pass(CallPath::NONE, Origin::Node));
        assert_eq!(instances.admitted(), ([0, 0, 1], 1));
        gate.close();
        assert!(gate.pass(CallPath::NONE, Origin::Here).is_none());
        drop(pass);
        assert_eq!(instances.admitted(), ([0, 1, 1], 0), "who was turned away is not counted");
        drop(gate);
        let next = Arc::new(Gate::default());
        next.open(Epoch(2), 0);
        instances.watch(&next);
        drop(next.pass(CallPath::NONE, Origin::Here));
        assert_eq!(instances.admitted(), ([1, 1, 1], 0));
    }
}
