//! The `outpost` command-line tool.
//!
//! ```text
//!             ┌─ inspect ────────▶ admin ─▶ admin API of any node      (outpost.admin.v1)
//!             │    └─ traffic    computes call rates and diagnoses slow modules
//!             ├─ dashboard ──────▶ admin    serves a web UI on this machine
//!             ├─ jobs ───────────▶ admin    jobs, backlogs, pauses and dead letters
//!             ├─ entities ───────▶ admin    paginated entity access
//!             ├─ modify ─────────▶ admin    requests that modify the cluster
//! args ──────▶┤    └─ wait       waits for the cluster to reach the requested state
//!             ├─ call ───────────▶ any gRPC server
//!             │    ├─ reflect    fetches descriptors through server reflection
//!             │    ├─ json       parses JSON input incrementally
//!             │    └─ codec      passes encoded messages through as bytes
//!             ├─ compat ─────────▶ .proto files, descriptors, or reflect
//!             ├─ ca, token, context ─▶ credential and context files
//!             │    └─ tunnel     connects to Kubernetes with `kubectl port-forward`
//!             ├─ new ────────────▶ project template
//!             └─ dev ────────────▶ local node processes
//! ```
//!
//! The CLI depends only on the wire protocol, so it works with nodes of other versions. Results are written to stdout,
//! and diagnostics and progress to stderr.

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
mod call;
mod compat;
mod connect;
mod context;
mod dashboard;
mod describe;
mod dev;
mod entities;
mod error;
mod exit;
mod files;
mod inspect;
mod jobs;
mod json;
mod metadata;
mod modify;
mod names;
mod new;
mod output;
mod reflect;
mod screen;
mod secret;
mod status;
mod text;
mod token;
mod traffic;
mod tunnel;
mod wait;

fn main() -> ExitCode {
    let cli = Cli::parse();
    // Malformed descriptors from a server can make the descriptor library panic. Those panics are caught and reported
    // as server errors, so suppress the default panic message.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !descriptors::is_building() {
            report(panic);
        }
    }));
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(io::stderr(), "error: failed to start the async runtime: {error}");
            return ExitCode::from(exit::FAILURE);
        }
    };
    let code = runtime.block_on(async {
        // `dev` handles Ctrl-C itself, because it has to stop its child processes before exiting.
        let handles_ctrl_c = matches!(cli.command, Command::Dev(_));
        tokio::select! {
            // Poll the command first. If it is waiting for a change, it handles Ctrl-C by explaining that the change
            // continues.
            biased;
            result = run(cli) => code(result),
            Ok(()) = tokio::signal::ctrl_c(), if !handles_ctrl_c => exit::INTERRUPTED,
        }
    });
    // A blocking read of stdin can't be cancelled, so don't wait for it to finish.
    runtime.shutdown_background();
    ExitCode::from(code)
}

async fn run(cli: Cli) -> Result<(), CliError> {
    let out = &mut Output::stdout();
    match cli.command {
        Command::New(args) => new::run(&args, out).await,
        Command::Dev(args) => dev::run(&args, out).await,
        Command::Status(args) => inspect::status::run(&args, out).await,
        Command::Dashboard(args) => dashboard::run(&args, out).await,
        Command::Call(args) => call::run(&args, out).await,
        Command::Move(args) => modify::relocate::run(&args, out).await,
        Command::Module(command) => match command {
            ModuleCommand::List(args) => inspect::modules::run(&args, out).await,
            ModuleCommand::Hosts(args) => inspect::hosts::run(&args, out).await,
            ModuleCommand::Describe(args) => inspect::explain::run(&args, out).await,
            ModuleCommand::Tree(args) => inspect::tree::run(&args, out).await,
            ModuleCommand::Graph(args) => inspect::graph::run(&args, out).await,
            ModuleCommand::Top(args) => inspect::top::run(&args, out).await,
            ModuleCommand::Scale(args) => modify::rule::scale(&args, out).await,
            ModuleCommand::Pin(args) => modify::rule::pin(&args, out).await,
            ModuleCommand::Unpin(args) => modify::rule::unpin(&args, out).await,
            ModuleCommand::Split(args) => modify::split::run(&args, out).await,
            ModuleCommand::Adopt(args) => modify::adopt::module(&args, out).await,
        },
        Command::Node(command) => match command {
            NodeCommand::List(args) => inspect::nodes::run(&args, out).await,
            NodeCommand::Cordon(args) => modify::node::cordon(&args, true, out).await,
            NodeCommand::Uncordon(args) => modify::node::cordon(&args, false, out).await,
            NodeCommand::Drain(args) => modify::drain::run(&args, out).await,
            NodeCommand::Remove(args) => modify::node::remove(&args, out).await,
        },
        Command::Placement(command) => match command {
            PlacementCommand::Plan(args) => modify::document::plan(&args, out).await,
            PlacementCommand::Apply(args) => modify::document::apply(&args, out).await,
            PlacementCommand::History(args) => inspect::history::run(&args, out).await,
            PlacementCommand::Show(args) => inspect::history::show(&args, out).await,
            PlacementCommand::Rollback(args) => modify::document::rollback(&args, out).await,
        },
        Command::Job(command) => jobs::run(&command, out).await,
        Command::Entity(command) => entities::run(&command, out).await,
        Command::Cluster(command) => match command {
            ClusterCommand::Log(args) => inspect::events::run(&args, out).await,
            ClusterCommand::Audit(args) => inspect::audit::run(&args, out).await,
            ClusterCommand::CheckCompat(args) => compat::run(&args, out).await,
            ClusterCommand::AdoptStore(args) => modify::adopt::store(&args, out).await,
        },
        Command::Secret(command) => secret::run(&command, out).await,
        Command::Token(command) => token::run(&command, out).await,
        Command::Context(command) => context::run(&command, out).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "outpost", &mut script);
            out.print(&String::from_utf8_lossy(&script)).await
        }
    }
}

/// Prints the error, if any, and returns the exit code.
fn code(result: Result<(), CliError>) -> u8 {
    let Err(error) = result else { return exit::OK };
    // These aren't failures: stdout is closed by pipelines like `outpost module list | head -1`, and `placement plan`
    // has already printed its changes.
    if !matches!(error, CliError::StdoutClosed | CliError::WouldChange) {
        let _ = writeln!(io::stderr(), "error: {error}");
    }
    error.exit_code()
}
