//! The `module tree` command, which shows the modules and tasks on each node along with their restarts and errors.

use std::{io::IsTerminal as _, time::Duration};

use outpost_proto::admin::v1::{SupervisedModule, SupervisedNode, SupervisedTask, TreeResponse};
use serde_json::json;

use crate::{
    admin::Admin,
    args::module::{TreeArgs, TreeOutput},
    error::CliError,
    names,
    output::{self, Output},
    status::printable,
    text::{count, time},
};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// ANSI escape sequence that clears the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

pub(crate) async fn run(args: &TreeArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    if let Some(module) = &args.module {
        names::module(&admin.cluster().await?, module)?;
    }
    let redraws = args.follow && args.output == TreeOutput::Text && std::io::stdout().is_terminal();
    let mut last = None;
    let mut closed = std::pin::pin!(output::closed());
    loop {
        let tree = admin.tree().await?;
        let rendered = render(tree, args);
        if last.as_ref() != Some(&rendered) {
            let before = match (redraws, &last, args.output) {
                (true, ..) => CLEAR,
                (_, None, _) | (.., TreeOutput::Json) => "",
                _ => "\n",
            };
            out.print(&format!("{before}{rendered}")).await?;
        }
        if !args.follow {
            return Ok(());
        }
        last = Some(rendered);
        // This doubles as the delay between polls.
        if tokio::time::timeout(FOLLOW_INTERVAL, &mut closed).await.is_ok() {
            return Err(CliError::StdoutClosed);
        }
    }
}

fn render(mut tree: TreeResponse, args: &TreeArgs) -> String {
    if let Some(module) = &args.module {
        for node in tree.nodes.iter_mut() {
            node.modules.retain(|it| it.name == *module);
        }
        // Keep nodes that returned an error, since they may be running the module.
        tree.nodes.retain(|node| !node.modules.is_empty() || !node.error.is_empty());
    }
    let nodes: Vec<TreeEntry> = tree.nodes.iter().map(|it| node(it, args.module.is_some())).collect();
    match args.output {
        TreeOutput::Json if args.follow => json!(tree).to_string(),
        TreeOutput::Json => format!("{:#}", json!(tree)),
        TreeOutput::Text if nodes.is_empty() => {
            "the module is not running on any node; run `outpost module describe MODULE` for details".to_owned()
        }
        TreeOutput::Text => printable(&text(&nodes)),
        TreeOutput::Mermaid => printable(&mermaid(&nodes)),
    }
}

/// A node, module or task in the tree, formatted for display.
#[derive(Default)]
struct TreeEntry {
    name: String,
    attributes: Vec<String>,
    /// Additional lines for errors, stalls and past incidents.
    notes: Vec<String>,
    fails: bool,
    children: Vec<Self>,
}

fn node(node: &SupervisedNode, history: bool) -> TreeEntry {
    TreeEntry {
        name: node.name.clone(),
        attributes: labelled("unknown", &node.error).collect(),
        fails: !node.error.is_empty(),
        children: node.modules.iter().map(|it| module(it, history)).collect(),
        ..TreeEntry::default()
    }
}

fn module(module: &SupervisedModule, history: bool) -> TreeEntry {
    let counts = [
        (module.restarts, "restart"),
        (module.failed_starts, "failed start"),
        (module.panics, "panic"),
        (module.queued, "queued call"),
        (module.rejected + module.shed, "rejected call"),
    ];
    let stalls = module.stalls.iter().map(|stall| {
        let stalls = count(stall.count as usize, "stall");
        let longest = Duration::from_millis(stall.longest_ms);
        format!("{stalls} on shared threads (longest {longest:.1?}): {}", stall.source)
    });
    let present = module.problems.iter().filter(|problem| problem.shards > 0);
    let problems: Vec<String> = present.map(|problem| format!("{}: {}", problem.kind, problem.text)).collect();
    let incidents = if history { module.history.as_slice() } else { &[] };
    let incidents = incidents.iter().map(|it| format!("{} {}", time(it.at_ms), it.text));
    TreeEntry {
        name: module.name.clone(),
        attributes: [module.state.clone()].into_iter().chain(counted(counts)).chain(module.budget.clone()).collect(),
        fails: fails(&module.state) || !problems.is_empty(),
        notes: problems
            .into_iter()
            .chain(labelled("last error", &module.last_error))
            .chain(stalls)
            .chain(incidents)
            .collect(),
        children: module.tasks.iter().map(task).collect(),
    }
}

