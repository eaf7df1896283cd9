//! Tells each buyer of a purchase.

use outpost::{BoxError, Resource};
use tonic::{Request, Response, Status};

use crate::v1::{
    Sold,
    mail_server::{self, MailServer},
};

/// A mail, with the id by which a provider knows a repeat.
#[derive(Debug)]
pub struct Letter {
    /// Each attempt has the same id.
    pub id: String,
    /// The buyer.
    pub to: String,
    /// The message.
    pub text: String,
}

/// The way to a provider of mail. This example writes to the log.
#[expect(missing_debug_implementations, reason = "it is a function")]
pub struct Mailer(pub Box<dyn Fn(Letter) -> Result<(), Status> + Send + Sync>);

impl Mailer {
    pub(crate) async fn connect() -> Result<Self, BoxError> {
        Ok(Self(Box::new(|Letter { id, to, text }| {
            tracing::info!(id, to, text, "sent a mail");
            Ok(())
        })))
    }
}

pub(crate) async fn new(mailer: Resource<Mailer>) -> Result<MailServer<Mail>, BoxError> {
    Ok(MailServer::new(Mail { mailer }))
}

pub(crate) struct Mail {
    mailer: Resource<Mailer>,
}

#[tonic::async_trait]
impl mail_server::Mail for Mail {
    /// After an error the event comes again, and the later ones of its auction wait.
    async fn on_sold(&self, request: Request<Sold>) -> Result<Response<()>, Status> {
        let id = request.metadata().get("idempotency-key").and_then(|id| id.to_str().ok());
        let id = id.unwrap_or_default().to_owned();
        let Sold { title, buyer, cents, .. } = request.into_inner();
        (self.mailer.0)(Letter { id, to: buyer, text: format!("{title} is yours for {cents} cents") })
            .map(Response::new)
    }
}
