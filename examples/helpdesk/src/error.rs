//! The errors that users get to see. Any other error is logged, and becomes a 5xx response.

use outpost::{Refusal, web};
use serde::{Deserialize, Serialize};

use crate::ids::TicketId;

/// The reason why a request was refused. The HTTP status is 400 unless a variant sets another.
#[derive(Debug, thiserror::Error, Serialize, Deserialize, Refusal)]
pub enum Error {
    #[error("The request is not valid: {0}")]
    Malformed(String),
    #[error("The {field} cannot be empty.")]
    Empty { field: String },
    #[error("The {field} has {length} characters; the limit is {limit}.")]
    TooLong {
        field: String,
        length: usize,
        limit: usize,
    },
    #[error("The {field} contains the control character U+{code:04X}. Remove it and try again.")]
    ControlCharacter { field: String, code: u32 },
    #[error("The password needs at least {minimum} characters.")]
    ShortPassword { minimum: usize },
    #[error("\"{0}\" is not an email address. Enter one such as ada@example.org.")]
    InvalidEmail(String),
    #[error("The webhook URL must be a complete address that starts with https://.")]
    InvalidWebhookUrl,
    #[error("The assignee is not a member of this team.")]
    UnknownAssignee,
    #[error("Wrong email address or password.")]
    #[refusal(status = 401)]
    WrongCredentials,
    #[error("Only the team's owner can do this.")]
    #[refusal(status = 403)]
    NotOwner,
    #[error("Ticket #{0} does not exist.")]
    #[refusal(status = 404)]
    TicketNotFound(TicketId),
    #[error("This email address already has an account.")]
    #[refusal(status = 409)]
    EmailTaken,
    #[error("This team has been deleted.")]
    #[refusal(status = 404)]
    TeamDeleted,
}

/// Converts the error of inserting a team's row, which can race with the deletion of that team.
pub fn from_insert(error: sqlx::Error) -> web::Error {
    match error.as_database_error() {
        Some(cause) if cause.is_foreign_key_violation() => Error::TeamDeleted.into(),
        _ => error.into(),
    }
}
