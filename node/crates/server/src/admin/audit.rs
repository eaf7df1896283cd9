//! Proposes an operator's commands, each with its entry in the audit log.

use outpost_placement::{AssignmentChange, Command, Notice, OperatorRequest, Proposal};
use outpost_proto::admin::v1::Changed;
use outpost_security::Operator;
use tonic::{Response, Status};

use super::{AdminService, error::AdminError};

/// Maximum length in bytes of an audit entry's author and reason, both of which are replicated to every node.
const MAX_TEXT: usize = 1024;

impl AdminService {
    /// Proposes a command and returns its log index.
    ///
    /// `author` is the author name supplied by the client. It is only used if the operator has no authenticated name.
    pub(super) async fn propose(
        &self,
        operator: &Operator,
        author: String,
        command: Command,
    ) -> Result<u64, AdminError> {
        let (kind, text) = audit_entry(&command);
        self.record(operator, kind, text, Proposal::new(self.now(), author, command)).await
    }

    /// Proposes a command and builds the `Changed` response for it.
    pub(super) async fn execute(
        &self,
        operator: &Operator,
        author: String,
        command: Command,
    ) -> Result<Response<Changed>, Status> {
        Ok(self.changed(self.propose(operator, author, command).await?))
    }

    /// Submits a proposal on behalf of an operator, along with an audit log entry of the given `kind` and `text`.
    async fn record(
        &self,
        operator: &Operator,
        kind: &str,
        text: String,
        proposal: Proposal,
    ) -> Result<u64, AdminError> {
        let author = match &operator.name {
            Some(name) => name.clone(),
            None if proposal.author.is_empty() => format!("operator at {}", self.view.me),
            None => proposal.author.clone(),
        };
        let operator_request = OperatorRequest {
            id: rand::random(),
            node: self.view.me.to_string(),
            from: operator.from.clone(),
            kind: kind.to_owned(),
            text,
        };
        for (what, text) in [("author", &author), ("reason", &operator_request.text)] {
            if text.len() > MAX_TEXT {
                return Err(AdminError::TooLong { what, bytes: text.len() });
            }
        }
        Ok(self.view.log.propose(Proposal { operator_request: Some(operator_request), author, ..proposal }).await??)
    }

    /// Records an operator request as a notice in both the cluster log and the audit log.
    pub(super) async fn announce(
        &self,
        operator: &Operator,
        author: String,
        notice: Notice,
    ) -> Result<u64, AdminError> {
        let Notice { kind, text, .. } = notice.clone();
        self.record(
            operator,
            &kind,
            text,
            Proposal { author, ..Proposal::from_notice(self.now(), &self.view.me, notice) },
        )
        .await
    }
}

/// Appends the operator's reason to `text`, unless the reason is empty.
pub(super) fn with_reason(text: String, reason: &str) -> String {
    if reason.is_empty() { text } else { format!("{text}: {reason}") }
}

/// Returns the kind and description under which a command is recorded in the audit log.
fn audit_entry(command: &Command) -> (&'static str, String) {
    match command {
        Command::SetSpec { expect, reason, .. } => {
            ("placement", with_reason(format!("placement version {}", expect + 1), reason))
        }
        Command::Assignment { module, change: AssignmentChange::StartMove { to, .. }, reason, .. } => {
            ("move", with_reason(format!("{module} to {}", to.node), reason))
        }
        Command::Assignment { module, change: AssignmentChange::Recall(_), reason, .. } => {
            ("move", with_reason(format!("{module} back into the cluster"), reason))
        }
        Command::Assignment { module, reason, .. } => {
            ("abort-move", with_reason(format!("abort move of {module}"), reason))
        }
        Command::Split(split) => ("split", format!("{} into {} shards", split.module, split.count)),
        Command::Batch(moves) => (
            "move",
            format!("{} shards, including {}", moves.len(), moves.first().map(audit_entry).unwrap_or_default().1),
        ),
        Command::Drain { node, reason, .. } => ("drain", with_reason(node.to_string(), reason)),
        Command::Cordon { node, cordoned } => (if *cordoned { "cordon" } else { "uncordon" }, node.to_string()),
        Command::Adopt { module, from } => ("adopt", format!("{module} from cluster {from}")),
        Command::AdoptStore => ("adopt", "the store".to_owned()),
        Command::PauseMethod { method, reason, .. } => {
            ("deliveries-paused", with_reason(method.trim_start_matches('/').to_owned(), reason))
        }
        Command::ResumeMethod { method, reason, .. } => {
            ("deliveries-resumed", with_reason(method.trim_start_matches('/').to_owned(), reason))
        }
        Command::RemoveNode(node) => ("remove-node", node.to_string()),
        // These commands are never issued by operators.
        Command::CreateCluster { .. }
        | Command::Register(_)
        | Command::PassStateCheck(_)
        | Command::Leave(_)
        | Command::Expire(_)
        | Command::ChangeStore { .. }
        | Command::RecoverStore { .. }
        | Command::AbandonStore { .. }
        | Command::FollowStore { .. }
        | Command::RepeatSplit { .. }
        | Command::ReportStoreLoss { .. }
        | Command::Suspect(_)
        | Command::Refute(_)
        | Command::Notice(_) => ("other", String::new()),
    }
}
