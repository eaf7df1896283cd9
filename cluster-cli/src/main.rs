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
//!             ├─ check-compat ───▶ .proto files, descriptors, or reflect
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
    args::{Cli, Verb},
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
            return ExitCode::from(exit::ANSWERED);
        }
    };
    let code = runtime.block_on(async {
        // `dev` must stop its child processes before it ends.
        let ends_itself = matches!(cli.verb, Verb::Dev(_));
        tokio::select! {
            // The verb is polled first, since a verb that waits for a change explains what Ctrl-C does not end.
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
    match cli.verb {
        Verb::Status(args) => look::status::run(&args, out).await,
        Verb::Nodes(args) => look::nodes::run(&args, out).await,
        Verb::Modules(args) => look::modules::run(&args, out).await,
        Verb::Why(args) => look::why::run(&args, out).await,
        Verb::Tree(args) => look::tree::run(&args, out).await,
        Verb::Graph(args) => look::graph::run(&args, out).await,
        Verb::Dashboard(args) => dashboard::run(&args, out).await,
        Verb::Top(args) => look::top::run(&args, out).await,
        Verb::Deliveries(args) => deliveries::run(&args, out).await,
        Verb::Entities(verb) => entities::run(&verb, out).await,
        Verb::Adopt(args) => change::adopt::run(&args, out).await,
        Verb::Split(args) => change::split::run(&args, out).await,
        Verb::Events(args) => look::events::run(&args, out).await,
        Verb::Audit(args) => look::audit::run(&args, out).await,
        Verb::History(args) => look::history::run(&args, out).await,
        Verb::Plan(args) => change::document::plan(&args, out).await,
        Verb::Apply(args) => change::document::apply(&args, out).await,
        Verb::Rollback(args) => change::document::rollback(&args, out).await,
        Verb::Drain(args) => change::drain::run(&args, out).await,
        Verb::Move(args) => change::relocate::run(&args, out).await,
        Verb::Scale(args) => change::rule::scale(&args, out).await,
        Verb::Pin(args) => change::rule::pin(&args, out).await,
        Verb::Unpin(args) => change::rule::unpin(&args, out).await,
        Verb::Cordon(args) => change::node::cordon(&args, true, out).await,
        Verb::Uncordon(args) => change::node::cordon(&args, false, out).await,
        Verb::Forget(args) => change::node::forget(&args, out).await,
        Verb::Voters(args) => change::voters::run(&args, out).await,
        Verb::Call(args) => call::run(&args, out).await,
        Verb::Ca(verb) => ca::run(&verb, out).await,
        Verb::Keyring(verb) => keyring::run(&verb, out).await,
        Verb::Token(verb) => token::run(&verb, out).await,
        Verb::Context(verb) => context::run(&verb, out).await,
        Verb::CheckCompat(args) => compat::run(&args, out).await,
        Verb::New(args) => new::run(&args, out).await,
        Verb::Dev(args) => dev::run(&args, out).await,
        Verb::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "outpost", &mut script);
            out.print(&String::from_utf8_lossy(&script)).await
        }
    }
}

fn code(ran: Result<(), CliError>) -> u8 {
    let Err(error) = ran else { return exit::OK };
    // A closed stdout is not a failure (`outpost modules | head -1`), and neither is the result of `plan`.
    if !matches!(error, CliError::StdoutClosed | CliError::WouldChange) {
        let _ = writeln!(io::stderr(), "error: {error}");
    }
    error.exit_code()
}
