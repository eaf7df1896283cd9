//! The `placement plan`, `placement apply` and `placement rollback` commands, which operate on whole placement
//! documents.

use std::fs;

use outpost_proto::admin::v1::{
    ApplyRequest, Changed, Document, HistoryRequest, PlacementVersion, PlanRequest, PlanResponse, RollbackRequest,
};
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use super::{ClusterOperation, ResultText, author};
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        placement::{ApplyArgs, DocumentArgs, DocumentFormat, PlanArgs, RollbackArgs},
    },
    error::{CliError, document::ReadDocumentError},
    output::Output,
    text::{Color, colors, list, paint, table},
    wait::{DesiredHosts, PlacementTarget, WaitGoal, WaitSpec, progress_hint},
};

pub(crate) async fn plan(args: &PlanArgs, out: &mut Output) -> Result<(), CliError> {
    let document = read(&args.document).await?;
    let name = document.name.clone();
    let admin = Admin::connect(&args.node).await?;
    let plan = request_plan(&admin, document).await?;
    match args.output {
        DataOutput::Json => out.print_json(&json!(plan)).await?,
        DataOutput::Table => out.print(&format!("{}check index: {}", text(&plan, &name, colors()), plan.index)).await?,
    }
    if changes(&plan) { Err(CliError::WouldChange) } else { Ok(()) }
}

