//! The errors that users get to see.

use outpost::Refusal;
use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error, Serialize, Deserialize, Refusal)]
pub enum ChatError {
    #[error("The {field} cannot be empty.")]
    Empty { field: String },

    #[error("The {field} has {length} characters, but the limit is {limit}.")]
    TooLong {
        field: String,
        length: usize,
        limit: usize,
    },

    #[error("The file is too large. The limit is {limit_mib} MiB.")]
    #[refusal(status = 413)]
    FileTooLarge { limit_mib: usize },

    #[error("This invitation is not valid. Ask a teammate for a new link.")]
    #[refusal(status = 404)]
    InvalidInvitation,

    #[error("This session doesn't exist, or it belongs to another team.")]
    #[refusal(status = 404)]
    SessionNotFound,

    #[error("This message has no attachment.")]
    #[refusal(status = 404)]
    AttachmentNotFound,

    #[error("The assistant is still answering. Wait for it, or stop it.")]
    #[refusal(status = 409)]
    StillAnswering,

    #[error("The assistant is waiting for a tool. Approve or deny it first.")]
    #[refusal(status = 409)]
    WaitingForTool,

    #[error("This tool call has already been approved or denied.")]
    #[refusal(status = 409)]
    NotAwaitingApproval,

    #[error("The model's provider rejected the request with status {status}.")]
    ModelRejected { status: u16 },

    #[error("This session is too long for the model. Start a new one, with less text.")]
    ContextExceeded,

    #[error("The tool call is not valid: {problem}")]
    InvalidToolCall { problem: String },
}

/// Trims a text, and checks that it has between 1 and `limit` characters.
pub fn checked_text(field: &str, text: &str, limit: usize) -> Result<String, ChatError> {
    let field = field.to_owned();
    let text = text.trim();
    let length = text.chars().count();
    if length == 0 {
        return Err(ChatError::Empty { field });
    }
    if length > limit {
        return Err(ChatError::TooLong {
            field,
            length,
            limit,
        });
    }
    Ok(text.to_owned())
}
