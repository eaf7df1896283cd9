//! Application hooks that run before and after calls.

use std::{fmt, sync::Arc, time::Duration};

use tonic::{Code, Request, Status};

/// A hook that runs before and after each call.
///
/// Interceptors have access to a call's method, metadata and outcome, but not to its messages. This allows them to run
/// on in-process calls without forcing the messages to be encoded.
///
/// Use `App::interceptor` to install an interceptor on the serving side, or
/// [`Handle::with_interceptor`](crate::routing::handle::Handle::with_interceptor) to install one on the calling side.
///
/// This trait is implemented for all tonic interceptors that are `Clone`. They are cloned for every call, so any shared
/// state must be wrapped in an `Arc`.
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
///             tracing::warn!(method = call.method, ?code, ?elapsed, "slow call");
///         }
///     }
/// }
///
/// let app = App::new("shop", "1.0.0").interceptor(SlowCalls);
/// ```
pub trait Interceptor: Send + Sync + 'static {
    /// Called before the call is handled.
    ///
    /// The interceptor can modify the request metadata. Extensions added by a serving-side interceptor are visible to
    /// the module.
    ///
    /// # Errors
    /// Returning an error fails the call with that status, without running the module. A panic fails the call with
    /// `INTERNAL`.
    fn before(&self, _call: &CallInfo<'_>, request: Request<()>) -> Result<Request<()>, Status> {
        Ok(request)
    }

    /// Called after the call has completed, including its response stream, if any.
    ///
    /// This is called exactly once for each call to `before`. If the call was dropped, `code` is `CANCELLED`. `elapsed`
    /// is measured from when the call arrived, so it includes time spent waiting for the budget or for a move.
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

/// Information about a call, passed to an [`Interceptor`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CallInfo<'a> {
    /// The name of the module being called, such as `cart`.
    pub module: &'a str,
    /// The full method path, such as `/shop.v1.Cart/Add`.
    pub method: &'a str,
}

/// A list of interceptors, ordered from outermost to innermost.
pub type Interceptors = Vec<Arc<dyn Interceptor>>;
