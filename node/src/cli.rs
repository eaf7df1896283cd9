//! The command-line interface built into every application.

mod check;
mod command;
mod descriptors;
mod log;
mod openapi;
mod store_schema;

use std::{
    fmt,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use outpost_core::config::{ConfigSources, Configuration, Secret, Settings, default_file, platform};
use outpost_module::StartError;
use outpost_placement::StateClass;
use outpost_proto::{
    describe,
    graph::Graph,
    text::{chain, names},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    module::program::Program,
    node::{Node, app::App, cluster::NodeFailure, trace_export::OtelEnv},
};

/// Process exit codes.
mod exit {
    pub(crate) const FAILED: u8 = 1;
    /// Exit code for usage errors. This is the same code that clap uses for invalid arguments.
    pub(crate) const USAGE: u8 = 2;
    pub(crate) const NOT_STARTED: u8 = 3;
    /// A newer process has started under the same node name.
    pub(crate) const SUPERSEDED: u8 = 4;
    /// The node lost contact with the cluster because gossip terminated or its address changed.
    pub(crate) const DISCONNECTED: u8 = 5;
    /// A module blocked its thread for longer than `supervision.stuck_threshold`.
    pub(crate) const STUCK: u8 = 6;
    /// Base exit code for termination by a signal. The signal number is added to it, following the shell convention.
    pub(crate) const SIGNAL: u8 = 128;
}

#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true, after_help = EXAMPLES)]
struct AppCli {
    #[command(subcommand)]
    command: Option<BuiltinCommand>,
    #[command(flatten)]
    flags: GlobalFlags,
}

const EXAMPLES: &str = "\
Examples:
  APP                                     # Run all modules in this process
  APP --listen 127.0.0.1:8000             # Listen on a different port
  APP --set log.filter=debug              # Override any setting
  OUTPOST_INGRESS__LISTEN=[::1]:7000 APP  # Override a setting from the environment (`__` separates keys)
  APP modules -o mermaid                  # Print the dependency graph as a Mermaid diagram
  APP modules --callers-of cart           # List the modules that depend on `cart`
  APP check                               # Check the modules against architecture.toml
  APP openapi > openapi.json              # Generate an OpenAPI document for the JSON API
  APP descriptors > v1.binpb              # Save the API, for `outpost cluster check-compat`
  APP store-schema --grant app            # Print the SQL that sets up PostgreSQL for a role
  APP config                              # Show the effective settings and where they were set

Exit codes:
  0      Clean shutdown
  1      Runtime failure
  2      Invalid arguments or settings
  3      Failed to start
  4      Another process took over the node name
  5      Gossip terminated, or the advertised address changed
  6      A module was stuck
  128+N  Received signal N during startup, or as a second signal during shutdown";

#[derive(Debug, Subcommand)]
enum BuiltinCommand {
    /// Run all modules in this process (default).
    Run,
    /// List the modules with their services and dependencies.
    Modules(ModulesArgs),
    /// Check the modules against the architecture rules, without running them.
    Check(check::ArchitectureCheckArgs),
    /// Print an OpenAPI 3.1 document for the public JSON API.
    Openapi,
    /// Write the services as a binary `FileDescriptorSet`, including the types of Rust services.
    Descriptors,
    /// Print the SQL that creates or migrates the store's tables in PostgreSQL.
    StoreSchema(store_schema::StoreSchemaArgs),
    /// Show the effective settings and where each one was set.
    Config {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t)]
        output: ConfigOutput,
    },
}

