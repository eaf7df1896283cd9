//! Downloads a small document over HTTPS, such as a JWK Set.
//!
//! A general-purpose client would add its dependencies to every application, and would bypass the `machine` layer.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::select_ok;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use outpost_core::machine::{TcpStream, net::lookup_host};
use outpost_identity::crypto;
use outpost_security::external_trust::system_roots;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::sleep,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};

const MAX_BODY_SIZE: usize = 1 << 20;
/// Head start that a connection attempt has over the one for the next address (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Error returned when a document cannot be downloaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum GetError {
    #[error("not a valid https:// URL")]
    InvalidUrl,
    #[error("refusing to fetch keys over plain HTTP; use an https:// URL, or set `auth.jwt.allow_plaintext`")]
    Plaintext,
    #[error("failed to connect: {0}")]
    Connect(#[from] io::Error),
    #[error("TLS handshake failed: {0}; to trust a private CA, set SSL_CERT_FILE")]
    Tls(io::Error),
    #[error("request failed: {0}")]
    Http(#[from] hyper::Error),
    #[error("the server responded with {0}")]
    Status(StatusCode),
    #[error("the server redirected to {0:?}; redirects are not followed")]
    Redirect(http::HeaderValue),
    #[error("failed to read the response body: {0}")]
    Body(String),
}

/// Returns the body of the document at `url`. Plain HTTP is only used for loopback hosts, unless it is allowed.
///
/// The caller must set a timeout. This function is cancel safe.
pub(super) async fn get(url: &str, allow_plaintext: bool) -> Result<Bytes, GetError> {
    let url: Uri = url.parse().map_err(|_| GetError::InvalidUrl)?;
    // An IPv6 address is enclosed in brackets.
    let name = url.host().ok_or(GetError::InvalidUrl)?.trim_matches(['[', ']']).to_ascii_lowercase();
    let is_loopback = name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    match url.scheme_str().unwrap_or_default() {
        "https" => {
            let name = ServerName::try_from(name).map_err(|_| GetError::InvalidUrl)?;
            let config = ClientConfig::builder_with_provider(crypto::provider());
            let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
            let config = config.with_root_certificates(system_roots().await?).with_no_client_auth();
            let stream = TlsConnector::from(Arc::new(config)).connect(name, connect(&url, 443).await?).await;
            request(stream.map_err(GetError::Tls)?, &url).await
        }
        "http" if is_loopback || allow_plaintext => request(connect(&url, 80).await?, &url).await,
        "http" => Err(GetError::Plaintext),
        _ => Err(GetError::InvalidUrl),
    }
}

/// Connects to the first of the host's addresses that responds.
async fn connect(url: &Uri, default_port: u16) -> io::Result<TcpStream> {
    let host = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(default_port));
    let mut attempts = Vec::new();
    for (number, address) in (0..).zip(lookup_host(host.as_str()).await?) {
        attempts.push(Box::pin(async move {
            sleep(ATTEMPT_DELAY * number).await;
            TcpStream::connect(address).await
        }));
    }
    if attempts.is_empty() {
        return Err(io::Error::other("the host has no addresses"));
    }
    Ok(select_ok(attempts).await?.0)
}

async fn request(stream: impl AsyncRead + AsyncWrite + Unpin, url: &Uri) -> Result<Bytes, GetError> {
    let target = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    // Leave out the credentials, if the URL has any.
    let host = url.authority().and_then(|authority| authority.as_str().rsplit('@').next());
    let request = Request::get(target)
        .header(header::HOST, host.unwrap_or_default())
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .header(header::USER_AGENT, concat!("outpost/", env!("CARGO_PKG_VERSION")))
        .body(Empty::<Bytes>::new())
        .map_err(|_| GetError::InvalidUrl)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        match (response.status(), response.headers().get(header::LOCATION)) {
            (StatusCode::OK, _) => {}
            (status, Some(target)) if status.is_redirection() => return Err(GetError::Redirect(target.clone())),
            (status, _) => return Err(GetError::Status(status)),
        }
        let body = Limited::new(response.into_body(), MAX_BODY_SIZE).collect().await;
        Ok(body.map_err(|error| GetError::Body(error.to_string()))?.to_bytes())
    };
    // The connection can close cleanly before the buffered response has been read, so only its failure ends the wait.
    tokio::select! {
        biased;
        result = exchange => result,
        Err(error) = connection => Err(error.into()),
    }
}
