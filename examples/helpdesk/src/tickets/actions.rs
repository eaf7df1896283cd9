//! The forms that change a ticket. Each commits its rows, its event and its broadcasts together.

use askama::Template;
use axum::extract::{Extension, Path, State};
use axum::response::Redirect;
use outpost::prelude::*;
use serde::Deserialize;

use super::{Action, Routes, TicketStatus, TicketUpdated};
use crate::accounts::User;
use crate::changes::Change;
use crate::error::{self, Error};
use crate::ids::{TeamId, TicketId, UserId};
use crate::input::{self, Input};
use crate::page::{self, Page};

const MAX_SUBJECT: usize = 200;
const MAX_MESSAGE: usize = 10_000;

#[derive(Template)]
#[template(path = "new_ticket.html")]
struct NewTicketPage {
    user: User,
}

pub async fn new_ticket_page(Extension(user): Extension<User>) -> Page {
    page::render(&NewTicketPage { user })
}

#[derive(Deserialize)]
pub struct TicketForm {
    subject: String,
    text: String,
}

pub async fn open(
    State(routes): State<Routes>,
    Extension(user): Extension<User>,
    Input(form): Input<TicketForm>,
) -> web::Result<Redirect> {
    let subject = input::line("subject", &form.subject, MAX_SUBJECT)?;
    let text = input::text("description", &form.text, MAX_MESSAGE)?;

    let mut tx = routes.db.begin().await?;
    let id = sqlx::query_scalar!(
        r#"INSERT INTO tickets.tickets (team_id, subject) VALUES ($1, $2)
           RETURNING id AS "id: TicketId""#,
        user.team as TeamId,
        subject,
    )
    .fetch_one(&mut *tx)
    .await
    .map_err(error::from_insert)?;
    insert_message(&mut tx, &user, id, &text).await?;
    announce(&routes, &mut tx, &user, id, subject, Action::Opened)?;
    tx.commit().await?;
    Ok(redirect_to(id))
}

#[derive(Deserialize)]
pub struct ReplyForm {
    text: String,
}

pub async fn reply(
    State(routes): State<Routes>,
    Extension(user): Extension<User>,
    Path(id): Path<TicketId>,
    Input(form): Input<ReplyForm>,
) -> web::Result<Redirect> {
    let text = input::text("message", &form.text, MAX_MESSAGE)?;

    let mut tx = routes.db.begin().await?;
    let subject = sqlx::query_scalar!(
        "UPDATE tickets.tickets
         SET first_reply_at = coalesce(first_reply_at, now()),
             first_responder_id = coalesce(first_responder_id, $3),
             updated_at = now(), revision = DEFAULT
         WHERE team_id = $1 AND id = $2
         RETURNING subject",
        user.team as TeamId,
        id as TicketId,
        user.id as UserId,
    )
    .fetch_optional(&mut *tx)
    .await?
    .ok_or(Error::TicketNotFound(id))?;
    insert_message(&mut tx, &user, id, &text).await?;
    announce(&routes, &mut tx, &user, id, subject, Action::Replied)?;
    tx.commit().await?;
    Ok(redirect_to(id))
}

#[derive(Deserialize)]
pub struct StatusForm {
    status: TicketStatus,
}

pub async fn set_status(
    State(routes): State<Routes>,
    Extension(user): Extension<User>,
    Path(id): Path<TicketId>,
    Input(form): Input<StatusForm>,
) -> web::Result<Redirect> {
    let mut tx = routes.db.begin().await?;
    let subject = sqlx::query_scalar!(
        "UPDATE tickets.tickets SET status = $3, updated_at = now(), revision = DEFAULT
         WHERE team_id = $1 AND id = $2
         RETURNING subject",
        user.team as TeamId,
        id as TicketId,
        form.status as TicketStatus,
    )
    .fetch_optional(&mut *tx)
    .await?
    .ok_or(Error::TicketNotFound(id))?;
    let action = match form.status {
        TicketStatus::Open => Action::Reopened,
        TicketStatus::Closed => Action::Closed,
    };
    announce(&routes, &mut tx, &user, id, subject, action)?;
    tx.commit().await?;
    Ok(redirect_to(id))
}

#[derive(Deserialize)]
pub struct AssigneeForm {
    /// The ID of a user, or nothing to unassign the ticket.
    assignee: String,
}

pub async fn assign(
    State(routes): State<Routes>,
    Extension(user): Extension<User>,
    Path(id): Path<TicketId>,
    Input(form): Input<AssigneeForm>,
) -> web::Result<Redirect> {
    let assignee = match form.assignee.as_str() {
        "" => None,
        member => Some(find_member(&routes.db, user.team, member).await?),
    };

    let mut tx = routes.db.begin().await?;
    let subject = sqlx::query_scalar!(
        "UPDATE tickets.tickets SET assignee_id = $3, updated_at = now(), revision = DEFAULT
         WHERE team_id = $1 AND id = $2
         RETURNING subject",
        user.team as TeamId,
        id as TicketId,
        assignee as Option<UserId>,
    )
    .fetch_optional(&mut *tx)
    .await?
    .ok_or(Error::TicketNotFound(id))?;
    announce(&routes, &mut tx, &user, id, subject, Action::Assigned)?;
    tx.commit().await?;
    Ok(redirect_to(id))
}

async fn find_member(db: &Db, team: TeamId, id: &str) -> web::Result<UserId> {
    let id = UserId(id.parse().map_err(|_| Error::UnknownAssignee)?);
    let member = sqlx::query_scalar!(
        r#"SELECT id AS "id!: UserId" FROM accounts.members WHERE team_id = $1 AND id = $2"#,
        team as TeamId,
        id as UserId,
    )
    .fetch_optional(db)
    .await?;
    Ok(member.ok_or(Error::UnknownAssignee)?)
}

async fn insert_message(
    tx: &mut Tx,
    author: &User,
    ticket: TicketId,
    text: &str,
) -> sqlx::Result<()> {
    sqlx::query!(
        "INSERT INTO tickets.messages (team_id, ticket_id, author_id, text)
         VALUES ($1, $2, $3, $4)",
        author.team as TeamId,
        ticket as TicketId,
        author.id as UserId,
        text,
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// Notifies other modules and open pages of a change, once `tx` has committed.
fn announce(
    routes: &Routes,
    tx: &mut Tx,
    user: &User,
    ticket: TicketId,
    subject: String,
    action: Action,
) -> web::Result<()> {
    let event = TicketUpdated {
        team: user.team,
        ticket,
        subject,
        action,
        actor: user.name.clone(),
    };
    routes.updates.publish(tx, &event)?;
    routes.changes.send_in(tx, &Change::Ticket(ticket), ())?;
    routes
        .changes
        .send_in(tx, &Change::AnyTicket(user.team), ())?;
    Ok(())
}

fn redirect_to(ticket: TicketId) -> Redirect {
    Redirect::to(&format!("/tickets/{ticket}"))
}
