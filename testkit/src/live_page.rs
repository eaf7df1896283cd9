//! Follows a live page as its script would.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header::HOST};
use http_body_util::{BodyExt as _, Empty};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use outpost::BoxError;
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

use crate::{
    TestCluster,
    wait::{WAIT_TIMEOUT, until},
};

/// A live page that is open on one node. It reconnects to that node when its stream ends, and closes when it is dropped.
///
/// Like a browser, it can skip the HTML of changes that follow each other closely.
///
/// # Examples
///
/// ```no_run
/// # async fn test(cluster: outpost_testkit::TestCluster) -> Result<(), outpost::BoxError> {
/// let mut page = cluster.open_page("n1", http::Request::get("/").body(())?).await;
/// assert!(page.html().contains("Clicks: 0"));
/// cluster.http("n2", http::Request::post("/").body("")?).await;
/// page.wait_for("Clicks: 1").await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct LivePage {
    address: SocketAddr,
    url: String,
    headers: HeaderMap,
    stream: Option<PageStream>,
    html: String,
}

#[derive(Debug)]
struct PageStream {
    body: Incoming,
    buffer: Vec<u8>,
    _connection: JoinSet<hyper::Result<()>>,
}

impl TestCluster {
    /// Opens a live page on `node`, and waits for its HTML. The request provides the URL, and headers such as cookies.
    ///
    /// # Panics
    ///
    /// Panics if the response is not a live page.
    pub async fn open_page(&self, node: &str, request: Request<()>) -> LivePage {
        let (head, ()) = request.into_parts();
        let address = self.node(node).ingress_address();
        let mut page =
            LivePage { address, url: head.uri.to_string(), headers: head.headers, stream: None, html: String::new() };
        page.next_html().await;
        page
    }
}

impl LivePage {
    /// Returns the HTML that was received last.
    #[must_use]
    pub fn html(&self) -> &str {
        &self.html
    }

    /// Waits for HTML that differs from the current one, and returns it.
    ///
    /// # Panics
    ///
    /// Panics after 30 seconds, or if the page is [closed](LivePage::wait_closed).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn next_html(&mut self) -> &str {
        let current = self.html.clone();
        self.wait_until("to change", |html| html != current).await
    }

    /// Waits until the HTML contains `text`, which it may do already, and returns it.
    ///
    /// # Panics
    ///
    /// Panics after 30 seconds, or if the page is [closed](LivePage::wait_closed).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn wait_for(&mut self, text: &str) -> &str {
        self.wait_until(&format!("to contain {text:?}"), |html| html.contains(text)).await
    }

    /// Waits until the router responds with something other than the page, such as a redirect, and returns its status.
    ///
    /// # Panics
    ///
    /// Panics after 30 seconds.
    pub async fn wait_closed(&mut self) -> StatusCode {
        match timeout(WAIT_TIMEOUT, self.receive_until(|_| false)).await {
            Ok(Err(status)) => status,
            _ => panic!("timed out waiting for `{}` to be closed; its HTML is:\n{}", self.url, self.html),
        }
    }

    async fn wait_until(&mut self, reason: &str, is_done: impl Fn(&str) -> bool) -> &str {
        match timeout(WAIT_TIMEOUT, self.receive_until(is_done)).await {
            Ok(Ok(())) => &self.html,
            Ok(Err(StatusCode::NO_CONTENT)) => {
                panic!("`{}` is not a live page; its handler must take `Live` and return HTML", self.url)
            }
            Ok(Err(status)) => panic!("`{}` responded with {status} instead of a live page", self.url),
            Err(_) => panic!("timed out waiting for `{}` {reason}; its HTML is:\n{}", self.url, self.html),
        }
    }

    async fn receive_until(&mut self, is_done: impl Fn(&str) -> bool) -> Result<(), StatusCode> {
        while !is_done(&self.html) {
            let Some(stream) = &mut self.stream else {
                let connect = async || self.connect().await.map_err(|error| error.to_string());
                self.stream = Some(until(&format!("the stream of `{}`", self.url), connect).await?);
                continue;
            };
            match stream.next_html().await {
                Some(html) => self.html = html,
                None => self.stream = None,
            }
        }
        Ok(())
    }

    /// Opens a stream, or returns the status of a refusal. The outer error is one that is worth a retry.
    async fn connect(&self) -> Result<Result<PageStream, StatusCode>, BoxError> {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        let mode = if self.html.is_empty() { "open" } else { "resume" };
        let mut request =
            Request::get(format!("{}{separator}outpost-live={mode}", self.url)).body(Empty::<Bytes>::new())?;
        request.headers_mut().clone_from(&self.headers);
        request.headers_mut().entry(HOST).or_insert(self.address.to_string().parse()?);
        let (mut sender, driver) = http1::handshake(TokioIo::new(TcpStream::connect(self.address).await?)).await?;
        let mut connection = JoinSet::new();
        connection.spawn(driver);
        let response = sender.send_request(request).await?;
        match response.status() {
            StatusCode::OK => {
                Ok(Ok(PageStream { body: response.into_body(), buffer: Vec::new(), _connection: connection }))
            }
            status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                Err(status.to_string().into())
            }
            status => Ok(Err(status)),
        }
    }
}

impl PageStream {
    /// Returns the HTML of the next event, or `None` once the stream has ended.
    async fn next_html(&mut self) -> Option<String> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data: ") {
                    return serde_json::from_slice(data).ok();
                }
            }
            self.buffer.extend(self.body.frame().await?.ok()?.into_data().ok()?);
        }
    }
}
