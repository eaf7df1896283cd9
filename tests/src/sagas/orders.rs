//! The `orders` module, which runs the sagas.

use std::time::Duration;

use outpost::{Call, Entity, Outbox, Outcome, Queries, Reply};
use tonic::{Code, Status};

use super::{
    common::{
        Action, Effect, Ending, Hold, ListRequest, OrderPage, OrderRequest, OrderState, Phase, Plan, Received, Step,
        provider_server::ProviderCall,
    },
    fail_occasionally, postpone, previous,
    v1::{self, account_server::AccountCall, order_server::OrderCall},
};

/// Deadline of the `AWARD` step, which ends the call if its method is missing.
const AWARD_DEADLINE: Duration = Duration::from_secs(2);
/// Deadline of an `AWARD` step that is held, chosen so that it normally outlasts the rollback.
const HELD_AWARD_DEADLINE: Duration = Duration::from_secs(20);

type Order = Entity<OrderState>;

pub(super) struct Orders {
    pub(super) queries: Queries<OrderState>,
    pub(super) outbox: Outbox,
    pub(super) has_award: bool,
}

impl Orders {
    fn start(&self, order: &mut Order, plan: Plan) -> Result<(), Status> {
        if order.plan.is_some() {
            return Ok(());
        }
        order.plan = Some(plan);
        self.send(order, Step::Reserve)
    }

    fn send(&self, order: &mut Order, step: Step) -> Result<(), Status> {
        order.push_sent(step);
        let plan = order.plan.unwrap_or_default();
        // Most steps have no deadline, so that a lost call leaves its order stuck.
        let mut call = call_for(plan, step);
        if step == plan.racing_step() {
            call = call.within(Duration::from_millis(plan.deadline_ms));
        } else if step == Step::Award {
            call = call.within(if plan.hold() == Hold::NoHold { AWARD_DEADLINE } else { HELD_AWARD_DEADLINE });
        }
        self.outbox.send(order, call)
    }

    /// Records a reply and sends the next step. Duplicates are deliberately not filtered out.
    fn advance(&self, order: &mut Order, reply: Received) -> Result<(), Status> {
        order.replies.push(reply);
        match reply.step() {
            Step::Release | Step::Refund | Step::Cancel | Step::NoStep => {}
            // The loyalty point is optional, so the order is complete either way.
            Step::Award => order.set_phase(Phase::Completed),
            _ if reply.ending() != Ending::Done => self.compensate(order)?,
            Step::Reserve => self.send(order, Step::Pay)?,
            Step::Pay => self.send(order, Step::Ship)?,
            Step::Ship => self.send(order, Step::Settle)?,
            Step::Settle if self.has_award => self.send(order, Step::Award)?,
            Step::Settle => order.set_phase(Phase::Completed),
        }
        if order.phase() == Phase::Compensating && order.replies.len() >= order.sent.len() {
            order.set_phase(Phase::Cancelled);
        }
        fail_occasionally()
    }

