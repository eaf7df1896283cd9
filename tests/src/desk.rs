//! A small help desk that uses every feature of Rust services.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "the tests explain the fixture"
)]

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    extract::{Path, State},
    routing::post,
};
use futures_util::{StreamExt as _, stream};
use outpost::{CallMetadata, Event, Key, Queue, Result, Streaming, prelude::*};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster::{Setup, TestCluster, nodes};

pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub struct Ticket {
    pub messages: Vec<Message>,
    pub is_closed: bool,
    /// How each survey ended.
    pub surveys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Message {
    pub author: Uuid,
    pub body: Body,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Body {
    Empty,
    Text(String),
    Form { fields: serde_json::Value },
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize, Refusal)]
pub enum PostError {
    #[error("the ticket is closed")]
    #[refusal(status = 409)]
    Closed,
    #[error("the message has {length} characters")]
    TooLong { length: usize },
    #[error(transparent)]
    Mail(#[from] MailError),
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize, Refusal)]
#[refusal(status = 422)]
pub enum MailError {
    #[error("`{0}` is not an address")]
    BadAddress(String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
pub struct Posted {
    pub author: Uuid,
    pub number: usize,
}

#[derive(Dependencies)]
pub struct Tickets {
    mail: MailHandle,
    outbox: Outbox<MailHandle>,
    events: Topic<Posted>,
    live: Broadcast<Posted>,
    tickets: Queries<Ticket>,
}

/// Support tickets.
#[outpost::service]
impl Tickets {
    /// Returns the whole ticket.
    pub async fn get(&self, ticket: &Entity<Ticket>) -> Ticket {
        Ticket::clone(ticket)
    }

    /// Adds a message, and returns its number.
    pub async fn post(
        &self,
        ticket: &mut Entity<Ticket>,
        author: Uuid,
        body: Body,
        cc: Option<String>,
    ) -> Result<usize, PostError> {
        // Refusing after the change shows whether it is rolled back.
        ticket.messages.push(Message { author, body: body.clone() });
        let number = ticket.messages.len();
        self.events.publish(ticket, &Posted { author, number })?;
        self.live.send(ticket.key(), Posted { author, number })?;
        if ticket.is_closed {
            return Err(PostError::Closed.into());
        }
        if let Body::Text(text) = body
            && text.len() > 100
        {
            return Err(PostError::TooLong { length: text.len() }.into());
        }
        if let Some(address) = cc {
            self.mail.send(address, format!("message {number}")).await?;
        }
        Ok(number)
    }

    pub async fn close(&self, ticket: &mut Entity<Ticket>) {
        ticket.is_closed = true;
    }

    pub async fn close_later(&self, ticket: &mut Entity<Ticket>) -> Result<()> {
        Ok(ticket.remind("close", TicketsCall::close(ticket.key()).after(DAY))?)
    }

    pub async fn survey(&self, ticket: &mut Entity<Ticket>, address: String) -> Result<()> {
        let call = MailCall::send(address, "How did we do?".to_owned()).reply_to(TicketsCall::surveyed);
        Ok(self.outbox.send(ticket, call)?)
    }

    pub async fn surveyed(&self, ticket: &mut Entity<Ticket>, reply: Reply<MailSendArgs, usize>) {
        let outcome = match reply.outcome {
            Outcome::Done(number) => format!("sent as {number}"),
            Outcome::Failed(status) | Outcome::Unknown(status) => format!("{:?}", MailError::from_status(&status)),
        };
        ticket.surveys.push(format!("{}: {outcome}", reply.request.to));
    }

    /// Streams the numbers of a ticket's messages, and keeps waiting for more.
    #[resume(after = *item)]
    pub async fn follow(&self, key: Key, after: usize) -> Streaming<usize> {
        let mut sent = after;
        Streaming::new(self.tickets.watch(&key).flat_map(move |ticket| {
            let count = ticket.ok().flatten().map_or(0, |ticket| ticket.messages.len());
            let numbers = sent + 1..=count;
            sent = sent.max(count);
            stream::iter(numbers.map(Ok::<_, Infallible>))
        }))
    }

    /// Streams the numbers up to `last`, and then fails if `must_fail` is set.
    pub async fn count(&self, last: usize, must_fail: Option<bool>) -> Result<Streaming<usize>, PostError> {
        if last > 100 {
            return Err(PostError::TooLong { length: last }.into());
        }
        let failure = must_fail.map(|_| Err(std::io::Error::other("the password is hunter2")));
        Ok(Streaming::new(stream::iter((1..=last).map(Ok).chain(failure))))
    }

    #[internal]
    pub async fn purge(&self, ticket: &mut Entity<Ticket>) {
        ticket.messages.clear();
    }
}

/// The recipient, text and idempotency key of an attempt to send a mail.
type Attempt = (String, String, Option<String>);

#[derive(Debug, Clone, Default)]
pub struct Attempts(Arc<Mutex<Vec<Attempt>>>);

impl Attempts {
    pub fn to(&self, address: &str) -> Vec<(String, Option<String>)> {
        let attempts = self.0.lock().expect("lock is never poisoned");
        attempts.iter().filter(|(to, ..)| to == address).map(|(_, text, key)| (text.clone(), key.clone())).collect()
    }
}

pub struct Mail {
    attempts: Attempts,
}

#[outpost::service]
impl Mail {
    /// Refuses an address without an `@`, and fails the first attempt for one that starts with `flaky`.
    pub async fn send(&self, metadata: &CallMetadata, to: String, text: String) -> Result<usize, MailError> {
        self.attempts.0.lock().expect("lock is never poisoned").push((to.clone(), text, metadata.idempotency_key()));
        let count = self.attempts.to(&to).len();
        if !to.contains('@') {
            return Err(MailError::BadAddress(to).into());
        }
        if to.starts_with("flaky") && count == 1 {
            Err(std::io::Error::other("the password is hunter2"))?;
        }
        Ok(count)
    }

    #[subscribe]
    pub async fn on_posted(&self, event: Posted) {
        self.attempts.0.lock().expect("lock is never poisoned").push((
            "log".to_owned(),
            event.number.to_string(),
            None,
        ));
    }
}

pub struct Authors;

#[outpost::service(name = "desk.v1.Authors")]
impl Authors {
    #[subscribe(key = event.author)]
    pub async fn on_posted(&self, numbers: &mut Entity<Vec<usize>>, event: Posted) {
        numbers.push(event.number);
    }

    #[name = "Posts"]
    pub async fn posts(&self, numbers: &Entity<Vec<usize>>) -> Vec<usize> {
        numbers.to_vec()
    }
}

#[derive(Clone, Dependencies)]
struct Site {
    tickets: TicketsHandle,
    jobs: JobQueue<MailHandle>,
    live: Broadcast<Posted>,
}

async fn routes(site: Site) -> std::result::Result<Router, BoxError> {
    let router =
        Router::new().route("/tickets/{id}/messages", post(add_message)).route("/tickets/{id}/share", post(share));
    Ok(router.with_state(site))
}

/// Responds with the number that is broadcast for the message.
async fn add_message(site: State<Site>, Path(id): Path<String>, text: String) -> web::Result<String> {
    let mut posts = site.live.subscribe(&id).await;
    site.tickets.post(&id, Uuid::nil(), Body::Text(text), None).await?;
    Ok(posts.recv().await?.number.to_string())
}

async fn share(site: State<Site>, Path(id): Path<String>, address: String) -> web::Result<()> {
    site.jobs.enqueue(MailCall::send(address, format!("see ticket {id}"))).await?;
    Ok(())
}

pub fn app(attempts: &Attempts) -> App {
    let attempts = attempts.clone();
    let tickets = Module::entities("tickets", |tickets: Tickets| tickets).sharded(Shards::new(2));
    let queue = Queue::of::<MailSendArgs>().key(|mail| mail.to.clone()).concurrency_per_key(1);
    App::new("desk", "1.0.0")
        .add(tickets.routes(routes).at("/tickets/{id}").public_methods(["get", "post", "close", "count"]))
        .add(Module::service("mail", move || Mail { attempts: attempts.clone() }).queue(queue))
        .add(Module::entities("authors", || Authors).sharded(Shards::new(2)))
}

/// Starts two nodes, and puts the tickets on `n2` and everything else on `n1`.
pub async fn start_with(setup: Setup) -> (TestCluster, Attempts) {
    let attempts = Attempts::default();
    let shared = attempts.clone();
    let cluster = setup.start(move || app(&shared)).await;
    for (module, node) in [("tickets", "n2"), ("mail", "n1"), ("authors", "n1")] {
        cluster.move_module(module, node).await;
    }
    (cluster, attempts)
}

pub async fn start() -> (TestCluster, Attempts) {
    start_with(nodes(2)).await
}

pub fn text(text: &str) -> Body {
    Body::Text(text.to_owned())
}
