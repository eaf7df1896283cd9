//! Tells the storefront which node has served a call, so that a move is visible on the page.
//!
//! This is only for the demo. An application normally has no reason to know where its modules run.

use outpost::Context;
use tonic::Response;

const HEADER: &str = "served-by";

/// Returns a response that names the current node.
pub(crate) fn response<T>(ctx: &Context, message: T) -> Response<T> {
    let mut response = Response::new(message);
    if let Ok(node) = ctx.node().parse() {
        response.metadata_mut().insert(HEADER, node);
    }
    response
}

/// Returns the node that a response names. A service that runs outside of the cluster doesn't name any.
pub(crate) fn node<T>(response: &Response<T>) -> String {
    let node = response.metadata().get(HEADER).and_then(|node| node.to_str().ok());
    node.unwrap_or("an external server").to_owned()
}
