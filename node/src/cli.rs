//! The command-line interface built into every application.

mod check;
mod command;
mod descriptors;
mod log;
mod openapi;
mod serve;
mod store_schema;

use std::{
    ffi::OsString,
    fmt,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use outpost_core::{
    BoxError,
    config::{ConfigSources, Configuration, Secret, Settings, default_file, platform},
};
use outpost_module::{Parameter, StartError};
use outpost_placement::StateClass;
use outpost_proto::{describe, graph::Graph, id::ModuleName};
use tokio::{runtime::Handle, sync::mpsc, time::timeout};

use crate::{
    module::{Module, program::Program},
    node::{Node, app::App, cluster::NodeFailure, trace_export::OtelEnv},
};

pub use serve::ServeError;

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

/// Returns the program's name followed by the flags in `OUTPOST_FLAGS`, which has one argument per line.
///
/// This is how `outpost dev` configures a program, whether or not that has a command line of its own.
fn implicit_arguments() -> Vec<OsString> {
    let mut arguments = vec![std::env::args_os().next().unwrap_or_default()];
    arguments.extend(std::env::var("OUTPOST_FLAGS").unwrap_or_default().lines().map(OsString::from));
    arguments
}

impl App {
    /// Parses the command line and runs the application.
    ///
    /// This is usually the only call in `fn main`. It handles signals, and sets up a tokio runtime and logging unless
    /// the program already has them. If the program has its own command line, use [`App::serve`] instead.
    ///
    /// Without a subcommand, the application runs its modules until it receives SIGTERM or Ctrl-C. The `modules`,
    /// `check`, `openapi`, `descriptors`, `store-schema` and `config` subcommands print their output and exit. Run the application
    /// with `--help` for all options and exit codes.
    ///
    /// # Panics
    /// Panics if it is called on a single-threaded tokio runtime.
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

    /// Runs the application on the current runtime until the process receives SIGTERM or Ctrl-C.
    ///
    /// This is [`App::main`] without the command line, so settings come from the environment and the configuration file.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use axum::{Router, routing::get};
    /// use outpost::{App, BoxError, Module};
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), BoxError> {
    ///     let site = async || Ok::<_, BoxError>(Router::new().route("/", get("hello")));
    ///     Ok(App::new("site", "1.0.0").add(Module::web("site", site)).serve().await?)
    /// }
    /// ```
    ///
    /// # Errors
    /// Returns an error if the node fails to start, fails later, or is interrupted while it starts or stops.
    ///
    /// # Cancel safety
    /// Dropping the future stops the node as if it had crashed.
    pub async fn serve(self) -> Result<(), ServeError> {
        let program = self.program()?;
        let loaded = self.prepare_process(self.load(&self.implicit_sources())?);
        serve::run(self, program, loaded).await
    }

    /// Starts a node next to a server of your own, and returns it with the dependencies that the server needs.
    ///
    /// `D` is any factory parameter, such as a struct that derives `Dependencies`. It belongs to a module with the given
    /// name, which runs on every node. Settings come from the environment and the configuration file. The program
    /// handles signals itself, and should call [`Node::stop`] before it exits.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use axum::Router;
    /// use outpost::prelude::*;
    /// # use outpost_docs::tickets::MailHandle;
    /// # async fn run(app: App, router: Router<JobQueue<MailHandle>>) -> Result<(), BoxError> {
    /// let (node, jobs) = app.embed::<JobQueue<MailHandle>>("site").await?;
    /// let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
    /// let signal = async { drop(tokio::signal::ctrl_c().await) };
    /// axum::serve(listener, router.with_state(jobs)).with_graceful_shutdown(signal).await?;
    /// node.stop().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Returns the errors of [`App::start`].
    ///
    /// # Cancel safety
    /// Dropping the future aborts everything that has been started so far.
    pub async fn embed<D: Parameter + 'static>(self, module: &str) -> Result<(Node, D), StartError> {
        let (sender, mut receiver) = mpsc::channel(1);
        let factory = move |dependencies: D| {
            // The first instance's dependencies keep working, so the caller needs no later ones.
            let _ = sender.try_send(dependencies);
            std::future::ready(Ok::<_, BoxError>(()))
        };
        let app = self.add(Module::worker(module, factory).on_every_node());
        let program = app.program()?;
        let mut sources = app.implicit_sources();
        // `PORT` and the default port are left to the program's own server.
        sources.defaults.insert(0, ("ingress.listen".to_owned(), "127.0.0.1:0".to_owned()));
        let loaded = app.prepare_process(app.load(&sources)?);
        let limit = loaded.settings.node.start_timeout.get();
        let node = Node::start(app, program, loaded).await?;
        let Ok(Some(dependencies)) = timeout(limit, receiver.recv()).await else {
            let module = ModuleName::parse(module).expect("the program has been validated");
            return Err(StartError::FactoryTimeout { module, limit, awaited_by: Vec::new() });
        };
        Ok((node, dependencies))
    }

    fn implicit_sources(&self) -> ConfigSources {
        AppCli::parse_from(implicit_arguments()).flags.sources(&self.name)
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
            .get_matches_from(implicit_arguments().into_iter().chain(std::env::args_os().skip(1)));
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
            BuiltinCommand::StoreSchema(args) => Ok(store_schema::run(&args, &self.durable_modules())),
            BuiltinCommand::Config { output } => {
                let loaded = self.load(&sources)?;
                Ok(print(&match output {
                    ConfigOutput::Toml => with_origins(&loaded),
                    ConfigOutput::Json => json(&loaded.entries),
                }))
            }
            BuiltinCommand::Run => {
                let loaded = self.prepare_process(self.load(&sources)?);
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

    /// Sets up logging, and puts the store in the working directory if a module is durable or uses jobs and no URL is set.
    ///
    /// This includes a module with its own database, whose fence only accepts the cluster that the store remembers.
    fn prepare_process(&self, mut loaded: Configuration) -> Configuration {
        log::to_stderr(&loaded, OtelEnv(&loaded.otel).export());
        let is_durable = self.modules.iter().any(|module| module.class() == StateClass::Durable || module.uses_jobs());
        let store = &mut loaded.settings.store;
        if is_durable && !self.uses_db() && store.url.expose().is_empty() {
            store.url = Secret::new(format!("sqlite:.outpost-data/{}/store.db", self.name));
        }
        loaded
    }

    fn run(self, program: Program, loaded: Configuration) -> Result<ExitCode, StartError> {
        let name = self.name.clone();
        let code = match block_on(&loaded.settings.clone(), serve::run(self, program, loaded))? {
            Ok(()) => 0,
            Err(ServeError::Start(error)) => return Err(error),
            Err(ServeError::Failed(failure)) => match failure {
                NodeFailure::AddressChanged { .. } | NodeFailure::Gossip(_) => exit::DISCONNECTED,
                NodeFailure::Stuck(_) => exit::STUCK,
                NodeFailure::Superseded { .. } => exit::SUPERSEDED,
                NodeFailure::Modules => exit::FAILED,
            },
            Err(ServeError::Interrupted { signal }) => exit::SIGNAL + u8::try_from(signal).unwrap_or_default(),
            Err(error @ ServeError::Signals(_)) => {
                report(&name, &error);
                exit::FAILED
            }
        };
        Ok(ExitCode::from(code))
    }
}

/// Runs a future on the program's own runtime if it has one, or else on a new one.
fn block_on<T>(settings: &Settings, future: impl Future<Output = T>) -> Result<T, StartError> {
    if let Ok(runtime) = Handle::try_current() {
        return Ok(tokio::task::block_in_place(|| runtime.block_on(future)));
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if settings.node.worker_threads > 0 {
        builder.worker_threads(settings.node.worker_threads);
    }
    let runtime = builder.enable_all().build();
    let runtime =
        runtime.map_err(|error| StartError::Cluster(format!("failed to spawn the worker threads: {error}")))?;
    let output = runtime.block_on(future);
    // Blocking work spawned by a module cannot be cancelled, so don't let it keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(1));
    Ok(output)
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