pub(crate) async fn apply(args: &ApplyArgs, out: &mut Output) -> Result<(), CliError> {
    let document = read(&args.document).await?;
    let operation = ClusterOperation::open(&args.change.node).await?;
    let plan = request_plan(&operation.admin, document.clone()).await?;
    let name = document.name.clone();
    if args.change.output == DataOutput::Table && changes(&plan) {
        out.print(&text(&plan, &name, colors())).await?;
    }
    let request = ApplyRequest {
        document: Some(document),
        check_index: args.check.check_index,
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let changed = operation.admin.ask("the apply request", operation.admin.client().apply(request)).await?;
    let limit = args.wait.limit();
    let wait = wait_for_plan(&plan, changed);
    let unchanged = format!("placement unchanged; {name} is already applied");
    let done = applied_message(&name, changed);
    operation
        .finish(
            changed,
            &wait,
            limit,
            ResultText { output: args.change.output, done: &done, unchanged: &unchanged },
            out,
        )
        .await
}

pub(crate) async fn rollback(args: &RollbackArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    let versions = history(&operation.admin).await?;
    let old = rollback_target(versions, operation.before.placement, args.version)?;
    let name = format!("version {}", old.version);
    let document = Document { text: old.document.clone(), format: "toml".to_owned(), name: name.clone() };
    let plan = request_plan(&operation.admin, document).await?;
    if args.change.output == DataOutput::Table && changes(&plan) {
        out.print(&text(&plan, &name, colors())).await?;
    }
    let request = RollbackRequest {
        version: old.version,
        check_index: args.check.check_index,
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let changed = operation.admin.ask("the rollback request", operation.admin.client().rollback(request)).await?;
    let wait = wait_for_plan(&plan, changed);
    let unchanged = format!("placement unchanged; it already matches {name}");
    let done = applied_message(&name, changed);
    let messages = ResultText { output: args.change.output, done: &done, unchanged: &unchanged };
    operation.finish(changed, &wait, args.wait.limit(), messages, out).await
}

/// Fetches the placement history, newest version first.
pub(crate) async fn history(admin: &Admin) -> Result<Vec<PlacementVersion>, CliError> {
    Ok(admin.get("the placement history request", admin.client().history(HistoryRequest {})).await?.versions)
}

/// Selects the version to roll back to, which defaults to the one preceding the current version, `placement`.
fn rollback_target(
    mut versions: Vec<PlacementVersion>,
    placement: u64,
    requested: Option<u64>,
) -> Result<PlacementVersion, CliError> {
    // Version 0, the empty placement that every cluster starts with, is a valid target too.
    versions.push(PlacementVersion::default());
    let mut versions = versions.into_iter();
    match requested {
        Some(version) => {
            let found = versions.find(|it| it.version == version);
            found.ok_or(CliError::NoVersion { version })
        }
        None => {
            let before = versions.filter(|it| it.version < placement).max_by_key(|it| it.version);
            before.ok_or(CliError::NoPreviousVersion { placement })
        }
    }
}

async fn request_plan(admin: &Admin, document: Document) -> Result<PlanResponse, CliError> {
    let request = PlanRequest { document: Some(document) };
    admin.get("the plan request", admin.client().plan(request)).await
}

fn applied_message(name: &str, changed: Changed) -> String {
    format!("applied {name} as placement version {}", changed.placement)
}

/// Builds a wait condition that is met once the moves in `plan` have completed.
fn wait_for_plan(plan: &PlanResponse, changed: Changed) -> WaitSpec {
    // Shards are placed according to the load at the time they move, so we accept any host for them.
    let target = |change: &outpost_proto::admin::v1::PlannedChange| match change.module.split_once('/') {
        Some((module, _)) => PlacementTarget { module: module.to_owned(), hosts: DesiredHosts::Shards },
        None => {
            let mut nodes = change.to.clone();
            nodes.sort();
            PlacementTarget { module: change.module.clone(), hosts: DesiredHosts::Nodes(nodes) }
        }
    };
    WaitSpec {
        goal: WaitGoal::Settled { targets: plan.changes.iter().map(target).collect(), strict: false },
        index: changed.index,
        what: "the new placement".to_owned(),
        initial_message: None,
        progress_hint: progress_hint("outpost status"),
    }
}

async fn read(args: &DocumentArgs) -> Result<Document, CliError> {
    let path = &args.file;
    let is_stdin = path.as_os_str() == "-";
    let extension = path.extension().and_then(|extension| extension.to_str());
    let format = match (args.format, extension) {
        (Some(DocumentFormat::Toml), _) | (None, Some("toml")) => "toml",
        (Some(DocumentFormat::Json), _) | (None, Some("json")) => "json",
        _ if is_stdin => return Err(ReadDocumentError::StdinFormat.into()),
        _ => return Err(ReadDocumentError::Format { path: path.clone() }.into()),
    };
    let (name, bytes) = if is_stdin {
        let mut bytes = Vec::new();
        tokio::io::stdin().read_to_end(&mut bytes).await.map_err(CliError::Stdin)?;
        ("stdin".to_owned(), bytes)
    } else {
        let bytes = fs::read(path).map_err(|error| CliError::File { path: path.clone(), error })?;
        (path.file_name().unwrap_or_default().to_string_lossy().into_owned(), bytes)
    };
    // An empty file is more likely a mistake than a request to remove every rule.
    if bytes.is_empty() {
        return Err(ReadDocumentError::Empty { name }.into());
    }
    let text = String::from_utf8(bytes).map_err(|_| ReadDocumentError::NotText { name: name.clone() })?;
    Ok(Document { text, format: format.to_owned(), name })
}

fn changes(plan: &PlanResponse) -> bool {
    !plan.rules.is_empty() || !plan.changes.is_empty()
}

/// Renders a plan as a series of sections, each followed by a blank line.
fn text(plan: &PlanResponse, name: &str, colors: bool) -> String {
    let mut text = String::new();
    if !changes(plan) {
        text = format!("No changes. The placement already matches {name}.\n\n");
    }
    if !plan.rules.is_empty() {
        let rules = plan.rules.iter().map(|rule| format!("  {}\n", painted(rule, colors)));
        text += &format!("rule changes in {name}:\n{}\n", rules.collect::<String>());
    }
    if !plan.changes.is_empty() {
        let rows = plan.changes.iter().map(|change| {
            [change.module.clone(), list(&change.from), "->".to_owned(), list(&change.to), change.reason.clone()]
        });
        text += &format!("{}\n", table(["MODULE", "FROM", "", "TO", "REASON"], rows));
    }
    if !plan.unplaced.is_empty() {
        let lines =
            plan.unplaced.iter().map(|unplaced| format!("  {}: {}\n", unplaced.module, unplaced.reasons.join("; ")));
        let title = paint("modules that cannot be fully placed:", Color::Yellow, colors);
        text += &format!("{title}\n{}\n", lines.collect::<String>());
    }
    text
}

fn painted(rule: &str, colors: bool) -> String {
    match rule.chars().next() {
        Some('+') => paint(rule, Color::Green, colors),
        Some('-') => paint(rule, Color::Red, colors),
        Some('~') => paint(rule, Color::Yellow, colors),
        _ => rule.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{PlannedChange, Unplaced};

    use super::*;

    fn plan_of_cart() -> PlanResponse {
        let change = PlannedChange {
            module: "cart".to_owned(),
            from: vec!["node-1".to_owned()],
            to: vec!["node-3".to_owned(), "node-2".to_owned()],
            reason: "2 replicas".to_owned(),
        };
        let unplaced = Unplaced { module: "orders".to_owned(), reasons: vec!["no node has zone = a".to_owned()] };
        PlanResponse {
            index: 4,
            rules: vec!["+ module.cart.replicas = 2".to_owned(), "- module.orders.pin".to_owned()],
            changes: vec![change],
            unplaced: vec![unplaced],
        }
    }

    #[test]
    fn plan_shows_rules_moves_and_unplaced_modules() {
        assert_eq!(
            text(&plan_of_cart(), "p.toml", false),
            "rule changes in p.toml:\n  + module.cart.replicas = 2\n  - module.orders.pin\n\n \
             MODULE  FROM        TO              REASON\n \
             cart    node-1  ->  node-3, node-2  2 replicas\n\n\
             modules that cannot be fully placed:\n  orders: no node has zone = a\n\n"
        );
        assert!(text(&plan_of_cart(), "p.toml", true).contains("\u{1b}[32m+ module"));
        assert_eq!(
            text(&PlanResponse::default(), "p.toml", false),
            "No changes. The placement already matches p.toml.\n\n"
        );
    }

    #[test]
    fn wait_after_apply_targets_the_planned_hosts() {
        let wait = wait_for_plan(&plan_of_cart(), Changed { index: 9, placement: 5, changed: true });
        assert_eq!(wait.index, 9);
        let WaitGoal::Settled { targets, strict: false } = wait.goal else { panic!("{wait:?}") };
        let hosts = DesiredHosts::Nodes(vec!["node-2".to_owned(), "node-3".to_owned()]);
        assert_eq!(targets, [PlacementTarget { module: "cart".to_owned(), hosts }]);
    }

    #[test]
    fn rollback_defaults_to_the_previous_version() {
        let version = |version| PlacementVersion { version, ..PlacementVersion::default() };
        let versions = || vec![version(4), version(3), version(1)];
        assert_eq!(rollback_target(versions(), 4, None).unwrap().version, 3);
        assert_eq!(rollback_target(versions(), 4, Some(1)).unwrap().version, 1);
        assert!(matches!(rollback_target(versions(), 4, Some(2)), Err(CliError::NoVersion { version: 2 })));
        assert_eq!(rollback_target(versions(), 1, None).unwrap().version, 0, "expected the initial empty placement");
        assert_eq!(rollback_target(versions(), 4, Some(0)).unwrap().version, 0);
        assert!(matches!(rollback_target(Vec::new(), 0, None), Err(CliError::NoPreviousVersion { placement: 0 })));
    }

    #[tokio::test]
    async fn document_with_unknown_format_is_rejected() {
        let args = |file: &str, format| DocumentArgs { file: file.into(), format };
        for (file, error) in [
            ("-", "cannot infer the format of stdin"),
            ("placement.yaml", "cannot infer the format of `placement.yaml`"),
        ] {
            let message = read(&args(file, None)).await.unwrap_err().to_string();
            assert!(message.starts_with(error), "{message}");
        }
        let missing = read(&args("/no/such/file", Some(DocumentFormat::Json))).await.unwrap_err().to_string();
        assert!(missing.starts_with("failed to read `/no/such/file`"), "{missing}");
    }
}
