//! Tickets and their conversations.

use outpost::{Token, prelude::*};

use crate::{require, team_of, unix_time, v1::*};

/// The lists that a ticket appears in, ordered by the time of its last update.
pub const LISTS: Index<Ticket, (String, u64)> = Index::many("lists", |ticket| {
    let status = if ticket.closed { "closed" } else { "open" };
    let mut lists = vec![(team_of(&ticket.id) + status, ticket.updated)];
    if !ticket.closed && !ticket.assignee.is_empty() {
        lists.push((format!("{}/assigned", ticket.assignee), ticket.updated));
    }
    lists
});
pub const MESSAGES: Collection<Ticket, u64, Message> = Collection::new("messages");

pub fn module() -> Module {
    let tickets = Module::entities("tickets", |ctx, activity| Tickets { ctx, activity });
    tickets.index(LISTS).collection(MESSAGES).readable_by(["site"])
}

struct Tickets {
    ctx: Context,
    activity: Topic<Activity>,
}

impl Tickets {
    fn changed(&self, ticket: &mut Entity<Ticket>, text: String) -> Result<(), Status> {
        ticket.updated = unix_time(&self.ctx).as_millis() as u64;
        self.activity.publish(ticket, &Activity { id: team_of(&ticket.id), text })
    }
}

impl KeyedTickets for Tickets {
    type State = Ticket;

    async fn post(&self, ticket: &mut Entity<Ticket>, Message { id, text, .. }: Message) -> Result<(), Status> {
        require(!text.trim().is_empty() && text.len() <= 10_000, "A message must have 1 to 10,000 characters.")?;
        if !ticket.exists() {
            **ticket = Ticket { id, subject: text.chars().take(100).collect(), ..Ticket::default() };
        }
        let author: String = Token::current()?.claim("name").unwrap_or_default();
        self.changed(ticket, format!("{author} wrote: {text}"))?;
        MESSAGES.push(ticket, &Message { author, text, ..Message::default() }).map(drop)
    }

    async fn update(&self, ticket: &mut Entity<Ticket>, request: Ticket) -> Result<(), Status> {
        ticket.must_exist()?;
        require(request.assignee.is_empty() || team_of(&request.assignee) == team_of(&ticket.id), "Unknown assignee.")?;
        ticket.closed = request.closed;
        ticket.assignee = request.assignee;
        self.changed(ticket, format!("\"{}\" was updated", ticket.subject))
    }
}