    /// Undoes all steps that may have taken effect, concurrently. This relies on `Failed` steps having no effect.
    fn compensate(&self, order: &mut Order) -> Result<(), Status> {
        order.set_phase(Phase::Compensating);
        for reply in order.replies.clone() {
            match reply.step() {
                _ if reply.ending() == Ending::Failed => {}
                Step::Reserve => self.send(order, Step::Release)?,
                Step::Pay => self.send(order, Step::Refund)?,
                Step::Ship => self.send(order, Step::Cancel)?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn page(&self, request: ListRequest) -> Result<OrderPage, Status> {
        let page = self.queries.keys(request.prefix.as_str()).limit(500).after(&request.token).await?;
        Ok(OrderPage { orders: page.items.into_iter().map(|(_, order)| order).collect(), next_token: page.next_token })
    }
}

/// Returns the call for a step. A call only contains method paths, so both versions can use the same constructors.
fn call_for(plan: Plan, step: Step) -> Call {
    let action = Action { account: plan.account(step), step: step.into(), plan: Some(plan) };
    match step {
        Step::Reserve | Step::Pay => AccountCall::withdraw(&action).reply_to(OrderCall::withdrawn).untyped(),
        Step::Settle | Step::Release | Step::Refund => {
            AccountCall::deposit(&action).reply_to(OrderCall::deposited).untyped()
        }
        Step::Award => AccountCall::award(&action).reply_to(OrderCall::awarded).untyped(),
        Step::Ship => ProviderCall::ship(&action).reply_to(OrderCall::shipped).untyped(),
        Step::Cancel => ProviderCall::cancel(&action).reply_to(OrderCall::cancelled).untyped(),
        Step::NoStep => unreachable!("an order only sends real steps"),
    }
}

fn received<T>(step: Step, outcome: &Outcome<T>) -> Received {
    let (ending, code) = match outcome {
        Outcome::Done(_) => (Ending::Done, Code::Ok),
        Outcome::Failed(status) => (Ending::Failed, status.code()),
        Outcome::Unknown(status) => (Ending::Unknown, status.code()),
    };
    Received { step: step.into(), ending: ending.into(), code: code.into(), ..Received::default() }
}

fn from_account(reply: &Reply<Action, Effect>) -> Received {
    let receipt = if let Outcome::Done(effect) = reply.outcome { Some(effect) } else { None };
    Received { receipt, ..received(reply.request.step(), &reply.outcome) }
}

fn from_provider(reply: &Reply<Action, ()>) -> Received {
    received(reply.request.step(), &reply.outcome)
}

/// Converts a reply to the "*" method. A reply for any step but `AWARD` is recorded in a way that fails the test.
fn from_fallback(reply: &Reply<(), ()>) -> Received {
    let step = if reply.method == "/saga.v1.Account/Award" { Step::Award } else { Step::NoStep };
    Received { is_fallback: true, ..received(step, &reply.outcome) }
}

impl v1::order_server::KeyedOrder for Orders {
    type State = OrderState;

    async fn place(&self, order: &mut Order, plan: Plan) -> Result<(), Status> {
        self.start(order, plan)
    }

    async fn get(&self, order: &Order, _: OrderRequest) -> Result<OrderState, Status> {
        Ok(OrderState::clone(order))
    }

    async fn list(&self, request: ListRequest) -> Result<OrderPage, Status> {
        self.page(request).await
    }

    async fn withdrawn(&self, order: &mut Order, reply: Reply<Action, Effect>) -> Result<(), Status> {
        self.advance(order, from_account(&reply))
    }

    async fn deposited(&self, order: &mut Order, reply: Reply<Action, Effect>) -> Result<(), Status> {
        self.advance(order, from_account(&reply))
    }

    async fn shipped(&self, order: &mut Order, reply: Reply<Action, ()>) -> Result<(), Status> {
        self.advance(order, from_provider(&reply))
    }

    async fn cancelled(&self, order: &mut Order, reply: Reply<Action, ()>) -> Result<(), Status> {
        self.advance(order, from_provider(&reply))
    }

    async fn awarded(&self, order: &mut Order, reply: Reply<Action, Effect>) -> Result<(), Status> {
        if order.plan.unwrap_or_default().hold() != Hold::NoHold {
            return Err(postpone(Duration::from_millis(500)));
        }
        self.advance(order, from_account(&reply))
    }

    async fn unknown_step(&self, order: &mut Order, reply: Reply<(), ()>) -> Result<(), Status> {
        self.advance(order, from_fallback(&reply))
    }
}

impl previous::order_server::KeyedOrder for Orders {
    type State = OrderState;

    async fn place(&self, order: &mut Order, plan: Plan) -> Result<(), Status> {
        self.start(order, plan)
    }

    async fn get(&self, order: &Order, _: OrderRequest) -> Result<OrderState, Status> {
        Ok(OrderState::clone(order))
    }

    async fn list(&self, request: ListRequest) -> Result<OrderPage, Status> {
        self.page(request).await
    }

    async fn withdrawn(&self, order: &mut Order, reply: Reply<Action, Effect>) -> Result<(), Status> {
        self.advance(order, from_account(&reply))
    }

    async fn deposited(&self, order: &mut Order, reply: Reply<Action, Effect>) -> Result<(), Status> {
        self.advance(order, from_account(&reply))
    }

    async fn shipped(&self, order: &mut Order, reply: Reply<Action, ()>) -> Result<(), Status> {
        self.advance(order, from_provider(&reply))
    }

    async fn cancelled(&self, order: &mut Order, reply: Reply<Action, ()>) -> Result<(), Status> {
        self.advance(order, from_provider(&reply))
    }

    async fn unknown_step(&self, order: &mut Order, reply: Reply<(), ()>) -> Result<(), Status> {
        self.advance(order, from_fallback(&reply))
    }
}
