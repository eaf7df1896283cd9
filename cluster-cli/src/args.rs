//! The command-line interface. Each top-level command has its own module.

pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod common;
pub(crate) mod context;
pub(crate) mod dashboard;
pub(crate) mod dev;
pub(crate) mod entity;
pub(crate) mod job;
pub(crate) mod module;
pub(crate) mod moving;
pub(crate) mod new;
pub(crate) mod node;
pub(crate) mod placement;
pub(crate) mod secret;
pub(crate) mod status;
pub(crate) mod token;

use clap::{Parser, Subcommand};

use self::{
    call::CallArgs, cluster::ClusterCommand, context::ContextCommand, dashboard::DashboardArgs, dev::DevArgs,
    entity::EntityCommand, job::JobCommand, module::ModuleCommand, moving::MoveArgs, new::NewArgs, node::NodeCommand,
    placement::PlacementCommand, secret::SecretCommand, status::StatusArgs, token::TokenCommand,
};
use crate::exit;

const EXAMPLES: &str = "\
Examples:
  outpost new shop && cd shop        # Create a project
  outpost dev --watch                # Run it on three local nodes
  outpost move checkout --to node-2  # Move a module while it serves requests";

/// Develop, inspect and operate Outpost clusters.
#[derive(Debug, Parser)]
#[command(name = "outpost", version, disable_help_subcommand = true, after_help = EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a new project.
    ///
    /// By default, the project has a SQL table, a background job, a live page and a test.
    #[command(after_help = with_codes(new::EXAMPLES))]
    New(NewArgs),
    /// Build a project and run it as a local cluster.
    ///
    /// Port 7000 forwards client requests to any ready node, and port 7001 does the same for the admin API. Each node
    /// also has its own ports and name (node-1, node-2, ...). Ctrl-C stops all nodes. If this process is killed with
    /// SIGKILL, the nodes keep running.
    ///
    /// The nodes share a SQLite file, unless you set `store.url`. A project that uses SQL gets the database in
    /// `DATABASE_URL`, or else a PostgreSQL server in the cluster's directory, and is migrated before each build.
    #[command(after_help = dev::EXAMPLES)]
    Dev(DevArgs),
    /// Show the cluster's leader, nodes, modules and problems.
    #[command(after_help = status::EXAMPLES)]
    Status(StatusArgs),
    /// Open a live view of the cluster, its traffic and its events in a browser.
    ///
    /// The CLI serves the dashboard on the loopback interface. It queries the nodes with your certificate or token, and
    /// only while a page is visible.
    #[command(after_help = dashboard::EXAMPLES)]
    Dashboard(DashboardArgs),
    /// Call a gRPC method.
    ///
    /// Works with any server that supports reflection, and uses the node's ingress unless you pass --address. Without a
    /// method, lists the available methods. With only a service name, also shows their request messages.
    #[command(after_help = with_codes(call::EXAMPLES))]
    Call(Box<CallArgs>),
    /// Move a running module to another node, or watch or abort a move.
    ///
    /// The module keeps serving during the move, and the move continues if you stop waiting. To watch it again, rerun
    /// the command or pass --wait without --to.
    #[command(after_help = with_codes(moving::EXAMPLES))]
    Move(MoveArgs),
    /// Inspect, scale, pin and split modules.
    #[command(subcommand, after_help = module::EXAMPLES)]
    Module(ModuleCommand),
    /// List, cordon, drain and remove nodes.
    #[command(subcommand, after_help = node::EXAMPLES)]
    Node(NodeCommand),
    /// Plan, apply and roll back placement documents.
    #[command(subcommand, after_help = placement::EXAMPLES)]
    Placement(PlacementCommand),
    /// List, retry, cancel and pause jobs, events, one-way calls and reminders.
    #[command(subcommand, after_help = job::EXAMPLES)]
    Job(JobCommand),
    /// Inspect, query, delete, export and import the entities of a durable module.
    #[command(subcommand, after_help = entity::EXAMPLES)]
    Entity(EntityCommand),
    /// View cluster logs, check upgrades and adopt a copy of the store.
    #[command(subcommand, after_help = cluster::EXAMPLES)]
    Cluster(ClusterCommand),
    /// Generate the secret that nodes and operators derive their credentials from.
    #[command(subcommand, after_help = secret::EXAMPLES)]
    Secret(SecretCommand),
    /// Generate tokens for operators who have no certificate.
    #[command(subcommand, after_help = token::EXAMPLES)]
    Token(TokenCommand),
    /// Manage saved cluster addresses and credentials.
    #[command(subcommand, after_help = context::EXAMPLES)]
    Context(ContextCommand),
    /// Generate a shell completion script.
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
}