fn task(task: &SupervisedTask) -> TreeEntry {
    let counts = counted([(task.restarts, "restart"), (task.failures, "failure")]);
    let runs =
        [("last run", task.last_run_ms), ("next run", task.next_run_ms)].into_iter().filter(|(_, at_ms)| *at_ms > 0);
    let runs: Vec<String> = runs.map(|(label, at_ms)| format!("{label}: {}", crate::text::time(at_ms))).collect();
    TreeEntry {
        name: task.name.clone(),
        attributes: [task.state.clone()].into_iter().chain(counts).chain(labelled("restart", &task.restart)).collect(),
        notes: runs.into_iter().chain(labelled("last error", &task.last_error)).collect(),
        fails: fails(&task.state),
        children: Vec::new(),
    }
}

fn fails(state: &str) -> bool {
    matches!(state, "failed" | "restarting")
}

fn labelled(label: &str, text: &str) -> impl Iterator<Item = String> {
    (!text.is_empty()).then(|| format!("{label}: {text}")).into_iter()
}

fn counted<const N: usize>(counts: [(u64, &str); N]) -> impl Iterator<Item = String> {
    counts.into_iter().filter(|(number, _)| *number > 0).map(|(number, what)| count(number as usize, what))
}

fn text(nodes: &[TreeEntry]) -> String {
    /// Appends the rows for a subtree, prefixing the first row with `first` and all others with `rest`.
    fn add(branch: &TreeEntry, first: &str, rest: &str, rows: &mut Vec<(String, String)>) {
        rows.push((format!("{first}{}", branch.name), branch.attributes.join(", ")));
        let stem = if branch.children.is_empty() { "" } else { "│" };
        rows.extend(branch.notes.iter().map(|note| (format!("{rest}{stem}"), note.clone())));
        for (index, child) in branch.children.iter().enumerate() {
            let (fork, stem) =
                if index + 1 == branch.children.len() { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            add(child, &format!("{rest}{fork}"), &format!("{rest}{stem}"), rows);
        }
    }
    let mut rows = Vec::new();
    for node in nodes.iter() {
        add(node, "", "", &mut rows);
    }
    let width = rows.iter().map(|(left, _)| left.chars().count()).max().unwrap_or_default();
    rows.iter().map(|(left, right)| format!("{left:width$}  {right}").trim_end().to_owned() + "\n").collect()
}

fn mermaid(nodes: &[TreeEntry]) -> String {
    fn add(branches: &[TreeEntry], parent: Option<&str>, chart: &mut String) {
        for (index, branch) in branches.iter().enumerate() {
            let id = format!("{}_{index}", parent.unwrap_or("n"));
            let attributes = branch.attributes.join(", ");
            let lines = [&branch.name, &attributes].into_iter().chain(&branch.notes).filter(|line| !line.is_empty());
            let label = lines.map(|line| escape(line)).collect::<Vec<_>>().join("<br>");
            let from = parent.map(|parent| format!("{parent} --> ")).unwrap_or_default();
            *chart += &format!("    {from}{id}[\"{label}\"]{}\n", if branch.fails { ":::fails" } else { "" });
            add(&branch.children, Some(&id), chart);
        }
    }
    let mut chart = "flowchart LR\n    classDef fails stroke:#d33,stroke-width:3px\n".to_owned();
    add(nodes, None, &mut chart);
    chart
}

/// Replaces characters that have a special meaning in Mermaid labels with entity codes.
fn escape(text: &str) -> String {
    text.chars()
        .map(|it| if "\"#&<>`%".contains(it) { format!("#{};", u32::from(it)) } else { it.to_string() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<TreeEntry> {
        let expire = SupervisedTask {
            name: "expire".into(),
            restart: "always".into(),
            state: "restarting".into(),
            restarts: 3,
            last_error: "no \"db\"".into(),
            ..SupervisedTask::default()
        };
        let plain =
            |name: &str| SupervisedModule { name: name.into(), state: "serving".into(), ..SupervisedModule::default() };
        let cart =
            SupervisedModule { restarts: 1, last_error: "too often".into(), tasks: vec![expire], ..plain("cart") };
        let images = SupervisedModule { budget: vec!["threads = 2".into()], ..plain("images") };
        let one = SupervisedNode { name: "node-1".into(), modules: vec![cart, images], error: String::new() };
        let two = SupervisedNode { name: "node-2".into(), modules: Vec::new(), error: "the node is dead".into() };
        vec![node(&one, false), node(&two, false)]
    }

    #[test]
    fn text_shows_restart_counts_and_last_errors() {
        let expected = "\
node-1
├─ cart       serving, 1 restart
│  │          last error: too often
│  └─ expire  restarting, 3 restarts, restart: always
│             last error: no \"db\"
└─ images     serving, threads = 2
node-2        unknown: the node is dead
";
        assert_eq!(text(&nodes()), expected);
    }

    #[test]
    fn mermaid_escapes_errors_and_marks_failures() {
        let chart = mermaid(&nodes());
        assert!(
            chart.contains("n_0_0 --> n_0_0_0[\"expire<br>") && chart.contains("no #34;db#34;\"]:::fails\n"),
            "{chart}"
        );
    }
}
