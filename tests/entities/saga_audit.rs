//! Compares the replies that the orders received with the effects at the receivers.

use std::collections::{BTreeMap, BTreeSet};

use outpost_tests::sagas::common::{AccountState, Effect, Ending, Hold, OrderState, Phase, Plan, Received, Step};
use tonic::Code;

/// A situation that the test must have produced at least once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    CompletedOrder,
    RefundedOrder,
    AccountRefused,
    AccountBeatDeadline,
    /// The method of an account returned `Ok`, but the deadline won the race.
    AccountMissedDeadline,
    ProviderRefused,
    /// The provider shipped the order, but the outcome was unknown.
    ProviderTimedOut,
    AwardDone,
    /// The previous version received the reply to a successful `AWARD` step.
    FallbackDone,
    /// The previous version received the reply to an `AWARD` step that reached its deadline.
    FallbackTimedOut,
}

impl Case {
    const ALL: [Self; 10] = [
        Self::CompletedOrder,
        Self::RefundedOrder,
        Self::AccountRefused,
        Self::AccountBeatDeadline,
        Self::AccountMissedDeadline,
        Self::ProviderRefused,
        Self::ProviderTimedOut,
        Self::AwardDone,
        Self::FallbackDone,
        Self::FallbackTimedOut,
    ];
}

/// The number of times that each case occurred.
#[derive(Debug)]
pub(crate) struct Coverage(BTreeMap<Case, usize>);

impl Coverage {
    pub(crate) fn assert_complete(&self) {
        for case in Case::ALL {
            assert!(self.0.contains_key(&case), "the test should have produced {case:?}");
        }
    }
}

/// The final state of the application.
pub(crate) struct Audit {
    orders: Vec<OrderState>,
    accounts: Vec<AccountState>,
    /// The committed changes to the accounts, by order number and step.
    effects: BTreeMap<(u64, Step), Effect>,
    /// The calls that the provider executed, and the racing steps that ran to their end at an account.
    journal: BTreeSet<(u64, Step)>,
}

impl Audit {
    pub(crate) fn new(orders: Vec<OrderState>, accounts: Vec<AccountState>, journal: BTreeSet<(u64, Step)>) -> Self {
        let mut effects = BTreeMap::new();
        for effect in accounts.iter().flat_map(|account| &account.effects) {
            let earlier = effects.insert((effect.order, effect.step()), *effect);
            assert!(earlier.is_none(), "a step should only take effect once: {earlier:?} and {effect:?}");
        }
        Self { orders, accounts, effects, journal }
    }

    pub(crate) fn orders(&self) -> usize {
        self.orders.len()
    }

    pub(crate) fn check(&self) {
        for order in &self.orders {
            self.check_order(order);
        }
        self.check_balances();
    }

    fn has_effect(&self, number: u64, step: Step) -> bool {
        if is_provider_step(step) {
            self.journal.contains(&(number, step))
        } else {
            self.effects.contains_key(&(number, step))
        }
    }

    fn check_order(&self, order: &OrderState) {
        let plan = order.plan.unwrap();
        assert!(matches!(order.phase(), Phase::Completed | Phase::Cancelled), "the order is stuck: {order:?}");
        let sent: BTreeSet<Step> = order.sent().collect();
        let mut replied: Vec<Step> = order.replies.iter().map(Received::step).collect();
        replied.sort_unstable();
        assert!(sent.iter().eq(&replied), "each call should get exactly one reply (INV-25): {order:?}");

        for reply in &order.replies {
            let step = reply.step();
            let has_effect = self.has_effect(plan.number, step);
            match reply.ending() {
                Ending::Done => assert!(has_effect, "{step:?} succeeded, but had no effect: {order:?}"),
                Ending::Failed => assert!(!has_effect, "{step:?} failed, but took effect (INV-26): {order:?}"),
                Ending::Unknown => assert_eq!(step, Step::Ship, "the outcome should be known: {order:?}"),
            }
            if let Some(receipt) = reply.receipt {
                let committed = self.effects[&(plan.number, step)];
                assert_eq!(receipt, committed, "the response should come from the committed attempt: {order:?}");
            }
            assert!(is_explained(&plan, reply), "{step:?} had no reason to fail: {order:?}");
            if step == Step::Award && plan.hold() != Hold::NoHold {
                assert!(reply.is_fallback, "the fallback method should have received the reply: {order:?}");
            }
        }

        let is_shipped = self.has_effect(plan.number, Step::Ship) && !self.has_effect(plan.number, Step::Cancel);
        assert_eq!(is_shipped, order.phase() == Phase::Completed, "only completed orders should ship: {order:?}");
    }

