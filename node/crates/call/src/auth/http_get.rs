//! Downloads a small document over HTTPS, such as a JWK Set.

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use http::Uri;
use outpost_core::machine::disk;
use outpost_credentials::crypto;
use ureq::{
    Agent,
    tls::{Certificate, RootCerts, TlsConfig},
};

const MAX_BODY_SIZE: u64 = 1 << 20;

/// Error returned when a document cannot be downloaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum GetError {
    #[error("not a valid https:// URL")]
    InvalidUrl,
    #[error("refusing to fetch keys over plain HTTP; use an https:// URL, or set `allow_plaintext`")]
    Plaintext,
    #[error("TLS handshake failed: {0}; to trust a private CA, set SSL_CERT_FILE")]
    Tls(String),
    #[error("the server responded with status {0}")]
    Status(u16),
    #[error("request failed: {0}")]
    Request(String),
}

impl From<ureq::Error> for GetError {
    fn from(error: ureq::Error) -> Self {
        match error {
            ureq::Error::StatusCode(status) => Self::Status(status),
            ureq::Error::RequireHttpsOnly(url) => Self::Request(format!("refusing to follow a redirect to {url}")),
            ureq::Error::Io(error) if error.get_ref().is_some_and(|it| it.is::<tokio_rustls::rustls::Error>()) => {
                Self::Tls(error.to_string())
            }
            ureq::Error::Rustls(error) => Self::Tls(error.to_string()),
            error => Self::Request(error.to_string()),
        }
    }
}

/// Returns the body of the document at `url`. Plain HTTP is only used for loopback hosts, unless it is allowed.
///
/// This function is cancel safe, but the request then continues on its thread until `timeout`.
pub(super) async fn get(url: &str, allow_plaintext: bool, timeout: Duration) -> Result<Vec<u8>, GetError> {
    let url: Uri = url.parse().map_err(|_| GetError::InvalidUrl)?;
    // An IPv6 address is enclosed in brackets.
    let name = url.host().ok_or(GetError::InvalidUrl)?.trim_matches(['[', ']']).to_ascii_lowercase();
    let is_loopback = name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let is_https = match url.scheme_str().unwrap_or_default() {
        "https" => true,
        "http" if is_loopback || allow_plaintext => false,
        "http" => return Err(GetError::Plaintext),
        _ => return Err(GetError::InvalidUrl),
    };
    let request = move || {
        let mut config = Agent::config_builder()
            .https_only(is_https && !allow_plaintext)
            .tls_config(TLS.clone())
            .timeout_global(Some(timeout))
            .user_agent(concat!("outpost/", env!("CARGO_PKG_VERSION")))
            .accept("application/json, application/jwk-set+json");
        if is_loopback {
            config = config.proxy(None);
        }
        let mut response = config.build().new_agent().get(url).call()?;
        Ok(response.body_mut().with_config().limit(MAX_BODY_SIZE).read_to_vec()?)
    };
    disk::blocking(request).await.map_err(|error| GetError::Request(error.to_string()))?
}

/// The first use reads the system's root certificates from disk.
static TLS: LazyLock<TlsConfig> = LazyLock::new(|| {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let config = TlsConfig::builder().root_certs(RootCerts::Specific(Arc::new(roots)));
    config.unversioned_rustls_crypto_provider(crypto::provider()).build()
});
