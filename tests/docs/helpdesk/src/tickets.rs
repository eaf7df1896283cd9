use std::time::SystemTime;

use outpost::{Key, prelude::*};
use serde::{Deserialize, Serialize};

use crate::v1::{self, KeyedTickets, ListRequest, ListResponse};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ticket {
    pub subject: String,
    assignee: String,
    email_id: Option<String>,
    /// The time at which the ticket was opened, or `None` if it is not open.
    open_since: Option<SystemTime>,
}

/// The open tickets, ordered by assignee and then by time.
pub const OPEN: Index<Ticket, (String, SystemTime)> =
    Index::new("open", |ticket| Some((ticket.assignee.clone(), ticket.open_since?)));

pub const EMAIL: Index<Ticket, String> = Index::unique("email", |ticket| ticket.email_id.clone());

pub const MESSAGES: Collection<Ticket, u64, String> = Collection::new("messages");

pub struct Tickets {
    pub ctx: Context,
    pub queries: Queries<Ticket>,
}

impl KeyedTickets for Tickets {
    type State = Ticket;

    async fn open(&self, ticket: &mut Entity<Ticket>, request: v1::Ticket) -> Result<v1::Ticket, Status> {
        let v1::Ticket { subject, assignee, email_id, .. } = request.clone();
        **ticket = Ticket { subject, assignee, email_id, open_since: Some(self.ctx.now()) };
        ticket.cancel_expiry();
        Ok(request)
    }

    async fn reply(&self, ticket: &mut Entity<Ticket>, request: v1::ReplyRequest) -> Result<v1::History, Status> {
        if ticket.open_since.is_none() {
            return Err(Status::failed_precondition("the ticket is not open"));
        }
        MESSAGES.push(ticket, &request.text)?;
        let page = MESSAGES.query(ticket).descending().limit(10).await?;
        Ok(v1::History { latest: page.items.into_iter().map(|(_number, text)| text).collect() })
    }

    async fn close(&self, ticket: &mut Entity<Ticket>, _: v1::Ticket) -> Result<v1::Ticket, Status> {
        ticket.open_since = None;
        ticket.expire_after(std::time::Duration::from_secs(90 * 86_400))?;
        Ok(to_proto(ticket.key(), ticket.clone()))
    }

    async fn list(&self, request: ListRequest) -> Result<ListResponse, Status> {
        let newest = self.queries.index(OPEN).prefix(&request.assignee).descending();
        let page = newest.limit(request.page_size).after(&request.page_token).await?;
        let tickets = page.items.into_iter().map(|(key, ticket)| to_proto(&key, ticket)).collect();
        Ok(ListResponse { tickets, next_page_token: page.next_token })
    }
}

fn to_proto(key: &Key, ticket: Ticket) -> v1::Ticket {
    v1::Ticket { id: key.to_string(), subject: ticket.subject, assignee: ticket.assignee, email_id: ticket.email_id }
}
