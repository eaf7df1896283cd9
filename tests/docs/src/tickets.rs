//! Rust services for doctests.

use outpost::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Ticket {
    pub is_closed: bool,
    pub messages: Vec<String>,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize, Refusal)]
pub enum PostError {
    #[error("the ticket is closed")]
    #[refusal(status = 409)]
    Closed,
    #[error("the message has {length} characters; the limit is 4,000")]
    TooLong { length: usize },
}

pub struct Tickets;

#[outpost::service]
impl Tickets {
    pub async fn post(&self, ticket: &mut Entity<Ticket>, author: String, text: String) -> Result<usize, PostError> {
        if ticket.is_closed {
            return Err(PostError::Closed);
        }
        ticket.messages.push(format!("{author}: {text}"));
        Ok(ticket.messages.len())
    }
}

pub struct Mail;

#[outpost::service]
impl Mail {
    pub async fn send(&self, to: String, text: String) {
        println!("to {to}: {text}");
    }
}
