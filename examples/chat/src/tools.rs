//! The tools that the model can call. Each call runs as a job, after somebody has approved it.

use outpost::{CallMetadata, Result, prelude::*};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ChatError;
use crate::ids::TeamId;
use crate::messages::{ToolCall, ToolPosition};
use crate::teams::{NOTES, Team, TeamsHandle};

/// The number of notes that `read_notes` returns.
const LATEST_NOTES: u32 = 30;

pub fn module() -> Module {
    Module::service("tools", |tools: Tools| tools)
}

/// Describes the tools to the model.
pub fn definitions() -> Value {
    json!([
        {
            "type": "function",
            "function": {
                "name": "save_note",
                "description": "Saves a note that the whole team can read.",
                "parameters": {
                    "type": "object",
                    "properties": { "text": { "type": "string" } },
                    "required": ["text"],
                },
            },
        },
        {
            "type": "function",
            "function": {
                "name": "read_notes",
                "description": "Returns the team's latest notes, newest first.",
                "parameters": { "type": "object", "properties": {} },
            },
        },
    ])
}

#[derive(Deserialize)]
struct SaveNote {
    text: String,
}

#[derive(Dependencies)]
pub struct Tools {
    teams: TeamsHandle,
    all_teams: Queries<Team>,
}

#[outpost::service]
impl Tools {
    /// Runs a tool for a team, and returns its result for the model.
    pub async fn run(
        &self,
        metadata: &CallMetadata,
        team: TeamId,
        position: ToolPosition,
        call: ToolCall,
    ) -> Result<String, ChatError> {
        tracing::info!(%team, ?position, tool = call.name, "running a tool");
        match call.name.as_str() {
            "save_note" => self.save_note(metadata, team, &call.arguments).await,
            "read_notes" => self.read_notes(team).await,
            name => {
                let problem = format!("unknown tool `{name}`");
                Err(ChatError::InvalidToolCall { problem }.into())
            }
        }
    }

    async fn save_note(
        &self,
        metadata: &CallMetadata,
        team: TeamId,
        arguments: &str,
    ) -> Result<String, ChatError> {
        let note: SaveNote = serde_json::from_str(arguments).map_err(|error| {
            let problem = error.to_string();
            ChatError::InvalidToolCall { problem }
        })?;
        // A job can run twice, but its attempts share this key, so the note is only saved once.
        let key = metadata.idempotency_key().ok_or("tools must run as jobs")?;
        let teams = self.teams.with_idempotency_key(&key);
        teams.add_note(&team, note.text).await?;
        Ok("The note was saved.".to_owned())
    }

    async fn read_notes(&self, team: TeamId) -> Result<String, ChatError> {
        let notes = self.all_teams.collection(NOTES, &team);
        let latest = notes.descending().limit(LATEST_NOTES).await?;
        let texts: Vec<String> = latest.items.into_iter().map(|(_, text)| text).collect();
        Ok(serde_json::to_string(&texts)?)
    }
}
