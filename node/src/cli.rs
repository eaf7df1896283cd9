//! Runs the command line that every application gets.

mod check;
mod command;
mod data_dir;
mod log;
mod openapi;

use std::{
    fmt,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use outpost_proto::{
    describe,
    graph::Graph,
    text::{chain, names},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    config::{ConfigSources, Configuration, Settings, default_file},
    module::{Program, StartError},
    node::{Node, app::App, cluster::NodeFailure},
    observe::export::Variables,
};

/// The codes that an application exits with.
mod exit {
    pub(crate) const FAILED: u8 = 1;
    /// The code that clap uses for invalid arguments.
    pub(crate) const USAGE: u8 = 2;
    pub(crate) const NOT_STARTED: u8 = 3;
    /// Another, newer process has the node's name.
    pub(crate) const SUPERSEDED: u8 = 4;
    /// The node's gossip or its placement log has ended.
    pub(crate) const CUT_OFF: u8 = 5;
    /// A module was stuck.
    pub(crate) const STUCK: u8 = 6;
    /// The node stopped when asked to, and could not save all state.
    pub(crate) const STATE_LOST: u8 = 7;
    /// The offset that is added to a signal's number, as in shells.
    pub(crate) const SIGNAL: u8 = 128;
}

/// The environment variable of the setting `cluster.epoch_offset`.
const EPOCH_OFFSET: &str = "OUTPOST_CLUSTER__EPOCH_OFFSET";

#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    flags: Flags,
}

const EXAMPLES: &str = "\
Examples:
  APP                                    runs all modules in this process
  APP --listen 127.0.0.1:8000            on another port
  APP --set log.filter=debug             any setting, by its key
  OUTPOST_INGRESS__LISTEN=[::1]:7000 APP the same by the environment: two underscores are a dot
  APP modules -o mermaid                 a picture of who calls whom
  APP modules --callers-of cart          the modules that depend on one
  APP check                              holds the modules against architecture.toml
  APP openapi > openapi.json             describes the JSON API for clients
  APP config                             every setting in force, and where it was set

Exit codes: 0 stopped when asked to; 1 failed while running; 2 wrong arguments or settings;
3 did not start; 4 another process took the node's name; 5 its gossip or its placement log ended; 6 a module was stuck;
7 stopped, and could not save all state; 128 + N ended by signal N while starting, or by a second signal N.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs all modules in this process (the default).
    Run,
    /// Lists modules, their services and the modules that they call.
    Modules(ModulesArgs),
    /// Checks the modules against the rules of the architecture, without running them.
    Check(check::CheckArgs),
    /// Prints the JSON API of the modules that clients may call, as OpenAPI 3.1.
    Openapi,
    /// Prints every setting in force, and where it was set.
    Config {
        /// How to print them.
        #[arg(short, long, value_enum, default_value_t)]
        output: ConfigOutput,
    },
}

