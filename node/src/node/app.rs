//! Defines `App`, which makes a program out of modules.

use std::sync::{Arc, atomic::AtomicI64};

use parking_lot::Mutex;

use super::{
    Node,
    functions::{self, Command},
};
use crate::{
    config::{ConfigSources, Configuration, Setting},
    machine::Switch,
    module::{Factory, Module, NodeFunction, NodeSupply, Program, ServiceSet, StartError},
    observe::interceptor::{Interceptor, Interceptors},
    store::database::StoreFaults,
};

/// A program made of modules.
///
/// ```no_run
/// # use outpost_docs::{counter, site};
/// use outpost::{App, Module, Shards};
///
/// fn main() -> std::process::ExitCode {
///     App::new("app", env!("CARGO_PKG_VERSION"))
///         .add(Module::new("counter", counter::new).sharded(Shards::default()).durable())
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
    pub(crate) commands: Vec<Command>,
    pub(crate) interceptors: Interceptors,
    pub(crate) switch: Option<Arc<dyn Switch>>,
    /// The milliseconds by which a test sets the node's clock ahead.
    pub(crate) clock_error: Arc<AtomicI64>,
    /// The milliseconds by which a test has turned the time of the cluster ahead.
    pub(crate) clock_turned: tokio::sync::watch::Sender<u64>,
    pub(crate) store_faults: Arc<Mutex<StoreFaults>>,
}

impl App {
    /// Makes an application without modules. Operators see the version, which is usually `env!("CARGO_PKG_VERSION")`.
    #[must_use]
    pub fn new(name: &str, version: &str) -> Self {
        Self {
            name: name.to_owned(),
            version: version.to_owned(),
            modules: Vec::new(),
            providers: Vec::new(),
            commands: Vec::new(),
            interceptors: Vec::new(),
            switch: None,
            clock_error: Arc::default(),
            clock_turned: tokio::sync::watch::Sender::default(),
            store_faults: Arc::default(),
        }
    }

    /// Adds a module: see [`Module::new`].
    #[must_use]
    pub fn module<F, P>(self, name: &str, factory: F) -> Self
    where
        F: Factory<P, Output: ServiceSet>,
    {
        self.add(Module::new(name, factory))
    }

    /// Adds a module that needs more than a name and a factory.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "`app + module` would not chain")]
    pub fn add(mut self, module: Module) -> Self {
        let dispatcher = module.dispatcher();
        self.modules.push(module);
        self.modules.extend(dispatcher);
        self
    }

    /// Adds a resource: a value that each node builds once, before any module starts. Factories take it as a
    /// [`Resource`](crate::Resource) of its type.
    ///
    /// `build` is an async function. It may take a [`Config`](crate::Config), which is the table `[resources.NAME]` of the
    /// settings, [`Metrics`](crate::Metrics), and resources that were added before. If it fails, or takes longer than
    /// `node.start_timeout`, the node does not start.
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
    pub fn provide<F: Factory<P, NodeSupply, Output: Sync>, P>(mut self, name: &str, build: F) -> Self {
        self.providers.push(NodeFunction::new(name, build));
        self
    }

    /// Adds a subcommand to the program's command line. It runs no node, and builds only the resources that it takes.
    ///
    /// `run` is an async function. It may take [`Resource`](crate::Resource)s and [`Arguments`](crate::Arguments). If it
    /// fails, the program prints the error and exits with 1.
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
    ///     .command("migrate", "Brings the tables up to date", migrate);
    /// ```
    #[must_use]
    pub fn command<F: Factory<P, NodeSupply, Output = ()>, P>(mut self, name: &str, about: &str, run: F) -> Self {
        self.commands.push(Command { about: about.to_owned(), function: NodeFunction::new(name, run) });
        self
    }

    /// Runs an interceptor around each call of each module, on the node that serves the call. The first one is the
    /// outermost. A tower layer needs encoded messages, and so belongs in the factory of one module.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl Interceptor) -> Self {
        self.interceptors.push(Arc::new(interceptor));
        self
    }

    /// Checks that the modules fit together. Runs none of their code.
    pub(crate) fn program(&self) -> Result<Program, StartError> {
        let faults = functions::faults(self);
        match Program::check(&self.modules) {
            Ok(program) if faults.is_empty() => Ok(program),
            checked => Err(StartError::Program([checked.err().unwrap_or_default(), faults].concat())),
        }
    }

    /// Returns each setting that a node would have with these sources, as `APP config` prints it. Starts nothing.
    ///
    /// # Errors
    /// [`StartError::Config`] with every fault.
    pub fn settings(&self, sources: &ConfigSources) -> Result<Vec<Setting>, StartError> {
        Ok(self.load(sources)?.entries)
    }

    /// Reads the settings, and the configuration of each module and resource.
    pub(crate) fn load(&self, sources: &ConfigSources) -> Result<Configuration, StartError> {
        let modules: Vec<_> = self.modules.iter().map(|module| (module.name.as_str(), module.factory.config)).collect();
        let resources: Vec<_> = self.providers.iter().map(|it| (it.name.as_str(), it.needs.config)).collect();
        Configuration::load(sources, &modules, &resources).map_err(StartError::Config)
    }

    /// Starts a node in the current tokio runtime. [`App::main`] does so for a whole process.
    ///
    /// # Errors
    /// A fault in the modules or the settings, an address that is in use, or a factory that fails.
    /// # Cancel safety
    /// Dropping the future ends what has started.
    pub async fn start(self, sources: &ConfigSources) -> Result<Node, StartError> {
        let program = self.program()?;
        let configuration = self.load(sources)?;
        Node::start(self, program, configuration).await
    }
}
