//! Symmetry reduction. States are equivalent if they differ only in the order of hosts and calls, or in gaps between
//! numbers.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::{
    Call, Content, Epoch, HOSTS, Host, HostId, Incarnation, Instance, Lease, Proposal, Record, Stage, Version, World,
};

impl World {
    /// Replaces versions and epochs by their ranks.
    pub(crate) fn rank(&mut self) {
        let mut versions = 0_u64;
        let mut epochs = 0_u64;
        self.each_version(&mut |version| versions |= 1 << *version);
        self.each_epoch(&mut |epoch| epochs |= 1 << *epoch);
        // Zero means "none", so it always maps to itself.
        let rank = |used: u64, number: u8| ((used | 1) & ((1 << number) - 1)).count_ones() as u8;
        let has_gaps = |used: u64| !((used | 1) + 1).is_power_of_two();
        if has_gaps(versions) {
            self.each_version(&mut |version| *version = rank(versions, *version));
        }
        if has_gaps(epochs) {
            self.each_epoch(&mut |epoch| *epoch = rank(epochs, *epoch));
        }
    }

    fn each_version(&mut self, visit: &mut impl FnMut(&mut Version)) {
        let mut record = |record: &mut Record| {
            visit(&mut record.version);
            if let Some(moving) = &mut record.moving {
                visit(&mut moving.id);
            }
            if let Some(from) = &mut record.from {
                visit(&mut from.of);
            }
        };
        record(&mut self.log);
        for host in self.hosts.iter_mut() {
            record(&mut host.view);
        }
        for host in &mut self.hosts {
            if let Lease::Granted { must } = &mut host.lease {
                visit(must);
            }
            if let Some(instance) = &mut host.instance {
                visit(&mut instance.of);
            }
            for id in &mut host.core.moves {
                visit(id);
            }
        }
        for message in self.messages.iter_mut().flatten() {
            visit(&mut message.of);
        }
        for proposal in self.proposals.iter_mut().flatten() {
            match proposal {
                Proposal::OfHost { expect, .. } | Proposal::Assign { expect, .. } => visit(expect),
            }
        }
    }

    fn each_epoch(&mut self, visit: &mut impl FnMut(&mut Epoch)) {
        let mut record = |record: &mut Record| {
            visit(&mut record.epoch);
            visit(&mut record.fence);
            visit(&mut record.since);
            if let Some(from) = &mut record.from {
                visit(&mut from.epoch);
                visit(&mut from.since);
            }
        };
        record(&mut self.log);
        for host in self.hosts.iter_mut() {
            record(&mut host.view);
        }
        for host in &mut self.hosts {
            if let Some(instance) = &mut host.instance {
                visit(&mut instance.epoch);
                visit(&mut instance.own);
                visit(&mut instance.fence);
            }
            for epoch in &mut host.core.epochs {
                visit(epoch);
            }
        }
        for call in &mut self.calls {
            visit(&mut call.epoch);
            visit(&mut call.fence);
        }
        visit(&mut self.store.fence);
        visit(&mut self.caller.known);
        visit(&mut self.caller.seen);
    }

    /// Returns the canonical representative of all states that differ only in the order of hosts and calls.
    #[must_use]
    pub fn canonical(&self) -> Self {
        const ORDERS: [[HostId; HOSTS]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        // Sort the hosts by a key that does not refer to other hosts, and break ties by choosing the smallest resulting
        // state.
        let keys: [u64; HOSTS] = std::array::from_fn(|host| self.key(host as HostId));
        let call = |number: usize| {
            let Call { stage, epoch, fence, excused, retried, applied } = self.calls[number];
            let stage = match stage {
                Stage::Inside { applied, term, .. } => Stage::Inside { host: 0, applied, term },
                other => other,
            };
            (stage, epoch, fence, excused, retried, applied)
        };
        let swaps = call(0) > call(1);
        let both = call(0) == call(1);
        let mut best: Option<Self> = None;
        for order in ORDERS {
            let mut sorted = [0; HOSTS];
            for (key, place) in keys.iter().zip(order) {
                sorted[usize::from(place)] = *key;
            }
            if !sorted.is_sorted() {
                continue;
            }
            for swap in [swaps, !swaps].into_iter().take(if both { 2 } else { 1 }) {
                let other = self.renumbered(order, swap);
                if best.as_ref().is_none_or(|best| other < *best) {
                    best = Some(other);
                }
            }
        }
        best.unwrap_or_else(|| self.clone())
    }

    /// Returns a sort key for a host that is independent of how the other hosts are numbered.
    fn key(&self, id: HostId) -> u64 {
        let is = |incarnation: Option<Incarnation>| incarnation.is_some_and(|incarnation| incarnation.host == id);
        let roles = |record: &Record| {
            let to = record.moving.map(|moving| moving.to);
            let from = record.from.map(|from| from.process);
            [is(record.owner), is(to), is(from)]
        };
        let host = &self.hosts[usize::from(id)];
        let instance = host.instance.map(|instance| Instance { content: 0, ..instance });
        let view = (host.view.version, host.view.epoch, host.view.fence, host.view.active);
        let own = (host.generation, host.up, host.lease, host.heard, view, instance, host.core, host.term);
        let inside = self.calls.iter().filter(|call| matches!(call.stage, Stage::Inside { host, .. } if host == id));
        let ends = self
            .messages
            .iter()
            .flatten()
            .map(|message| u8::from(is(Some(message.from))) + 8 * u8::from(is(Some(message.to))));
        let others = (inside.count(), ends.sum::<u8>());
        FixedState::default().hash_one((own, roles(&self.log), roles(&host.view), others))
    }

    /// Returns the state with each host `h` renumbered to `order[h]`, and with the two calls exchanged if `swap` is
    /// set.
    fn renumbered(&self, order: [HostId; HOSTS], swap: bool) -> Self {
        let content = |content: Content| if swap { (content & 1) << 1 | content >> 1 } else { content };
        let incarnation = |old: Incarnation| Incarnation { host: order[usize::from(old.host)], ..old };
        let record = |old: &Record| old.renamed(incarnation);
        let mut new = self.clone();
        new.log = record(&self.log);
        for (old, place) in self.hosts.iter().zip(order) {
            let host = &mut new.hosts[usize::from(place)];
            *host = Host { view: record(&old.view), ..*old };
            if let Some(instance) = &mut host.instance {
                instance.content = content(instance.content);
            }
        }
        for message in new.messages.iter_mut().flatten() {
            message.from = incarnation(message.from);
            message.to = incarnation(message.to);
            message.content = content(message.content);
        }
        for proposal in new.proposals.iter_mut().flatten() {
            if let Proposal::Assign { to, .. } = proposal {
                *to = incarnation(*to);
            }
        }
        new.messages.sort_unstable();
        new.proposals.sort_unstable();
        if swap {
            new.calls.swap(0, 1);
        }
        for call in &mut new.calls {
            if let Stage::Inside { host, .. } = &mut call.stage {
                *host = order[usize::from(*host)];
            }
        }
        new.store.content = content(self.store.content);
        new
    }
}
