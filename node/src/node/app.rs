//! Defines `App`, which makes a program out of modules.

use std::sync::{Arc, atomic::AtomicI64};

use parking_lot::Mutex;

use super::Node;
use crate::{
    config::{Configuration, Setting, Sources},
    machine::Switch,
    module::{Factory, Module, Program, Registration, StartError},
    observe::interceptor::{Interceptor, Interceptors},
    store::database::StoreFaults,
};

/// A program made of modules.
///
/// ```no_run
/// # mod cart { pub async fn new() -> Result<tonic_health::pb::health_server::HealthServer<tonic_health::server::HealthService>, outpost::BoxError> { unimplemented!() } }
/// use outpost::App;
///
/// fn main() -> std::process::ExitCode {
///     App::new("shop", env!("CARGO_PKG_VERSION"))
///         .module("cart", cart::new)
///         .main()
/// }
/// ```
#[derive(Debug)]
pub struct App {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) modules: Vec<Module>,
    pub(crate) interceptors: Interceptors,
    pub(crate) switch: Option<Arc<dyn Switch>>,
    /// The milliseconds by which a test sets the node's clock ahead.
    pub(crate) clock_error: Arc<AtomicI64>,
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
            interceptors: Vec::new(),
            switch: None,
            clock_error: Arc::default(),
            store_faults: Arc::default(),
        }
    }

    /// Adds a module: see [`Module::new`].
    #[must_use]
    pub fn module<F, P>(self, name: &str, factory: F) -> Self
    where
        F: Factory<P>,
        P: Send + 'static,
    {
        self.add(Module::new(name, factory))
    }

    /// Adds a module that needs more than a name and a factory.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "`app + module` would not chain")]
    pub fn add(mut self, module: Module) -> Self {
        self.modules.push(module);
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
        let declared: Vec<Registration<'_>> = self
            .modules
            .iter()
            .map(|module| Registration {
                name: &module.name,
                services: &module.services,
                depends_on: &module.depends_on,
                answers: &module.answers,
                kind: module.kind,
                class: module.class(),
                states: module.states.len(),
                checkpoint_every: module.checkpoint_every(),
                budget: module.budget.clone(),
                misfits: module.misfits(),
            })
            .collect();
        Program::check(&declared).map_err(StartError::Program)
    }

    /// Returns each setting that a node would have with these sources, as `APP config` prints it. Starts nothing.
    ///
    /// # Errors
    /// [`StartError::Config`] with every fault.
    pub fn settings(&self, sources: &Sources) -> Result<Vec<Setting>, StartError> {
        Ok(self.load(sources)?.entries().to_vec())
    }

    /// Reads the settings, and each module's configuration.
    pub(crate) fn load(&self, sources: &Sources) -> Result<Configuration, StartError> {
        let modules: Vec<_> =
            self.modules.iter().map(|module| (module.name.as_str(), module.factory.config().copied())).collect();
        Configuration::load(sources, &modules).map_err(StartError::Config)
    }

    /// Starts a node in the current tokio runtime. [`App::main`] does so for a whole process.
    ///
    /// # Errors
    /// A fault in the modules or the settings, an address that is in use, or a factory that fails.
    /// # Cancel safety
    /// Dropping the future ends what has started.
    pub async fn start(self, sources: &Sources) -> Result<Node, StartError> {
        let program = self.program()?;
        let configuration = self.load(sources)?;
        Node::start(self, program, configuration).await
    }
}