#[derive(Debug, Args)]
struct ModulesArgs {
    /// Show the dependency graph, with each module's fan-in and fan-out.
    #[arg(long)]
    graph: bool,
    /// Show only dependency cycles.
    #[arg(long, conflicts_with = "callers_of")]
    cycles: bool,
    /// Show only the call paths that lead to this module.
    #[arg(long, value_name = "MODULE")]
    callers_of: Option<String>,
    /// Output format.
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
struct GlobalFlags {
    /// Read settings from this file.
    #[arg(long, global = true, value_name = "FILE", env = "OUTPOST_CONFIG")]
    config: Option<PathBuf>,
    /// Listen for clients on this address (`ingress.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Serve the admin API on this address (`admin.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    admin_listen: Option<String>,
    /// Listen for other nodes on this address (`cluster.listen`).
    #[arg(long, global = true, value_name = "ADDRESS")]
    cluster_listen: Option<String>,
    /// Set the log level or filter, such as `debug` or `warn,shop=debug` (`log.filter`).
    #[arg(long, global = true, value_name = "FILTER")]
    log: Option<String>,
    /// Override a setting, such as `ingress.max_connections=100`. The value is parsed as TOML, falling back to a
    /// string.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Provide a default for a setting. The configuration file, the environment and other flags take precedence.
    #[arg(long, global = true, value_name = "KEY=VALUE", value_parser = key_value)]
    default: Vec<(String, String)>,
    /// Accept clients on a non-loopback address without TLS. Anyone on the network can then read and modify requests.
    #[arg(long, global = true)]
    allow_plaintext: bool,
}

/// Error returned when a `KEY=VALUE` argument does not contain `=`.
#[derive(Debug, thiserror::Error)]
#[error("expected KEY=VALUE, such as `log.filter=debug`")]
struct MissingValue;

fn key_value(text: &str) -> Result<(String, String), MissingValue> {
    let (key, value) = text.split_once('=').ok_or(MissingValue)?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

impl GlobalFlags {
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

/// Returns the environment variables that affect a node, sorted by name.
///
/// Values that are not valid UTF-8 are converted lossily.
fn environment() -> Vec<(String, String)> {
    let mut variables: Vec<_> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(name, _)| {
            ["OUTPOST_", "OTEL_", "PG"].iter().any(|prefix| name.starts_with(prefix))
                || platform::VARIABLES.contains(&&**name)
        })
        .collect();
    variables.sort();
    variables
}

impl App {
    /// Parses the command line and runs the application.
    ///
    /// This is usually the only call in `fn main`. It creates the tokio runtime, sets up logging and handles signals.
    /// To start a node on an existing runtime instead, use [`App::start`].
    ///
    /// Without a subcommand, the application runs its modules until it receives SIGTERM or Ctrl-C. The `modules`,
    /// `check`, `openapi`, `descriptors`, `store-schema` and `config` subcommands print their output and exit. Run the application
    /// with `--help` for all options and exit codes.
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
        // `--help` should work even if the program is invalid. Custom subcommands are left out in that case, because
        // their names may conflict, which clap does not allow.
        let program = self.program();
        let custom_commands = if program.is_ok() { &self.commands[..] } else { &[] };
        let name = &self.name;
        let file = format!("Read settings from this file [default: ./{name}.toml, if it exists]");
        let matches = AppCli::command()
            .name(name.clone())
            .version(self.version.clone())
            .mut_arg("config", |config| config.help(file))
            .mut_subcommand("check", |check| check.after_help(check::EXAMPLES.replace("APP", name)))
            .mut_subcommand("store-schema", |schema| schema.after_help(store_schema::EXAMPLES.replace("APP", name)))
            .subcommands(custom_commands.iter().map(command::describe))
            .allow_external_subcommands(program.is_err())
            .after_help(EXAMPLES.replace("APP", name))
            .get_matches();
        let program = program?;
        for command in custom_commands {
            if let Some(matches) = matches.subcommand_matches(&command.function.name) {
                let flags = GlobalFlags::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
                return command::run(&self, command, matches, self.load(&flags.sources(name))?);
            }
        }
        self.run_builtin(program, AppCli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
    }

    fn run_builtin(self, program: Program, cli: AppCli) -> Result<ExitCode, StartError> {
        let sources = cli.flags.sources(&self.name);
        match cli.command.unwrap_or(BuiltinCommand::Run) {
            BuiltinCommand::Modules(args) => Ok(self.list(&program, &args)),
            BuiltinCommand::Check(args) => {
                let checked = check::run(&args, &self, &program, &self.load(&sources)?.settings);
                Ok(checked.unwrap_or_else(|error| usage_error(&self.name, &error)))
            }
            BuiltinCommand::Openapi => {
                let printed = openapi::run(&self, &program, &self.load(&sources)?.settings);
                Ok(printed.unwrap_or_else(|error| usage_error(&self.name, &error)))
            }
            BuiltinCommand::Descriptors => Ok(descriptors::run(&self)),
            BuiltinCommand::StoreSchema(args) => Ok(store_schema::run(&args)),
            BuiltinCommand::Config { output } => {
                let loaded = self.load(&sources)?;
                Ok(print(&match output {
                    ConfigOutput::Toml => with_origins(&loaded),
                    ConfigOutput::Json => json(&loaded.entries),
                }))
            }
            BuiltinCommand::Run => {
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

    /// Puts the store in the working directory if a module is durable or uses jobs, and no URL is set.
    ///
    /// This includes a module with its own database, whose fence only accepts the cluster that the store remembers.
    fn choose_default_store(&self, settings: &mut Settings) {
        let is_durable = self.modules.iter().any(|module| module.class() == StateClass::Durable || module.uses_jobs());
        if is_durable && settings.store.url.expose().is_empty() {
            settings.store.url = Secret::new(format!("sqlite:.outpost-data/{}/store.db", self.name));
        }
    }

    fn run(self, program: Program, mut loaded: Configuration) -> Result<ExitCode, StartError> {
        log::to_stderr(&loaded.settings.log, OtelEnv(&loaded.otel).export());
        self.choose_default_store(&mut loaded.settings);
        let Some(runtime) = runtime(&self.name, &loaded.settings) else { return Ok(ExitCode::from(exit::FAILED)) };
        let code = runtime.block_on(run(self, program, loaded));
        // Blocking work spawned by a module cannot be cancelled, so don't let it keep the process alive.
        runtime.shutdown_timeout(Duration::from_secs(1));
        code
    }
}

/// Builds the worker runtime. Prints the error and returns `None` on failure.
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
    // Cycles are allowed at runtime. `APP modules` and `APP check` are the places that report them.
    for cycle in program.cycles() {
        tracing::debug!(modules = chain(&cycle), "modules form a dependency cycle");
    }
    // Install the handlers before starting the node, so that a signal can interrupt a slow startup.
    let Ok(mut signals) = ShutdownSignals::listen() else {
        tracing::error!("failed to install signal handlers");
        return Ok(ExitCode::from(exit::FAILED));
    };
    let name = app.name.clone();
    let settings = loaded.settings.clone();
    let is_behind_proxy = loaded.origin("ingress.allow_plaintext").ends_with(" PORT");
    let node = tokio::select! {
        node = Node::start(app, program, loaded) => node?,
        code = signals.recv() => return Ok(signal_exit_code(code)),
    };
    let admin = node.admin_address().map(tracing::field::display);
    // Tests and benchmarks wait for this line and parse the addresses from its fields.
    tracing::info!(application = name, node = %settings.node.name, ingress = %node.ingress_address(), admin, "serving");
    tokio::select! {
        _ = signals.recv() => {}
        failure = node.failed() => {
            return Ok(tokio::select! {
                code = handle_failure(node, failure) => code,
                signal = signals.recv() => signal_exit_code(signal),
            });
        }
        () = warn_about_plaintext(&settings, is_behind_proxy) => {}
    }
    tracing::info!("stopping gracefully; send the signal again to exit immediately");
    let info = node.info();
    // Pin the future outside of `select!` so that it outlives the signal branch. Dropping it cancels the in-flight
    // calls, and we want to log them first.
    let mut stopping = std::pin::pin!(node.stop());
    let stopped = tokio::select! {
        stopped = &mut stopping => stopped,
        code = signals.recv() => {
            info.log_cancelled_calls();
            let modules = names(info.hosting().keys());
            tracing::warn!(modules, "received a second signal; exiting immediately and leaving these modules to fail over");
            return Ok(signal_exit_code(code));
        }
    };
    if stopped != crate::StopReport::default() {
        tracing::warn!(
            stopped.calls_cancelled,
            stopped.deliveries_interrupted,
            stopped.tasks_aborted,
            "stopped forcibly because `node.stop_timeout` elapsed"
        );
    } else {
        tracing::info!("stopped");
    }
    Ok(ExitCode::SUCCESS)
}

/// Listens for SIGINT and SIGTERM.
struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl ShutdownSignals {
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

fn signal_exit_code(signal: SignalKind) -> ExitCode {
    ExitCode::from(exit::SIGNAL + u8::try_from(signal.as_raw_value()).unwrap_or_default())
}

/// Stops a node that cannot remain in its cluster.
async fn handle_failure(node: Node, failure: NodeFailure) -> ExitCode {
    tracing::error!(%failure, "node failed; shutting down");
    // Only some failures allow a graceful shutdown. After the others, the modules may already belong to other nodes, so we
    // must not hand them over or keep responding to calls.
    match failure {
        NodeFailure::AddressChanged { .. } => {
            node.stop().await;
            ExitCode::from(exit::DISCONNECTED)
        }
        NodeFailure::Stuck(_) => {
            node.stop().await;
            ExitCode::from(exit::STUCK)
        }
        NodeFailure::Superseded { .. } => ExitCode::from(exit::SUPERSEDED),
        NodeFailure::Gossip(_) => ExitCode::from(exit::DISCONNECTED),
        NodeFailure::Modules => ExitCode::from(exit::FAILED),
    }
}

/// Logs a warning every minute for each non-loopback listener that is not encrypted. Never returns.
async fn warn_about_plaintext(settings: &Settings, is_behind_proxy: bool) {
    let Settings { ingress, cluster, .. } = settings;
    let ingress_open = ingress.tls.is_none() && !ingress.listen.is_loopback() && !is_behind_proxy;
    let cluster_open = !cluster.listen.is_loopback() && !settings.has_mutual_tls();
    let mut minutes = tokio::time::interval(Duration::from_secs(60));
    loop {
        minutes.tick().await;
        if ingress_open {
            tracing::warn!(
                listen = %ingress.listen,
                "ingress is exposed without TLS, so anyone on the network can read and modify requests; configure \
                 `ingress.tls`"
            );
        }
        if cluster_open {
            tracing::warn!(
                listen = %cluster.listen,
                "cluster listener is exposed without TLS, so anyone on the network can read and modify calls and \
                 placement; set `cluster.secret`"
            );
        }
    }
}

/// Formats the settings as TOML, with each value's origin in a trailing comment.
fn with_origins(loaded: &Configuration) -> String {
    // Align the comments, but cap the width so that one long value doesn't push all of them off the screen.
    let width = loaded.entries.iter().map(|entry| entry.to_string().chars().count()).max().unwrap_or(0).min(60);
    let lines = loaded.entries.iter().map(|entry| format!("{:width$}  # {}\n", entry.to_string(), entry.origin));
    lines.collect()
}

fn json(value: &(impl serde::Serialize + ?Sized)) -> String {
    serde_json::to_string_pretty(value).expect("CLI output is always serializable as JSON") + "\n"
}

fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        // A closed pipe, as in `APP modules | head -1`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(_) => ExitCode::from(exit::FAILED),
    }
}

/// Prints an error about an invalid argument or file and returns the usage exit code.
fn usage_error(name: &str, error: &impl fmt::Display) -> ExitCode {
    report(name, error);
    ExitCode::from(exit::USAGE)
}

fn report(name: &str, error: &impl fmt::Display) {
    for line in error.to_string().lines() {
        let _ = writeln!(io::stderr(), "{name}: error: {line}");
    }
}
