//! Defines [`Interceptor`]: code of the application that runs around calls, on every path.

use std::{fmt, sync::Arc, time::Duration};

use tonic::{Code, Request, Status};

/// Code that sees the method, the metadata and the outcome of calls. It never sees a message, so direct calls stay direct.
///
/// [`App::interceptor`](crate::App::interceptor) runs an interceptor where a module serves a call, and
/// [`Handle::with_interceptor`](crate::Handle::with_interceptor) where a call is made. Each tonic interceptor that is `Clone`
/// is one too. It is cloned for each call, so its state belongs in an `Arc`.
///
/// ```
/// use std::time::Duration;
///
/// use outpost::{App, CallInfo, Interceptor};
///
/// struct SlowCalls;
///
/// impl Interceptor for SlowCalls {
///     fn after(&self, call: &CallInfo<'_>, code: tonic::Code, elapsed: Duration) {
///         if elapsed > Duration::from_secs(1) {
///             tracing::warn!(method = call.method, ?code, ?elapsed, "a call was slow");
///         }
///     }
/// }
///
/// let app = App::new("shop", "1.0.0").interceptor(SlowCalls);
/// ```
pub trait Interceptor: Send + Sync + 'static {
    /// Runs before the call, and may change its metadata. The extensions that a layer adds reach the module.
    ///
    /// # Errors
    /// The status that the call ends with. The module does not run. A panic ends the call with INTERNAL.
    fn before(&self, _call: &CallInfo<'_>, request: Request<()>) -> Result<Request<()>, Status> {
        Ok(request)
    }

    /// Runs once for each `before`, when the call has ended, with its stream if it has one. The code of a call that was
    /// dropped is CANCELLED. `elapsed` counts from the call's arrival, so it includes a wait for the budget or for a move.
    fn after(&self, _call: &CallInfo<'_>, _code: Code, _elapsed: Duration) {}
}

impl<T: tonic::service::Interceptor + Clone + Send + Sync + 'static> Interceptor for T {
    fn before(&self, _: &CallInfo<'_>, request: Request<()>) -> Result<Request<()>, Status> {
        self.clone().call(request)
    }
}

impl fmt::Debug for dyn Interceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interceptor")
    }
}

/// The names of a call.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CallInfo<'a> {
    /// The module that is called: `cart`.
    pub module: &'a str,
    /// The path of the method: `/shop.v1.Cart/Add`.
    pub method: &'a str,
}

/// Interceptors, the outermost first.
pub(crate) type Interceptors = Vec<Arc<dyn Interceptor>>;
