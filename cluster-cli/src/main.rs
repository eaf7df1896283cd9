//! The operator's tool of an Outpost cluster.
//!
//! ```text
//!             ┌─ look, describe ─▶ admin ─▶ admin API of any node      (outpost.admin.v1)
//!             │    └─ traffic    rates from counters, and why a module is slow
//!             ├─ dashboard ──────▶ admin    the same, for a browser on this machine
//!             ├─ deliveries ─────▶ admin    the same: backlogs, dead letters and jobs
//!             ├─ entities ───────▶ admin    the same, a page at a time
//!             ├─ change ─────────▶ admin    the same; then
//! args ──────▶┤    └─ wait       until the cluster has reached the requested state, which a pure core decides
//!             ├─ call ───────────▶ any gRPC server
//!             │    ├─ reflect    the server's descriptors, by server reflection
//!             │    ├─ json       text to messages, one by one as they come
//!             │    └─ codec      messages as bytes, since their types are known only at run time
//!             ├─ compat ─────────▶ .proto files, descriptors, or reflect
//!             ├─ ca, token, context ─▶ files: credentials, and the cluster to use
//!             │    └─ tunnel     connections into Kubernetes, by kubectl
//!             ├─ new ────────────▶ files: a project
//!             └─ dev ────────────▶ processes of an application on this machine
//! ```
//!
//! The tool uses only the wire contract, so it works with nodes of other versions. Results go to stdout, everything
//! else goes to stderr.

use std::{
    io::{self, Write as _},
    panic,
    process::ExitCode,
};

use clap::{CommandFactory as _, Parser as _};
use outpost_proto::descriptors;

use crate::{
    args::{
        Cli, Command, cluster::ClusterCommand, module::ModuleCommand, node::NodeCommand, placement::PlacementCommand,
    },
    error::CliError,
    output::Output,
};

mod address;
mod admin;
mod args;
mod ask;
mod ca;
mod call;
mod change;
mod codec;
mod compat;
mod connect;
mod context;
mod dashboard;
mod deliveries;
mod describe;
mod dev;
mod entities;
mod error;
mod exit;
mod files;
mod json;
mod keyring;
mod look;
mod metadata;
mod names;
mod new;
mod output;
mod reflect;
mod screen;
mod status;
mod text;
mod token;
mod traffic;
mod tunnel;
mod wait;

fn main() -> ExitCode {
    let cli = Cli::parse();
    // Descriptors of a server may make the library panic. The tool reports that as an error of the server.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !descriptors::is_building() {
            report(panic);
        }
    }));
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(io::stderr(), "error: can't start: {error}");
            return ExitCode::from(exit::FAILURE);
        }
    };
    let code = runtime.block_on(async {
        // `dev` must stop its child processes before it ends.
        let ends_itself = matches!(cli.command, Command::Dev(_));
        tokio::select! {
            // The command is polled first, since a command that waits for a change explains what Ctrl-C does not end.
            biased;
            ran = run(cli) => code(ran),
            Ok(()) = tokio::signal::ctrl_c(), if !ends_itself => exit::INTERRUPTED,
        }
    });
    // A read of the terminal can't be cancelled, and must not keep the process alive.
    runtime.shutdown_background();
    ExitCode::from(code)
}

async fn run(cli: Cli) -> Result<(), CliError> {
    let out = &mut Output::stdout();
    match cli.command {
        Command::New(args) => new::run(&args, out).await,
        Command::Dev(args) => dev::run(&args, out).await,
        Command::Status(args) => look::status::run(&args, out).await,
        Command::Dashboard(args) => dashboard::run(&args, out).await,
        Command::Call(args) => call::run(&args, out).await,
        Command::Move(args) => change::relocate::run(&args, out).await,
        Command::Module(command) => match command {
            ModuleCommand::List(args) => look::modules::run(&args, out).await,
            ModuleCommand::Hosts(args) => look::hosts::run(&args, out).await,
            ModuleCommand::Describe(args) => look::why::run(&args, out).await,
            ModuleCommand::Tree(args) => look::tree::run(&args, out).await,
            ModuleCommand::Graph(args) => look::graph::run(&args, out).await,
            ModuleCommand::Top(args) => look::top::run(&args, out).await,
            ModuleCommand::Scale(args) => change::rule::scale(&args, out).await,
            ModuleCommand::Pin(args) => change::rule::pin(&args, out).await,
            ModuleCommand::Unpin(args) => change::rule::unpin(&args, out).await,
            ModuleCommand::Split(args) => change::split::run(&args, out).await,
            ModuleCommand::Adopt(args) => change::adopt::module(&args, out).await,
        },
        Command::Node(command) => match command {
            NodeCommand::List(args) => look::nodes::run(&args, out).await,
            NodeCommand::Cordon(args) => change::node::cordon(&args, true, out).await,
            NodeCommand::Uncordon(args) => change::node::cordon(&args, false, out).await,
            NodeCommand::Drain(args) => change::drain::run(&args, out).await,
            NodeCommand::Remove(args) => change::node::remove(&args, out).await,
        },
        Command::Placement(command) => match command {
            PlacementCommand::Plan(args) => change::document::plan(&args, out).await,
            PlacementCommand::Apply(args) => change::document::apply(&args, out).await,
            PlacementCommand::History(args) => look::history::run(&args, out).await,
            PlacementCommand::Show(args) => look::history::show(&args, out).await,
            PlacementCommand::Rollback(args) => change::document::rollback(&args, out).await,
        },
        Command::Delivery(command) => deliveries::run(&command, out).await,
        Command::Entity(command) => entities::run(&command, out).await,
        Command::Cluster(command) => match command {
            ClusterCommand::Log(args) => look::events::run(&args, out).await,
            ClusterCommand::Audit(args) => look::audit::run(&args, out).await,
            ClusterCommand::Voters(args) => change::voters::run(&args, out).await,
            ClusterCommand::CheckCompat(args) => compat::run(&args, out).await,
            ClusterCommand::AdoptStore(args) => change::adopt::store(&args, out).await,
        },
        Command::Ca(command) => ca::run(&command, out).await,
        Command::Keyring(command) => keyring::run(&command, out).await,
        Command::Token(command) => token::run(&command, out).await,
        Command::Context(command) => context::run(&command, out).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "outpost", &mut script);
            out.print(&String::from_utf8_lossy(&script)).await
        }
    }
}

fn code(ran: Result<(), CliError>) -> u8 {
    let Err(error) = ran else { return exit::OK };
    // A closed stdout is not a failure (`outpost module list | head -1`), and neither is the result of `placement plan`.
    if !matches!(error, CliError::StdoutClosed | CliError::WouldChange) {
        let _ = writeln!(io::stderr(), "error: {error}");
    }
    error.exit_code()
}
