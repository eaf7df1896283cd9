//! Tenants. Onboarding is a saga: charge the card, wait for a day, and refund it if the fraud review fails.

use outpost::{Cron, prelude::*};

use crate::{DAY, require, v1::*};

pub fn module() -> Module {
    Module::entities("teams", Teams).readable_by(["site"])
}

struct Teams(Outbox<ProvidersHandle>);

impl Teams {
    fn mail(&self, team: &mut Entity<Team>, text: String) -> Result<(), Status> {
        self.0.send(team, ProvidersCall::mail(&Notice { to: team.email.clone(), text }).unordered())
    }

    fn refund(&self, team: &mut Entity<Team>) -> Result<(), Status> {
        team.set_plan(Plan::Refunded);
        self.0.send(team, ProvidersCall::refund(team))?;
        self.mail(team, "We could not verify your payment, and have refunded it.".into())
    }
}

impl KeyedTeams for Teams {
    type State = Team;

    async fn start(&self, team: &mut Entity<Team>, Team { id, name, email, card, .. }: Team) -> Result<(), Status> {
        **team = Team { id, name, email, card, ..team.clone() }; // Other calls can arrive first, so keep their changes.
        team.remind("digest", TeamsCall::send_digest(team).cron(&Cron::new("0 3 * * *", "UTC")?))?;
        self.0.send(team, ProvidersCall::charge(team).within(DAY).reply_to(TeamsCall::charged))
    }

    async fn charged(&self, team: &mut Entity<Team>, reply: Reply<Team, ()>) -> Result<(), Status> {
        match reply.outcome {
            Outcome::Done(()) => {
                team.set_plan(Plan::InReview);
                self.0.send(team, ProvidersCall::review(team).after(DAY).within(DAY).reply_to(TeamsCall::reviewed))?;
            }
            Outcome::Failed(_) => team.set_plan(Plan::Declined),
            Outcome::Unknown(_) => self.refund(team)?,
        }
        Ok(())
    }

    async fn reviewed(&self, team: &mut Entity<Team>, reply: Reply<Team, ()>) -> Result<(), Status> {
        let Outcome::Done(()) = reply.outcome else { return self.refund(team) };
        team.set_plan(Plan::Active);
        self.mail(team, "Your subscription is active.".into())
    }

    async fn set_webhook(&self, team: &mut Entity<Team>, request: Team) -> Result<(), Status> {
        require(request.webhook.len() <= 2000, "The URL is too long.")?;
        team.webhook = request.webhook;
        Ok(())
    }

    async fn record(&self, team: &mut Entity<Team>, Activity { text, .. }: Activity) -> Result<(), Status> {
        team.changes_since_digest += 1;
        if !team.webhook.is_empty() {
            self.0.send(team, ProvidersCall::webhook(&Notice { to: team.webhook.clone(), text }).within(DAY))?;
        }
        Ok(())
    }

    async fn send_digest(&self, team: &mut Entity<Team>, _: Team) -> Result<(), Status> {
        match std::mem::take(&mut team.changes_since_digest) {
            0 => Ok(()),
            changes => self.mail(team, format!("Ticket updates since your last digest: {changes}")),
        }
    }
}
