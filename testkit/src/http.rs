//! Sends HTTP requests to a test cluster's web modules.

use bytes::Bytes;
use http::{Request, Response, header::HOST};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use outpost::BoxError;
use tokio::net::TcpStream;

use crate::{TestCluster, wait::within};

/// Methods for testing web modules.
impl TestCluster {
    /// Sends an HTTP request to a node's ingress, and returns the complete response.
    ///
    /// The request's URI is just a path, such as `/orders?page=2`. Redirects are not followed, and cookies are not stored.
    ///
    /// # Panics
    /// Panics if the connection fails, if the body is not UTF-8, or if the response doesn't end within 30 seconds.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn test(cluster: outpost_testkit::TestCluster) {
    /// use http::Request;
    ///
    /// let request = Request::post("/orders").header("content-type", "application/json");
    /// let response = cluster.http("n1", request.body(r#"{"sku": "mug"}"#).unwrap()).await;
    /// assert_eq!(response.status(), 201, "{}", response.body());
    /// # }
    /// ```
    pub async fn http(&self, node: &str, request: Request<impl Into<Bytes>>) -> Response<String> {
        let description = format!("`{} {}`", request.method(), request.uri());
        let response = self.send(node, request.map(|body| Full::new(body.into())));
        match within(&format!("the response to {description}"), response).await {
            Ok(response) => response,
            Err(error) => panic!("request {description} to node `{node}` failed: {error}"),
        }
    }

    async fn send(&self, node: &str, mut request: Request<Full<Bytes>>) -> Result<Response<String>, BoxError> {
        let address = self.node(node).ingress_address();
        request.headers_mut().entry(HOST).or_insert(address.to_string().parse()?);
        let (mut sender, connection) = http1::handshake(TokioIo::new(TcpStream::connect(address).await?)).await?;
        let exchange = async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
            Ok(Response::from_parts(head, body))
        };
        // The connection ends once the exchange has dropped the sender, and its errors also fail the exchange.
        tokio::join!(exchange, connection).0
    }
}
