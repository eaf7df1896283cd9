//! The `billing` module, which charges a new team, and reviews the payment a day later.
//!
//! ```text
//! Pending ── charge ─┬─▶ InReview ── review ─┬─▶ Active
//!                    └─▶ Declined            └─▶ Refunded
//! ```
//!
//! Each step is a job, which commits the new state together with the next job.

mod page;
mod subscription;

use std::time::Duration;

use outpost::Queue;
use outpost::prelude::*;

use crate::accounts::TeamCreated;
use crate::changes::{Change, Changes};
use crate::ids::TeamId;
use crate::mail::{MailCall, MailHandle};
use crate::payments::{CardToken, Charge, ChargeId, PaymentsCall, PaymentsHandle};
use subscription::SubscriptionState;

const REVIEW_DELAY: Duration = Duration::from_hours(24);
/// No table stores the card token, but the arguments of two jobs do, so delete those early.
const CARD_RETENTION: Duration = Duration::from_mins(1);

pub fn module() -> Module {
    Module::service("billing", |billing: Billing| billing)
        .schema("billing", outpost::migrate!("migrations/billing"))
        .queue(Queue::of::<BillingOnTeamCreatedArgs>().retention(CARD_RETENTION))
        .queue(Queue::of::<BillingChargeArgs>().retention(CARD_RETENTION))
        .routes(page::router)
        .at("/billing")
}

#[derive(Dependencies)]
struct Billing {
    db: Db,
    changes: Changes,
    payments: PaymentsHandle,
    jobs: JobQueue<(BillingHandle, PaymentsHandle, MailHandle)>,
}

#[outpost::service]
impl Billing {
    #[subscribe]
    pub async fn on_team_created(&self, tx: &mut Tx, event: TeamCreated) -> outpost::Result<()> {
        if subscription::create(tx, event.team).await? {
            self.jobs
                .enqueue_in(tx, BillingCall::charge(event.team, event.card))?;
        }
        Ok(())
    }

    /// Charges the card. The transaction begins afterwards, so a slow provider holds no connection.
    pub async fn charge(&self, team: TeamId, card: CardToken) -> outpost::Result<()> {
        let charge = self.payments.charge(team, card).await?;

        let mut tx = self.db.begin().await?;
        let state = subscription::lock(&mut tx, team).await?;
        match (state, charge) {
            (Some(SubscriptionState::Pending), Charge::Paid(charge)) => {
                self.set_state(&mut tx, team, SubscriptionState::InReview)
                    .await?;
                let review = BillingCall::review(team, charge).after(REVIEW_DELAY);
                self.jobs.enqueue_in(&mut tx, review)?;
            }
            (Some(SubscriptionState::Pending), Charge::Declined) => {
                self.set_state(&mut tx, team, SubscriptionState::Declined)
                    .await?;
            }
            // The team has been deleted.
            (None, Charge::Paid(charge)) => {
                self.jobs
                    .enqueue_in(&mut tx, PaymentsCall::refund(charge))?;
            }
            // An earlier attempt has recorded the result, or there is nothing to refund.
            (Some(_), _) | (None, Charge::Declined) => {}
        }
        Ok(tx.commit().await?)
    }

    /// Activates the subscription, or refunds the payment if it is fraudulent or the team is gone.
    pub async fn review(&self, team: TeamId, charge: ChargeId) -> outpost::Result<()> {
        let is_fraudulent = self.payments.is_fraudulent(charge.clone()).await?;

        let mut tx = self.db.begin().await?;
        match subscription::lock(&mut tx, team).await? {
            Some(SubscriptionState::InReview) if is_fraudulent => {
                self.set_state(&mut tx, team, SubscriptionState::Refunded)
                    .await?;
                self.jobs
                    .enqueue_in(&mut tx, PaymentsCall::refund(charge))?;
                let text = "We could not verify your payment, and have refunded it.";
                self.mail_owner(&mut tx, team, text).await?;
            }
            Some(SubscriptionState::InReview) => {
                self.set_state(&mut tx, team, SubscriptionState::Active)
                    .await?;
                self.mail_owner(&mut tx, team, "Your subscription is active.")
                    .await?;
            }
            None => {
                self.jobs
                    .enqueue_in(&mut tx, PaymentsCall::refund(charge))?;
            }
            // An earlier attempt has recorded the result.
            Some(_) => {}
        }
        Ok(tx.commit().await?)
    }

    async fn set_state(
        &self,
        tx: &mut Tx,
        team: TeamId,
        state: SubscriptionState,
    ) -> outpost::Result<()> {
        subscription::update(tx, team, state).await?;
        Ok(self.changes.send_in(tx, &Change::Subscription(team), ())?)
    }

    async fn mail_owner(&self, tx: &mut Tx, team: TeamId, text: &str) -> outpost::Result<()> {
        let email = sqlx::query_scalar!(
            r#"SELECT email AS "email!" FROM accounts.owners WHERE team_id = $1"#,
            team as TeamId,
        )
        .fetch_one(&mut **tx)
        .await?;
        self.jobs
            .enqueue_in(tx, MailCall::send(email, text.to_owned()))?;
        Ok(())
    }
}