#[derive(Debug, Args)]
struct ModulesArgs {
    /// Lists who may call whom, with the fan-in and fan-out of each module.
    #[arg(long)]
    graph: bool,
    /// Shows only the circles of the graph.
    #[arg(long, conflicts_with = "callers_of")]
    cycles: bool,
    /// Shows only the ways by which calls may reach this module.
    #[arg(long, value_name = "MODULE")]
    callers_of: Option<String>,
    /// How to print them.
    #[arg(short, long, value_enum, default_value_t)]
    output: ModulesOutput,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum ModulesOutput {
    #[default]
    Table,
    Json,
    Mermaid,
    Dot,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum ConfigOutput {
    #[default]
    Toml,
    Json,
}

#[derive(Debug, Args)]
struct Flags {
    /// Reads settings from this file.
    #[arg(long, global = true, value_name = "FILE", env = "OUTPOST_CONFIG")]
    config: Option<PathBuf>,
    /// Listens for clients here (`ingress.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Listens for operators here (`admin.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    admin_listen: Option<String>,
    /// Listens for other nodes here (`cluster.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    cluster_listen: Option<String>,
    /// Sets what is logged (`log.filter`): error, warn, info, debug, trace, or `warn,shop=debug`.
    #[arg(long, global = true, value_name = "FILTER")]
    log: Option<String>,
    /// Sets any key, such as `ingress.max_connections=100`. The value is TOML, or else text.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Sets a key, unless the file, the environment or another flag sets it.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = key_value)]
    default: Vec<(String, String)>,
    /// Allows listening beyond loopback without TLS: everybody on the network can read and change calls.
    #[arg(long, global = true)]
    allow_plaintext: bool,
}

/// The error for a setting without `=`.
#[derive(Debug, thiserror::Error)]
#[error("write KEY=VALUE, such as log.filter=debug")]
struct MissingValue;

fn key_value(text: &str) -> Result<(String, String), MissingValue> {
    let (key, value) = text.split_once('=').ok_or(MissingValue)?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

impl Flags {
    fn sources(self, application: &str) -> ConfigSources {
        let mut flags: Vec<_> = self.set.into_iter().map(|(key, value)| (format!("--set {key}"), key, value)).collect();
        let plaintext = self.allow_plaintext.then(|| "true".to_owned());
        // Dedicated flags come last, so that they override `--set`.
        let named = [
            ("--listen", "ingress.listen", self.listen),
            ("--admin-listen", "admin.listen", self.admin_listen),
            ("--cluster-listen", "cluster.listen", self.cluster_listen),
            ("--log", "log.filter", self.log),
            ("--allow-plaintext", "ingress.allow_plaintext", plaintext),
        ];
        for (flag, key, value) in named {
            if let Some(value) = value {
                flags.push((flag.to_owned(), key.to_owned(), value));
            }
        }
        ConfigSources {
            file: self.config.or_else(|| default_file(application)),
            environment: environment(),
            flags,
            defaults: self.default,
        }
    }
}

/// Returns the environment variables that may be settings, sorted by name. Invalid UTF-8 in a value is replaced.
fn environment() -> Vec<(String, String)> {
    let mut variables: Vec<_> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(name, _)| name.starts_with("OUTPOST_") || name.starts_with("OTEL_"))
        .collect();
    variables.sort();
    variables
}

impl App {
    /// Runs the application's command line. A `main` function needs nothing else.
    ///
    /// Without a command, it runs the modules until SIGTERM or Ctrl-C. `modules`, `check`, `openapi` and `config` print and exit. `--help`
    /// lists all options.
    #[must_use]
    pub fn main(self) -> ExitCode {
        let name = self.name.clone();
        match self.run_command_line() {
            Ok(code) => code,
            Err(error) => {
                let code = match &error {
                    StartError::Config(_) | StartError::Traces(_) | StartError::Store(_) => exit::USAGE,
                    _ => exit::NOT_STARTED,
                };
                report(&name, &error);
                ExitCode::from(code)
            }
        }
    }

    fn run_command_line(self) -> Result<ExitCode, StartError> {
        // `--help` works for a program whose modules do not fit, but clap can't take commands that clash.
        let program = self.program();
        let own = if program.is_ok() { &self.commands[..] } else { &[] };
        let name = &self.name;
        let file = format!("Reads settings from this file; without it, from {name}.toml, if it is in this folder");
        let matches = Cli::command()
            .name(name.clone())
            .version(self.version.clone())
            .mut_arg("config", |config| config.help(file))
            .mut_subcommand("check", |check| check.after_help(check::EXAMPLES.replace("APP", name)))
            .subcommands(own.iter().map(command::describe))
            .allow_external_subcommands(program.is_err())
            .after_help(EXAMPLES.replace("APP", name))
            .get_matches();
        let program = program?;
        for command in own {
            if let Some(matches) = matches.subcommand_matches(&command.function.name) {
                let flags = Flags::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
                return command::run(&self, command, matches, self.load(&flags.sources(name))?);
            }
        }
        self.run_builtin(program, Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
    }

    fn run_builtin(self, program: Program, cli: Cli) -> Result<ExitCode, StartError> {
        let sources = cli.flags.sources(&self.name);
        match cli.command.unwrap_or(Command::Run) {
            Command::Modules(args) => Ok(self.list(&program, &args)),
            Command::Check(args) => {
                let checked = check::run(&args, &self, &program, &self.load(&sources)?.settings);
                Ok(checked.unwrap_or_else(|error| usage_error(&self.name, &error)))
            }
            Command::Openapi => {
                let printed = openapi::run(&self, &program, &self.load(&sources)?.settings);
                Ok(printed.unwrap_or_else(|error| usage_error(&self.name, &error)))
            }
            Command::Config { output } => {
                let loaded = self.load(&sources)?;
                Ok(print(&match output {
                    ConfigOutput::Toml => with_origins(&loaded),
                    ConfigOutput::Json => json(&loaded.entries),
                }))
            }
            Command::Run => {
                let loaded = self.load(&sources)?;
                self.run(program, loaded)
            }
        }
    }

    fn list(&self, program: &Program, args: &ModulesArgs) -> ExitCode {
        let described = crate::node::modules::describe(self, program);
        let graph = match Graph::new(&described, [].into()).filter(args.cycles, args.callers_of.as_ref()) {
            Ok(graph) => graph,
            Err(error) => return usage_error(&self.name, &error),
        };
        print(&match (args.output, args.graph || args.cycles || args.callers_of.is_some()) {
            (ModulesOutput::Table, false) => describe::table(&described.modules, &described.cycles),
            (ModulesOutput::Json, false) => {
                json(&serde_json::json!({"modules": described.modules, "cycles": described.cycles}))
            }
            (ModulesOutput::Table, true) => graph.table(),
            (ModulesOutput::Json, true) => json(&graph),
            (ModulesOutput::Mermaid, _) => graph.mermaid(),
            (ModulesOutput::Dot, _) => graph.dot(),
        })
    }

    fn run(self, program: Program, mut loaded: Configuration) -> Result<ExitCode, StartError> {
        log::to_stderr(&loaded.settings.log, Variables(&loaded.otel).export());
        data_dir::choose(&self, &mut loaded.settings);
        let Some(runtime) = runtime(&self.name, &loaded.settings) else { return Ok(ExitCode::from(exit::FAILED)) };
        let code = runtime.block_on(run(self, program, loaded));
        // A module's blocking work can't be cancelled, and must not keep the process alive.
        runtime.shutdown_timeout(Duration::from_secs(1));
        code
    }
}

/// Starts the worker threads, or reports why they do not start.
fn runtime(application: &str, settings: &Settings) -> Option<tokio::runtime::Runtime> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if settings.node.worker_threads > 0 {
        runtime.worker_threads(settings.node.worker_threads);
    }
    match runtime.enable_all().build() {
        Ok(runtime) => Some(runtime),
        Err(error) => {
            report(application, &error);
            None
        }
    }
}

async fn run(app: App, program: Program, loaded: Configuration) -> Result<ExitCode, StartError> {
    for cycle in program.cycles() {
        tracing::warn!(modules = chain(&cycle), "modules call each other in a circle");
    }
    let Ok(mut signals) = Signals::listen() else {
        tracing::error!("can't listen for signals");
        return Ok(ExitCode::from(exit::FAILED));
    };
    let name = app.name.clone();
    let settings = loaded.settings.clone();
    let node = tokio::select! {
        node = Node::start(app, program, loaded) => match node {
            Err(error @ StartError::LogLost { epoch, .. }) => {
                tracing::error!(%error, "restarting, to join the cluster that exists now");
                return Ok(start_anew(epoch));
            }
            node => node?,
        },
        code = signals.recv() => return Ok(ended_by(code)),
    };
    let admin = node.admin_address().map(tracing::field::display);
    tracing::info!(application = name, ingress = %node.ingress_address(), admin, "serving");
    tokio::select! {
        _ = signals.recv() => {}
        failure = node.failed() => {
            tracing::error!(%failure, "the node has failed, and stops");
            if let NodeFailure::LogLost { epoch, .. } = failure {
                tokio::select! {
                    _ = node.stop() => return Ok(start_anew(epoch)),
                    code = signals.recv() => return Ok(ended_by(code)),
                }
            }
            let code = ExitCode::from(match failure {
                NodeFailure::Superseded { .. } | NodeFailure::DataDirCopied { .. } => exit::SUPERSEDED,
                NodeFailure::AddressChanged { .. } | NodeFailure::Gossip(_) | NodeFailure::Log(_) | NodeFailure::LogLost { .. } => exit::CUT_OFF,
                NodeFailure::Modules => exit::FAILED,
                NodeFailure::Stuck(_) => exit::STUCK,
            });
            // After other failures, other nodes own the modules, so this node must neither hand them over nor answer calls.
            if let NodeFailure::AddressChanged { .. } | NodeFailure::Stuck(_) = failure {
                tokio::select! {
                    _ = node.stop() => {}
                    signal = signals.recv() => return Ok(ended_by(signal)),
                }
            }
            return Ok(code);
        }
        () = warn_of_plaintext(&settings) => {}
    }
    tracing::info!("stopping: calls in flight may finish; a second signal ends them");
    let facts = node.facts();
    // The log names the calls that are cut off before this future is dropped.
    let mut stopping = std::pin::pin!(node.stop());
    let stopped = tokio::select! {
        stopped = &mut stopping => stopped,
        code = signals.recv() => {
            facts.tell_cut();
            let modules = names(facts.hosting().keys());
            tracing::warn!(modules, "stopped by a second signal: other nodes recover these modules as after a crash");
            return Ok(ended_by(code));
        }
    };
    if stopped.states_lost > 0 {
        tracing::error!(
            stopped.states_lost,
            stopped.calls_cancelled,
            stopped.tasks_aborted,
            "stopped, and has lost state"
        );
        return Ok(ExitCode::from(exit::STATE_LOST));
    }
    if stopped.calls_cancelled > 0 || stopped.tasks_aborted > 0 {
        tracing::warn!(stopped.calls_cancelled, stopped.tasks_aborted, "stopped at the deadline (node.stop_timeout)");
    } else {
        tracing::info!("stopped");
    }
    Ok(ExitCode::SUCCESS)
}

/// The signals that stop a node.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn recv(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        }
    }
}