    /// Checks that the balances are the result of the completed orders alone.
    fn check_balances(&self) {
        let mut expected: BTreeMap<String, i64> = BTreeMap::new();
        for order in self.orders.iter().filter(|order| order.phase() == Phase::Completed) {
            let plan = order.plan.unwrap();
            let mut steps = vec![Step::Reserve, Step::Pay, Step::Settle];
            if order.replies.iter().any(|reply| reply.step() == Step::Award && reply.ending() == Ending::Done) {
                steps.push(Step::Award);
            }
            for step in steps {
                *expected.entry(plan.account(step)).or_default() += plan.amount(step);
            }
        }
        let mut money = 0;
        for account in &self.accounts {
            assert_eq!(account.balance, expected.remove(&account.name).unwrap_or(0), "wrong balance: {account:?}");
            if account.name.starts_with("customer/") || account.name.starts_with("merchant/") {
                money += account.balance;
            }
        }
        assert!(expected.is_empty(), "these accounts should exist: {expected:?}");
        assert_eq!(money, 0, "the merchants should have received exactly what the customers paid");
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let mut counts = BTreeMap::new();
        for order in &self.orders {
            let plan = order.plan.unwrap();
            let mut cases: Vec<Case> = order.replies.iter().filter_map(|reply| self.classify(&plan, reply)).collect();
            if order.phase() == Phase::Completed {
                cases.push(Case::CompletedOrder);
            }
            for case in cases {
                *counts.entry(case).or_default() += 1;
            }
        }
        Coverage(counts)
    }

    fn classify(&self, plan: &Plan, reply: &Received) -> Option<Case> {
        let step = reply.step();
        let has_run = self.journal.contains(&(plan.number, step));
        let is_refusal = Code::from(reply.code) == Code::FailedPrecondition;
        Some(match (step, reply.ending()) {
            (Step::Award, Ending::Done) if reply.is_fallback => Case::FallbackDone,
            (Step::Award, Ending::Failed) if reply.is_fallback => Case::FallbackTimedOut,
            (Step::Award, Ending::Done) => Case::AwardDone,
            (Step::Refund, _) => Case::RefundedOrder,
            (Step::Ship, Ending::Failed) if is_refusal => Case::ProviderRefused,
            (Step::Ship, Ending::Unknown) if has_run => Case::ProviderTimedOut,
            (Step::Ship | Step::Cancel, _) => return None,
            (_, Ending::Failed) if is_refusal => Case::AccountRefused,
            (_, Ending::Failed) if has_run => Case::AccountMissedDeadline,
            (_, Ending::Done) if has_run => Case::AccountBeatDeadline,
            _ => return None,
        })
    }
}

fn is_provider_step(step: Step) -> bool {
    matches!(step, Step::Ship | Step::Cancel)
}

/// Returns `true` if a call succeeded, was refused or reached its deadline. A fault must never end a call.
fn is_explained(plan: &Plan, reply: &Received) -> bool {
    let step = reply.step();
    match Code::from(reply.code) {
        Code::Ok => step != plan.refused_step(),
        // Any payment can be refused for insufficient funds.
        Code::FailedPrecondition => step == plan.refused_step() || step == Step::Pay,
        Code::DeadlineExceeded => step == plan.racing_step() || step == Step::Award,
        _ => false,
    }
}
