//! Runs the functions of a program that belong to no module: those that build resources, and commands.

use std::{
    any::{Any, TypeId, type_name},
    ops::Deref,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use outpost_proto::text::with_causes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{Config, Factory, Needs, Parameter, Resource, Resources, StartError, Supply, resource::AnyResource};
use crate::{
    BoxError,
    config::{ModuleConfig, ModuleValues},
    context::panics::panic_text,
    observe::own_metrics::Metrics,
};

/// The source of the parameters for a function that belongs to no module.
#[derive(Debug, Default)]
pub struct NodeSupply {
    pub(crate) config: Option<Box<dyn Any + Send>>,
    pub(crate) resources: Resources,
    pub(crate) metrics: Metrics,
    pub(crate) arguments: Vec<String>,
}

/// The words behind a command's name. A parameter of a function of [`App::command`](crate::App::command).
///
/// Words that begin with a hyphen must follow `--`, since the others are the node's own flags.
///
/// ```
/// async fn import(files: outpost::Arguments) -> Result<(), outpost::BoxError> {
///     for file in files.iter() {
///         println!("importing {file}");
///     }
///     Ok(())
/// }
///
/// let app = outpost::App::new("shop", "1.0.0").command("import", "Imports products from files", import);
/// ```
#[derive(Debug, Clone)]
pub struct Arguments(Vec<String>);

impl Deref for Arguments {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.0
    }
}

impl Parameter<NodeSupply> for Arguments {
    fn declare(_: &mut Needs) {}

    fn take(supply: &mut NodeSupply) -> Self {
        Self(supply.arguments.clone())
    }
}

impl Parameter<NodeSupply> for Metrics {
    fn declare(_: &mut Needs) {}

    fn take(supply: &mut NodeSupply) -> Self {
        supply.metrics.clone()
    }
}

impl<T: Send + Sync + 'static> Parameter<NodeSupply> for Resource<T> {
    fn declare(needs: &mut Needs) {
        <Self as Parameter<Supply>>::declare(needs);
    }

    fn take(supply: &mut NodeSupply) -> Self {
        supply.resources.get()
    }
}

impl<T: Serialize + DeserializeOwned + Clone + Send + 'static> Parameter<NodeSupply> for Config<T> {
    fn declare(needs: &mut Needs) {
        <Self as Parameter<Supply>>::declare(needs);
    }

    fn take(supply: &mut NodeSupply) -> Self {
        let config = supply.config.as_ref().and_then(|config| config.downcast_ref::<T>().cloned());
        Self::new(config.expect("the configuration was read as this type"))
    }
}

type BoxedFunction = Box<dyn Fn(NodeSupply) -> BoxFuture<'static, Result<AnyResource, BoxError>> + Send + Sync>;

/// The function of a resource or of a command, without its type.
pub(crate) struct NodeFunction {
    pub(crate) name: String,
    /// The type that the function returns, with its name.
    pub(crate) output: (TypeId, &'static str),
    pub(crate) needs: Needs,
    run: BoxedFunction,
}

debug_fields!(NodeFunction { name });

/// A failure of a [`NodeFunction`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum FunctionError {
    /// The function returned an error. The message includes its causes.
    #[error("{message}")]
    Failed { message: String },
    #[error("it panicked: {message}")]
    Panicked { message: String },
    #[error("it took longer than {limit:?} (`node.start_timeout`)")]
    TimedOut { limit: Duration },
}

impl NodeFunction {
    pub(crate) fn new<F: Factory<P, NodeSupply, Output: Sync>, P>(name: &str, function: F) -> Self {
        let mut needs = Needs::default();
        F::declare(&mut needs);
        Self {
            name: name.to_owned(),
            output: (TypeId::of::<F::Output>(), type_name::<F::Output>()),
            needs,
            run: Box::new(move |supply| function.build(supply).map_ok(|built| Arc::new(built) as AnyResource).boxed()),
        }
    }

    /// Lets the function return a value that exists. Its settings are then neither needed nor refused.
    pub(crate) fn replace(&mut self, value: AnyResource) {
        self.needs.resources.clear();
        self.needs.config = Some(ModuleConfig::ignored());
        self.run = Box::new(move |_| std::future::ready(Ok(Arc::clone(&value))).boxed());
    }

    /// Runs the function, and catches its panic.
    pub(crate) async fn run(&self, supply: NodeSupply) -> Result<AnyResource, FunctionError> {
        // Formatting the error runs the program's code too, so it happens inside `catch_unwind`.
        let run =
            async { (self.run)(supply).await.map_err(|error| FunctionError::Failed { message: with_causes(&*error) }) };
        match AssertUnwindSafe(run).catch_unwind().await {
            Ok(result) => result,
            Err(panic) => Err(FunctionError::Panicked { message: panic_text(&*panic) }),
        }
    }
}

/// Builds resources, one after the other. Each may take `limit`.
///
/// # Errors
/// The first failure.
pub(crate) async fn build_resources(
    providers: Vec<&NodeFunction>,
    mut configs: ModuleValues,
    metrics: &Metrics,
    limit: Duration,
) -> Result<Resources, StartError> {
    let mut resources = Resources::default();
    for provider in providers {
        let supply = NodeSupply {
            config: configs.remove(&provider.name),
            resources: resources.clone(),
            metrics: metrics.clone(),
            arguments: Vec::new(),
        };
        match timeout(limit, provider.run(supply)).await.unwrap_or(Err(FunctionError::TimedOut { limit })) {
            Ok(resource) => resources.add(resource),
            Err(error) => return Err(StartError::Resource { name: provider.name.clone(), error: error.to_string() }),
        }
    }
    Ok(resources)
}
