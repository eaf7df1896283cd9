//! Defines the command line.

pub(crate) mod call;
pub(crate) mod change;
pub(crate) mod common;
pub(crate) mod compat;
pub(crate) mod deliveries;
pub(crate) mod dev;
pub(crate) mod entities;
pub(crate) mod look;
pub(crate) mod moving;
pub(crate) mod new;
pub(crate) mod shards;
pub(crate) mod traffic;
pub(crate) mod trust;

use clap::{Parser, Subcommand};

use self::{
    call::CallArgs,
    change::{AdoptArgs, ApplyArgs, CordonArgs, ForgetArgs, PinArgs, RollbackArgs, ScaleArgs, UnpinArgs},
    compat::CompatArgs,
    deliveries::DeliveriesArgs,
    dev::DevArgs,
    entities::EntitiesVerb,
    look::{
        AuditArgs, EventsArgs, HistoryArgs, ModulesArgs, NodesArgs, PlanArgs, StatusArgs, TreeArgs, VotersArgs, WhyArgs,
    },
    moving::{DrainArgs, MoveArgs},
    new::NewArgs,
    shards::{SplitArgs, TopArgs},
    traffic::{DashboardArgs, GraphArgs},
    trust::{CaVerb, ContextVerb, KeyringVerb, TokenVerb},
};
use crate::exit;

const EXAMPLES: &str = "\
Examples:
  outpost new shop                                        a project of your own
  outpost dev --watch                                     runs it on three nodes of this machine
  outpost status                                          the cluster on one screen
  outpost dashboard                                       the cluster in a browser
  outpost move checkout --to node-2                       moves a module while it serves
  outpost drain node-2                                    empties a node, before work on its machine
  outpost plan placement.toml && echo nothing to do       what a placement would change
  outpost why checkout                                    why it is where it is
  outpost call shop.v1.Catalog/Get '{\"product_id\": \"mug\"}'";