/// Appends the exit code table to a command's examples.
fn with_codes(examples: &str) -> String {
    format!("{examples}\n\n{}", exit::HELP)
}

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  outpost completions bash > ~/.local/share/bash-completion/completions/outpost
  outpost completions zsh > ~/.zfunc/_outpost
  outpost completions fish > ~/.config/fish/completions/outpost.fish";

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, error::ErrorKind};

    use super::*;

    /// Returns every group and leaf command with its full path, such as `outpost node drain`.
    fn all_commands() -> Vec<(String, clap::Command)> {
        let mut all = Vec::new();
        let mut pending = vec![("outpost".to_owned(), Cli::command())];
        while let Some((path, parent)) = pending.pop() {
            for command in parent.get_subcommands() {
                let entry = (format!("{path} {}", command.get_name()), command.clone());
                all.push(entry.clone());
                pending.push(entry);
            }
        }
        all
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn top_level_help_fits_on_one_screen() {
        // A width of 0 disables wrapping, so an overlong line stays overlong.
        let help = Cli::command().term_width(0).try_get_matches_from(["outpost", "--help"]).unwrap_err().to_string();
        assert!(help.trim_end().lines().count() <= 32, "{help}");
        for line in help.lines() {
            assert!(line.chars().count() <= 100, "{line}");
        }
    }

    #[test]
    fn group_without_subcommand_prints_its_help() {
        for group in ["module", "node", "placement", "job", "entity", "cluster", "secret", "token", "context"] {
            let error = Cli::try_parse_from(["outpost", group]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, "{group}");
            assert!(error.to_string().contains(&format!("Usage: outpost {group} <COMMAND>")), "{error}");
        }
    }

    #[test]
    fn every_command_has_examples() {
        for (path, command) in all_commands() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains(&path), "{path}: {help}");
        }
    }

    #[test]
    fn cli_page_documents_every_command_and_exit_code() {
        const PAGE: &str = include_str!("../../docs/cli.md");
        for (path, _) in all_commands() {
            assert!(PAGE.contains(&format!("\n$ {path}")), "{path}");
        }
        for line in exit::HELP.lines().skip(1) {
            let (code, meaning) = line.trim().split_once(' ').unwrap();
            let row = format!("| {code} | {} |", meaning.trim());
            assert!(PAGE.contains(&row), "{row}");
        }
    }

    #[test]
    fn invalid_argument_combinations_are_rejected() {
        for (line, valid) in [
            ("outpost call a/B {} -d {}", false),
            ("outpost call a/B -d -", true),
            ("outpost move checkout --to node-2 --wait --no-wait", true),
            ("outpost entity delete wallets", false),
            ("outpost entity delete wallets --prefix acme/", false),
            ("outpost entity delete wallets ada --module wallets", false),
            ("outpost entity delete --module wallets", false),
            ("outpost entity delete --prefix acme/ --module wallets", true),
            ("outpost entity list wallets --descending", false),
            ("outpost move checkout", false),
            ("outpost move checkout --no-wait", false),
            ("outpost move checkout --wait", true),
            ("outpost move checkout --id 7", true),
            ("outpost move checkout --id 0", false),
            ("outpost move checkout --to node-2 --id 7", false),
            ("outpost move checkout --abort --id 7", true),
            ("outpost move checkout --abort --to node-2", false),
            ("outpost move checkout --wait --discard-state", false),
            ("outpost node drain node-2 --timeout 5m --wait --reason disk", true),
            ("outpost node drain node-2 --timeout 5m", true),
            ("outpost node drain node-2 --timeout 5", false),
            ("outpost node drain", false),
            ("outpost module list --moving -w -o json", true),
            ("outpost module list -w", false),
            ("outpost module hosts cart --key -1", true),
            ("outpost module hosts cart --moving", false),
            ("outpost module list --key ada", false),
            ("outpost job list --state scheduled --method Mail/Send", true),
            ("outpost job list --state late", false),
            ("outpost job cancel", false),
            ("outpost job list --key mug", true),
            ("outpost job list --kind event", false),
            ("outpost job list --module cart --kind call --key -1 --state dead-letter --limit 5", true),
            ("outpost job list --name nightly", false),
            ("outpost job list --module cart --name nightly --method Mail/Send", false),
            ("outpost job retry", false),
            ("outpost job retry --key mug", false),
            ("outpost job retry --method Mail/Send --pending", true),
            ("outpost job retry --module cart --node 127.0.0.1:1 -o json", true),
            ("outpost job retry mug --pending", false),
            ("outpost job retry cart --key ada", false),
            ("outpost job retry mug --method Mail/Send", false),
            ("outpost job cancel mug --reason sent", true),
            ("outpost job cancel mug --all", false),
            ("outpost job cancel mug --pending", false),
            ("outpost job cancel --all", false),
            ("outpost job cancel --method Mail/Send --all", false),
            ("outpost job cancel --method Mail/Send --pending", true),
            ("outpost job cancel --module cart", false),
            ("outpost job cancel --module cart --all", true),
            ("outpost job cancel --module cart --all --key ada", false),
            ("outpost job cancel --module cart --all --pending", false),
            ("outpost job cancel --module cart --key ada --pending", false),
            ("outpost job cancel --module cart --name expire --pending", true),
            ("outpost job pause", false),
            ("outpost job resume --all", true),
            ("outpost module adopt cart --from c7", true),
            ("outpost module adopt cart", false),
            ("outpost cluster adopt-store --node 127.0.0.1:1", true),
            ("outpost cluster adopt-store 9b1d", false),
            ("outpost new --options-proto", true),
            ("outpost new shop --options-proto", false),
            ("outpost module scale cart every", true),
            ("outpost module scale cart 0", false),
            ("outpost module pin cart --to node-1", false),
            ("outpost placement show 3 --node 127.0.0.1:1", true),
            ("outpost placement show 3 -o json", true),
            ("outpost cluster check-compat old new -o json --tls", true),
            ("outpost context set a --kubernetes deployment/shop --namespace shop", true),
            ("outpost context set a --kubernetes deployment/shop --node 127.0.0.1:1", false),
            ("outpost context set a --node 127.0.0.1:1 --namespace shop", false),
            ("outpost context set a", false),
            ("outpost cluster check-compat old", false),
            ("outpost call a/B --tls-certificate a.pem --tls-key a.key", true),
            ("outpost call a/B --tls-certificate a.pem", false),
            ("outpost dev --nodes 0 -- shop", false),
            ("outpost dev", true),
            ("outpost dev --watch --bin shop -- --log debug", true),
            ("outpost new", false),
            ("outpost dev -- shop --log debug", true),
            ("outpost dev shop", true),
            ("outpost dev --set log.filter -- shop", false),
        ] {
            assert_eq!(Cli::try_parse_from(line.split(' ')).is_ok(), valid, "{line}");
        }
    }
}
