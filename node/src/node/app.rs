//! The [`App`] builder.

use std::sync::{Arc, atomic::AtomicI64};

use outpost_call::observe::interceptor::{Interceptor, Interceptors};
use outpost_core::{
    config::{ConfigSources, Configuration, Setting},
    machine::NetworkSwitch,
};
use outpost_module::{Factory, NodeFactoryInputs, NodeFunction, StartError};
use outpost_store::database::StoreFaults;
use parking_lot::Mutex;

use super::{
    Node,
    functions::{self, CustomCommand},
};
use crate::module::{Module, program::Program};

/// An application composed of modules.
///
/// Register modules and resources with the builder methods, then call [`App::main`] to run the application as a
/// process. A program that has its own command line calls [`App::serve`], and one that has its own listener calls
/// [`App::embed`].
///
/// ```no_run
/// # use outpost_docs::{counter, site};
/// use outpost::{App, Module};
///
/// fn main() -> std::process::ExitCode {
///     App::new("app", env!("CARGO_PKG_VERSION"))
///         .add(Module::entities("counter", || counter::Counter))
///         .add(Module::web("site", site::new))
///         .main()
/// }
/// ```
#[derive(Debug)]
pub struct App {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) modules: Vec<Module>,
    pub(crate) providers: Vec<NodeFunction>,
    pub(crate) commands: Vec<CustomCommand>,
    pub(crate) interceptors: Interceptors,
    #[cfg(feature = "sqlx")]
    pub(crate) sql: super::sql::SqlOptions,
    pub(crate) switch: Option<Arc<dyn NetworkSwitch>>,
    /// Test hook: skew of this node's clock, in milliseconds.
    pub(crate) clock_error: Arc<AtomicI64>,
    /// Test hook: how far cluster time has been advanced, in milliseconds.
    pub(crate) clock_offset: tokio::sync::watch::Sender<u64>,
    pub(crate) store_faults: Arc<Mutex<StoreFaults>>,
    /// Test hook: the number of nodes that the first placement waits for.
    pub(crate) initial_nodes: usize,
}

impl App {
    /// Creates an application with no modules.
    ///
    /// `version` is shown to operators and is typically `env!("CARGO_PKG_VERSION")`.
    #[must_use]
    pub fn new(name: &str, version: &str) -> Self {
        Self {
            name: name.to_owned(),
            version: version.to_owned(),
            modules: Vec::new(),
            providers: Vec::new(),
            commands: Vec::new(),
            interceptors: Vec::new(),
            #[cfg(feature = "sqlx")]
            sql: super::sql::SqlOptions::default(),
            switch: None,
            clock_error: Arc::default(),
            clock_offset: tokio::sync::watch::Sender::default(),
            store_faults: Arc::default(),
            initial_nodes: 1,
        }
    }

    /// Adds a module.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "this is a builder method, and `app + module` would not chain")]
    pub fn add(mut self, module: Module) -> Self {
        self.modules.push(module);
        self
    }

    /// Adds a shared resource, such as a connection pool.
    ///
    /// Each node builds the resource once, before starting any modules. To use it, a factory declares a
    /// [`Resource`](crate::Resource) parameter of the resource's type.
    ///
    /// `build` is an async function whose parameters can be [`Metrics`](crate::Metrics), resources that were added
    /// earlier, and a [`Config`](crate::Config) deserialized from the `[resources.NAME]` table. If it returns an error
    /// or takes longer than `node.start_timeout`, the node fails to start.
    ///
    /// ```
    /// use outpost::{App, BoxError, Config, Module, Resource, Secret};
    /// use serde::{Deserialize, Serialize};
    /// # struct Pool;
    /// # impl Pool { async fn connect(_: &str) -> Result<Self, BoxError> { Ok(Self) } }
    ///
    /// #[derive(Clone, Serialize, Deserialize)]
    /// struct Database {
    ///     url: Secret,
    /// }
    ///
    /// async fn connect(database: Config<Database>) -> Result<Pool, BoxError> {
    ///     Pool::connect(database.url.expose()).await
    /// }
    ///
    /// async fn reports(pool: Resource<Pool>) -> Result<(), BoxError> {
    ///     // ...
    /// #   Ok(())
    /// }
    ///
    /// let app = App::new("shop", "1.0.0").provide("database", connect).add(Module::worker("reports", reports));
    /// ```
    #[must_use]
    pub fn provide<F: Factory<P, NodeFactoryInputs, Output: Sync>, P>(mut self, name: &str, build: F) -> Self {
        self.providers.push(NodeFunction::new(name, build));
        self
    }