/// Looks into a running Outpost cluster, changes it, and calls its modules.
#[derive(Debug, Parser)]
#[command(name = "outpost", version, disable_help_subcommand = true)]
#[command(after_help = with_codes(EXAMPLES))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Creates a project with two modules, a durable entity, a page and a test.
    #[command(after_help = with_codes(new::EXAMPLES))]
    New(NewArgs),
    /// Builds a project, and runs a cluster of it on this machine.
    ///
    /// Port 7000 takes clients to any ready node, and port 7001 takes operators there. Each node also has ports of its own,
    /// a name (node-1 ...), and a folder for its data. Ctrl-C stops them all. If this process is killed with SIGKILL, its
    /// nodes go on.
    #[command(after_help = dev::EXAMPLES)]
    Dev(DevArgs),
    /// Shows the cluster on one screen: who leads, nodes, modules, and what is wrong.
    #[command(after_help = look::STATUS_EXAMPLES)]
    Status(StatusArgs),
    /// Shows the cluster, its calls and its events in a browser.
    ///
    /// This tool serves the pages on the loopback interface. It asks the nodes with your own certificate or token, and only
    /// while a page is visible.
    #[command(after_help = traffic::DASHBOARD_EXAMPLES)]
    Dashboard(DashboardArgs),
    /// Lists the nodes.
    #[command(after_help = look::NODES_EXAMPLES)]
    Nodes(NodesArgs),
    /// Lists the modules, the hosts of one, or the moves that are under way.
    #[command(after_help = look::MODULES_EXAMPLES)]
    Modules(ModulesArgs),
    /// Tells why a module is where it is, or why it is nowhere.
    #[command(after_help = look::WHY_EXAMPLES)]
    Why(WhyArgs),
    /// Shows the modules and tasks of each node, with their restarts and last errors.
    #[command(after_help = look::TREE_EXAMPLES)]
    Tree(TreeArgs),
    /// Shows which module may call which, and how often it does.
    #[command(after_help = traffic::GRAPH_EXAMPLES)]
    Graph(GraphArgs),
    /// Shows the busiest shards and keys of a module.
    #[command(after_help = shards::TOP_EXAMPLES)]
    Top(TopArgs),
    /// Shows events, one-way calls, reminders and jobs, and retries or discards dead letters.
    ///
    /// Without a module, it prints a summary of the cluster. It exits with 1 if a node or a shard is missing from the result.
    #[command(after_help = with_codes(deliveries::EXAMPLES))]
    Deliveries(Box<DeliveriesArgs>),
    /// Lists, shows, deletes, exports and imports the entities of a durable module.
    #[command(subcommand, after_help = with_codes(entities::EXAMPLES))]
    Entities(EntitiesVerb),
    /// Prints what happened in the cluster.
    #[command(after_help = look::EVENTS_EXAMPLES)]
    Events(EventsArgs),
    /// Prints what operators have changed, and verifies that nobody has changed that.
    #[command(after_help = with_codes(look::AUDIT_EXAMPLES))]
    Audit(AuditArgs),
    /// Lists the versions of the placement, the newest first.
    #[command(after_help = look::HISTORY_EXAMPLES)]
    History(HistoryArgs),
    /// Shows what a placement document would change, and changes nothing.
    #[command(after_help = with_codes(look::PLAN_EXAMPLES))]
    Plan(PlanArgs),
    /// Puts a placement document in force, and waits until every module is where it should be.
    #[command(after_help = with_codes(change::APPLY_EXAMPLES))]
    Apply(ApplyArgs),
    /// Puts an earlier placement in force again, as a new version.
    #[command(after_help = with_codes(change::ROLLBACK_EXAMPLES))]
    Rollback(RollbackArgs),
    /// Moves a module to another node while it serves, and follows or gives up a move.
    ///
    /// A move goes on when nobody waits for it: the same command, or --wait without --to, follows it again.
    #[command(after_help = with_codes(moving::MOVE_EXAMPLES))]
    Move(MoveArgs),
    /// Splits a module or a shard into shards, with its state and while it serves.
    ///
    /// A split can't be undone. After the first one, the cluster refuses versions that lack shards or this module's keys.
    #[command(after_help = with_codes(shards::SPLIT_EXAMPLES))]
    Split(SplitArgs),
    /// Lets a module take its database over from another cluster, and waits until the module serves.
    ///
    /// Stop the other cluster first. Its writes are refused from then on, but it may still answer reads from its memory.
    #[command(after_help = with_codes(change::ADOPT_EXAMPLES))]
    Adopt(AdoptArgs),
    /// Sets on how many nodes a replicated module runs.
    #[command(after_help = with_codes(change::SCALE_EXAMPLES))]
    Scale(ScaleArgs),
    /// Binds a module to a node.
    #[command(after_help = with_codes(change::PIN_EXAMPLES))]
    Pin(PinArgs),
    /// Lets go of a module that was bound to a node.
    #[command(after_help = with_codes(change::UNPIN_EXAMPLES))]
    Unpin(UnpinArgs),
    /// Gives a node nothing new; what it has stays.
    #[command(after_help = with_codes(change::CORDON_EXAMPLES))]
    Cordon(CordonArgs),
    /// Has a node give away its modules and its vote, and gives it nothing new; it goes on running.
    ///
    /// It ends with 0 when nothing that can leave is left on the node. If a module would lose its state, the command asks
    /// first. Without a terminal it needs --lose-state.
    #[command(after_help = with_codes(moving::DRAIN_EXAMPLES))]
    Drain(DrainArgs),
    /// Lets a node have new modules again: ends `cordon` and `drain`.
    #[command(after_help = with_codes(change::UNCORDON_EXAMPLES))]
    Uncordon(CordonArgs),
    /// Forgets a node that has left for good.
    #[command(after_help = with_codes(change::FORGET_EXAMPLES))]
    Forget(ForgetArgs),
    /// Lists the nodes that decide on placement, or sets how many do.
    #[command(after_help = with_codes(look::VOTERS_EXAMPLES))]
    Voters(VotersArgs),
    /// Calls a method of any gRPC server that has server reflection.
    ///
    /// Without a method it lists the methods, and with only a service also the messages that they take. The server is
    /// the node's ingress, unless there is an --address.
    #[command(after_help = with_codes(call::EXAMPLES))]
    Call(Box<CallArgs>),
    /// Tells whether two versions of a program can run in one cluster: whether each can read what the other one writes.
    ///
    /// It ends with 1 where they can't, and says which field, method or value of an enum is to blame.
    #[command(after_help = with_codes(compat::EXAMPLES))]
    CheckCompat(CompatArgs),
    /// Makes and revokes certificates for nodes and operators, where there is no other authority.
    #[command(subcommand, after_help = trust::CA_EXAMPLES)]
    Ca(CaVerb),
    /// Shows the keys that gossip is sealed with, and makes new ones.
    #[command(subcommand, after_help = trust::KEYRING_EXAMPLES)]
    Keyring(KeyringVerb),
    /// Makes tokens, which operators show where they have no certificate.
    #[command(subcommand, after_help = trust::TOKEN_EXAMPLES)]
    Token(TokenVerb),
    /// Remembers clusters: the address of a node of each, and what to show to it.
    #[command(subcommand, after_help = trust::CONTEXT_EXAMPLES)]
    Context(ContextVerb),
    /// Prints a script that completes this tool's command line.
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// For which shell.
        shell: clap_complete::Shell,
    },
}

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
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_has_examples() {
        for verb in Cli::command().get_subcommands() {
            let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains(&format!("outpost {}", verb.get_name())), "{}: {help}", verb.get_name());
        }
    }

    #[test]
    fn cli_page_documents_every_verb_and_exit_code() {
        const PAGE: &str = include_str!("../../docs/cli.md");
        for verb in Cli::command().get_subcommands() {
            assert!(PAGE.contains(&format!("\n$ outpost {}", verb.get_name())), "{}", verb.get_name());
        }
        for line in exit::HELP.lines().skip(1) {
            let (code, meaning) = line.trim().split_once(' ').unwrap();
            let row = format!("| {code} | {} |", meaning.trim());
            assert!(PAGE.contains(&row), "{row}");
        }
    }

    #[test]
    fn invalid_argument_combinations_are_refused() {
        for (line, good) in [
            ("outpost call a/B {} -d {}", false),
            ("outpost call a/B -d -", true),
            ("outpost move checkout --to node-2 --wait --no-wait", true),
            ("outpost move checkout", false),
            ("outpost move checkout --no-wait", false),
            ("outpost move checkout --wait", true),
            ("outpost move checkout --id 7", true),
            ("outpost move checkout --id 0", false),
            ("outpost move checkout --to node-2 --id 7", false),
            ("outpost move checkout --abort --id 7", true),
            ("outpost move checkout --abort --to node-2", false),
            ("outpost move checkout --wait --lose-state", false),
            ("outpost drain node-2 --deadline 5m --wait --why disk", true),
            ("outpost drain node-2 --timeout 5m", true),
            ("outpost drain node-2 --timeout 5", false),
            ("outpost drain", false),
            ("outpost modules --moving -w -o json", true),
            ("outpost modules -w", false),
            ("outpost modules --where cart --key -1", true),
            ("outpost modules --where cart --moving", false),
            ("outpost modules --key ada", false),
            ("outpost deliveries -o json", true),
            ("outpost deliveries --dead", false),
            ("outpost deliveries --kind job", false),
            ("outpost deliveries cart --kind event", false),
            ("outpost deliveries cart --kind call --key -1 --dead --limit 5", true),
            ("outpost deliveries retry cart --node 127.0.0.1:1 -o json", true),
            ("outpost deliveries --key ada retry cart", false),
            ("outpost deliveries discard cart", false),
            ("outpost deliveries discard cart --all", true),
            ("outpost deliveries discard cart --all --key ada", false),
            ("outpost deliveries discard cart --all --pending", false),
            ("outpost deliveries discard cart --key ada --pending", false),
            ("outpost deliveries discard cart --name Mail/OnSold --pending", true),
            ("outpost deliveries run specials", false),
            ("outpost new --options-proto", true),
            ("outpost new shop --options-proto", false),
            ("outpost scale cart every", true),
            ("outpost scale cart 0", false),
            ("outpost pin cart --to node-1", false),
            ("outpost voters set 2", false),
            ("outpost voters set auto --node 127.0.0.1:1", true),
            ("outpost history show 3 --node 127.0.0.1:1", true),
            ("outpost history show 3 -o json", true),
            ("outpost check-compat old new -o json --tls", true),
            ("outpost context set a --kubernetes statefulset/shop --namespace shop", true),
            ("outpost context set a --kubernetes statefulset/shop --node 127.0.0.1:1", false),
            ("outpost context set a --node 127.0.0.1:1 --namespace shop", false),
            ("outpost context set a", false),
            ("outpost check-compat old", false),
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
            assert_eq!(Cli::try_parse_from(line.split(' ')).is_ok(), good, "{line}");
        }
    }
}
