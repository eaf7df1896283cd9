//! The progress and the warnings of a migration run.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationEvent {
    WaitingForPeer,
    Applying {
        name: String,
    },
    WaitingForTables {
        name: String,
        sessions: String,
    },
    /// Something that doesn't stop a migration, but that its author should know.
    Warning {
        name: String,
        text: String,
    },
}

impl fmt::Display for MigrationEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WaitingForPeer => write!(f, "waiting for another process to finish the migrations"),
            Self::Applying { name } => write!(f, "applying migration `{name}`"),
            Self::WaitingForTables { name, sessions } => {
                write!(f, "migration `{name}` is waiting for a table that is in use by {sessions}")
            }
            Self::Warning { name, text } => write!(f, "migration `{name}` {text}"),
        }
    }
}