    /// Adds a custom subcommand to the application's command line.
    ///
    /// Running the subcommand does not start a node, and only the resources that it depends on are built.
    ///
    /// `run` is an async function whose parameters can be [`Resource`](crate::Resource)s and
    /// [`Arguments`](crate::Arguments). If it returns an error, the application prints the error and exits with code 1.
    ///
    /// ```
    /// use outpost::{App, BoxError, Resource};
    /// # struct Pool;
    /// # impl Pool { async fn migrate(&self) -> Result<(), BoxError> { Ok(()) } }
    /// # async fn connect() -> Result<Pool, BoxError> { Ok(Pool) }
    ///
    /// async fn migrate(pool: Resource<Pool>) -> Result<(), BoxError> {
    ///     pool.migrate().await
    /// }
    ///
    /// let app = App::new("shop", "1.0.0")
    ///     .provide("database", connect)
    ///     .command("migrate", "Run database migrations", migrate);
    /// ```
    #[must_use]
    pub fn command<F: Factory<P, NodeFactoryInputs, Output = ()>, P>(
        mut self,
        name: &str,
        about: &str,
        run: F,
    ) -> Self {
        self.commands.push(CustomCommand { about: about.to_owned(), function: NodeFunction::new(name, run) });
        self
    }

    /// Adds an interceptor that wraps every call to every module.
    ///
    /// Interceptors run on the node that serves the call, and the first one added is the outermost. Tower layers
    /// operate on encoded messages, so apply those in an individual module's factory instead.
    ///
    /// Interceptors run after the call has been admitted by the module's gate and budget. For an `EACH` method, they run
    /// once per shard.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl Interceptor) -> Self {
        self.interceptors.push(Arc::new(interceptor));
        self
    }

    /// Returns the names of the modules that have durable entities.
    pub(crate) fn durable_modules(&self) -> Vec<&str> {
        self.modules.iter().filter(|module| module.uses_store()).map(|module| module.name.as_str()).collect()
    }

    /// Returns `true` if the application has tables of its own, which are in the same database as the store.
    pub(crate) fn uses_db(&self) -> bool {
        #[cfg(feature = "sqlx")]
        if self.sql.is_set() {
            return true;
        }
        self.modules.iter().any(Module::uses_db) || self.providers.iter().any(|it| it.requirements.uses_db)
    }

    /// Validates the registered modules, resources and commands without running any of their code.
    pub(crate) fn program(&self) -> Result<Program, StartError> {
        let errors = functions::validate(self);
        match Program::check(&self.modules) {
            Ok(program) if errors.is_empty() => Ok(program),
            checked => Err(StartError::Program([checked.err().unwrap_or_default(), errors].concat())),
        }
    }

    /// Returns the effective settings for the given sources, without starting a node.
    ///
    /// This is the same information that `APP config` prints.
    ///
    /// # Errors
    /// Returns [`StartError::Config`], listing all errors found, if the configuration is invalid.
    pub fn settings(&self, sources: &ConfigSources) -> Result<Vec<Setting>, StartError> {
        Ok(self.load(sources)?.entries)
    }

    /// Loads the node settings and the configuration of every module and resource.
    pub(crate) fn load(&self, sources: &ConfigSources) -> Result<Configuration, StartError> {
        let modules: Vec<_> =
            self.modules.iter().map(|module| (module.name.as_str(), module.factory().config)).collect();
        let resources: Vec<_> = self.providers.iter().map(|it| (it.name.as_str(), it.requirements.config)).collect();
        #[cfg(feature = "sqlx")]
        let sources = &self.with_default_database(sources);
        Configuration::load(sources, &modules, &resources).map_err(StartError::Config)
    }

    /// Starts a node on the current tokio runtime.
    ///
    /// Unlike [`App::main`], this method does not parse the command line, set up logging or handle signals.
    ///
    /// # Errors
    /// Returns an error if the module registrations or settings are invalid, a listener cannot be bound, or a factory
    /// fails.
    ///
    /// # Cancel safety
    /// Dropping the future aborts everything that has been started so far.
    pub async fn start(self, sources: &ConfigSources) -> Result<Node, StartError> {
        let program = self.program()?;
        let configuration = self.load(sources)?;
        Node::start(self, program, configuration).await
    }
}
