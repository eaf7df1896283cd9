//! The `cluster audit` command, which prints or verifies the audit log of operator changes.

use outpost_proto::{
    admin::v1::{AuditEntry, AuditRequest, AuditResponse},
    audit,
};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{
        cluster::{AuditArgs, AuditCommand},
        common::DataOutput,
    },
    error::CliError,
    output::Output,
    text::time,
};

pub(crate) async fn run(args: &AuditArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    let response = admin.get("the audit log request", admin.client().audit(AuditRequest {})).await?;
    match (&args.command, args.output) {
        (Some(AuditCommand::Verify { contains }), output) => {
            let head = verify_chain(&response, contains.as_deref()).map_err(CliError::Failed)?;
            match output {
                DataOutput::Json => out.print_json(&json!({ "entries": response.entries.len(), "head": head })).await,
                DataOutput::Table => {
                    let entries = match response.entries.len() {
                        1 => "1 entry".to_owned(),
                        entries => format!("{entries} entries"),
                    };
                    out.print(&format!("verified {entries}; the last hash is {head}")).await
                }
            }
        }
        (None, DataOutput::Json) => out.print_json(&json!(response)).await,
        (None, DataOutput::Table) => {
            let lines: String = response.entries.iter().map(line).collect();
            out.print_untrusted(if lines.is_empty() { "the audit log is empty" } else { &lines }).await
        }
    }
}

fn line(entry: &AuditEntry) -> String {
    let AuditEntry { index, at_ms, author, from, kind, text, .. } = entry;
    format!("{} {index:>6}  {kind:15}  {text} (by {author}, from {from})\n", time(*at_ms))
}

/// Verifies the audit log's hash chain and returns the hash of the last entry.
///
/// If `contains` is set, the chain must also include that hash.
fn verify_chain(response: &AuditResponse, contains: Option<&str>) -> Result<String, String> {
    let AuditResponse { previous, entries } = response;
    if let Some(broken) = audit::first_break(previous, entries) {
        return Err(format!(
            "audit log hash chain is broken at index {}: this entry or an earlier one has been modified",
            broken.index
        ));
    }
    let head = entries.last().map_or(previous, |last| &last.hash);
    if let Some(hash) = contains {
        let has = |known: &String| known.eq_ignore_ascii_case(hash);
        if !has(previous) && !entries.iter().any(|entry| has(&entry.hash)) {
            return Err(format!(
                "hash {hash} not found in the audit log: either the log was replaced, or the entry is older than the \
                 {} retained entries",
                entries.len()
            ));
        }
    }
    Ok(head.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response() -> AuditResponse {
        let mut previous = audit::GENESIS_HASH.to_owned();
        let entries = (1..=3u64).map(|index| {
            let entry = AuditEntry { index, author: "alice".to_owned(), ..AuditEntry::default() };
            previous = audit::hash(&previous, &entry);
            AuditEntry { hash: previous.clone(), ..entry }
        });
        AuditResponse { previous: audit::GENESIS_HASH.to_owned(), entries: entries.collect() }
    }

    #[test]
    fn verification_detects_forged_entry() {
        let head = verify_chain(&response(), None).unwrap();
        assert_eq!(head, response().entries[2].hash);
        assert_eq!(verify_chain(&response(), Some(&response().entries[0].hash.to_uppercase())), Ok(head));
        assert!(verify_chain(&response(), Some("00ff")).unwrap_err().contains("00ff"));
        let mut forged = response();
        forged.entries[1].author = "mallory".to_owned();
        assert!(verify_chain(&forged, None).unwrap_err().contains("index 2"));
        assert_eq!(
            verify_chain(&AuditResponse { entries: Vec::new(), ..response() }, None),
            Ok(audit::GENESIS_HASH.to_owned())
        );
    }

    #[test]
    fn audit_entry_prints_as_one_line() {
        let entry = AuditEntry {
            index: 12,
            at_ms: 1_700_000_000_000,
            author: "alice".to_owned(),
            from: "10.0.0.9:5 at node-1".to_owned(),
            kind: "node-cordoned".to_owned(),
            text: "node-2 was cordoned".to_owned(),
            hash: String::new(),
        };
        assert_eq!(
            line(&entry),
            "2023-11-14T22:13:20Z     12  node-cordoned    node-2 was cordoned (by alice, from 10.0.0.9:5 at node-1)\n"
        );
    }
}
