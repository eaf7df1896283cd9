//! Runs application functions that do not belong to a module, namely resource factories and custom commands.

use std::{
    any::{Any, TypeId, type_name},
    ops::Deref,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use outpost_call::{context::panics::panic_text, observe::app_metrics::Metrics};
use outpost_core::{
    BoxError,
    config::{ModuleConfig, ModuleValues},
    debug_fields,
};
use outpost_proto::text::with_causes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    Config, Factory, FactoryInputs, Parameter, Requirements, Resource, Resources, StartError, resource::AnyResource,
};

/// The inputs from which the parameters of a resource factory or command are extracted.
#[derive(Debug, Default)]
pub struct NodeFactoryInputs {
    #[doc(hidden)]
    pub config: Option<Box<dyn Any + Send>>,
    #[doc(hidden)]
    pub resources: Resources,
    #[doc(hidden)]
    pub metrics: Metrics,
    #[doc(hidden)]
    pub arguments: Vec<String>,
}

/// The command-line arguments that follow a custom command's name.
///
/// Functions registered with `App::command` can take this type as a parameter.
///
/// Arguments that start with a hyphen must come after `--`, as they would otherwise be parsed as the node's own flags.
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

impl Parameter<NodeFactoryInputs> for Arguments {
    fn declare(_: &mut Requirements) {}

    fn take(inputs: &mut NodeFactoryInputs) -> Self {
        Self(inputs.arguments.clone())
    }
}

impl Parameter<NodeFactoryInputs> for Metrics {
    fn declare(_: &mut Requirements) {}

    fn take(inputs: &mut NodeFactoryInputs) -> Self {
        inputs.metrics.clone()
    }
}

impl<T: Send + Sync + 'static> Parameter<NodeFactoryInputs> for Resource<T> {
    fn declare(requirements: &mut Requirements) {
        <Self as Parameter<FactoryInputs>>::declare(requirements);
    }

    fn take(inputs: &mut NodeFactoryInputs) -> Self {
        inputs.resources.get()
    }
}

impl<T: Serialize + DeserializeOwned + Clone + Send + 'static> Parameter<NodeFactoryInputs> for Config<T> {
    fn declare(requirements: &mut Requirements) {
        <Self as Parameter<FactoryInputs>>::declare(requirements);
    }

    fn take(inputs: &mut NodeFactoryInputs) -> Self {
        let config = inputs.config.as_ref().and_then(|config| config.downcast_ref::<T>().cloned());
        Self::new(config.expect("the config was deserialized as the type declared by this parameter"))
    }
}

type BoxedFunction = Box<dyn Fn(NodeFactoryInputs) -> BoxFuture<'static, Result<AnyResource, BoxError>> + Send + Sync>;

/// A type-erased resource factory or command function.
pub struct NodeFunction {
    pub name: String,
    /// Type ID and type name of the function's output.
    pub output: (TypeId, &'static str),
    pub requirements: Requirements,
    run: BoxedFunction,
}

debug_fields!(NodeFunction { name });

/// Error returned when running a [`NodeFunction`] fails.
#[derive(Debug, thiserror::Error)]
pub enum FunctionError {
    /// The function returned an error. The message includes the error's source chain.
    #[error("{message}")]
    Failed { message: String },
    #[error("function panicked: {message}")]
    Panicked { message: String },
    #[error("timed out after {limit:?} (`node.start_timeout`)")]
    TimedOut { limit: Duration },
}

impl NodeFunction {
    pub fn new<F: Factory<P, NodeFactoryInputs, Output: Sync>, P>(name: &str, function: F) -> Self {
        let mut requirements = Requirements::default();
        F::declare(&mut requirements);
        Self {
            name: name.to_owned(),
            output: (TypeId::of::<F::Output>(), type_name::<F::Output>()),
            requirements,
            run: Box::new(move |mut inputs| {
                function.build(&mut inputs).map_ok(|built| Arc::new(built) as AnyResource).boxed()
            }),
        }
    }

    /// Replaces the function with one that returns `value`. Any configuration for the original function is ignored.
    pub fn replace(&mut self, value: AnyResource) {
        self.requirements.resources.clear();
        self.requirements.config = Some(ModuleConfig::ignored());
        self.run = Box::new(move |_| std::future::ready(Ok(Arc::clone(&value))).boxed());
    }

    /// Runs the function, converting a panic into an error.
    pub async fn run(&self, inputs: NodeFactoryInputs) -> Result<AnyResource, FunctionError> {
        // Format the error inside `catch_unwind`, because its `Display` impl is application code and may panic too.
        let run =
            async { (self.run)(inputs).await.map_err(|error| FunctionError::Failed { message: with_causes(&*error) }) };
        match AssertUnwindSafe(run).catch_unwind().await {
            Ok(result) => result,
            Err(panic) => Err(FunctionError::Panicked { message: panic_text(&*panic) }),
        }
    }
}

/// Builds the resources sequentially and adds them to `resources`, with a timeout of `limit` for each.
///
/// # Errors
/// Returns an error as soon as one resource fails to build.
pub async fn build_resources(
    mut resources: Resources,
    providers: Vec<&NodeFunction>,
    mut configs: ModuleValues,
    metrics: &Metrics,
    limit: Duration,
) -> Result<Resources, StartError> {
    for provider in providers {
        let inputs = NodeFactoryInputs {
            config: configs.remove(&provider.name),
            resources: resources.clone(),
            metrics: metrics.clone(),
            arguments: Vec::new(),
        };
        match timeout(limit, provider.run(inputs)).await.unwrap_or(Err(FunctionError::TimedOut { limit })) {
            Ok(resource) => resources.add(resource),
            Err(error) => return Err(StartError::Resource { name: provider.name.clone(), error: error.to_string() }),
        }
    }
    Ok(resources)
}