fn ended_by(signal: SignalKind) -> ExitCode {
    ExitCode::from(exit::SIGNAL + u8::try_from(signal.as_raw_value()).unwrap_or_default())
}

/// Replaces this process with a new start of the same program. The new start joins the cluster that exists now, whose
/// epochs continue above `epoch`. Returns only if the replacement fails.
fn start_anew(epoch: u64) -> ExitCode {
    if let Ok(program) = std::env::current_exe() {
        let mut program = std::process::Command::new(program);
        program.args(std::env::args_os().skip(1)).env(EPOCH_OFFSET, epoch.to_string());
        let error = std::os::unix::process::CommandExt::exec(&mut program);
        tracing::error!(%error, "can't start anew");
    }
    tracing::error!(epoch, "restart this node, with cluster.epoch_offset set to this epoch");
    ExitCode::from(exit::CUT_OFF)
}

/// Warns once a minute if others can read calls or gossip. Never returns.
async fn warn_of_plaintext(settings: &Settings) {
    let Settings { ingress, cluster, trust, .. } = settings;
    let ingress_open = ingress.tls.is_none() && !ingress.listen.is_loopback();
    let cluster_open = !cluster.listen.is_loopback() && !trust.is_set();
    let gossip_open = !cluster.listen.is_loopback() && !trust.seals();
    let mut minutes = tokio::time::interval(Duration::from_secs(60));
    loop {
        minutes.tick().await;
        if ingress_open {
            tracing::warn!(
                listen = %ingress.listen,
                "the ingress is open to the network without TLS: everybody on the way can read and change calls"
            );
        }
        if gossip_open && !cluster_open {
            tracing::warn!(
                listen = %cluster.listen,
                "gossip is open to the network without a seal: everybody on the way can read and forge it"
            );
        }
        if cluster_open {
            tracing::warn!(
                listen = %cluster.listen,
                "the cluster listener is open to the network without TLS: everybody on the way can read and change calls \
                 and placement"
            );
        }
    }
}

fn with_origins(loaded: &Configuration) -> String {
    let width = loaded.entries.iter().map(|entry| entry.to_string().chars().count()).max().unwrap_or(0).min(60);
    let lines = loaded.entries.iter().map(|entry| format!("{:width$}  # {}\n", entry.to_string(), entry.origin));
    lines.collect()
}

fn json(value: &(impl serde::Serialize + ?Sized)) -> String {
    serde_json::to_string_pretty(value).expect("these types have nothing that JSON lacks") + "\n"
}

fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        // `APP modules | head -1` is no failure.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(_) => ExitCode::from(exit::FAILED),
    }
}

/// Reports an invalid argument or file, and returns the exit code for that.
fn usage_error(name: &str, error: &impl fmt::Display) -> ExitCode {
    report(name, error);
    ExitCode::from(exit::USAGE)
}

fn report(name: &str, error: &impl fmt::Display) {
    for line in error.to_string().lines() {
        let _ = writeln!(io::stderr(), "{name}: error: {line}");
    }
}
