//! Parses PostgreSQL connection URLs and establishes connections.

use std::{io, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use outpost_proto::text::with_causes;
use percent_encoding::percent_decode_str;
use tokio::task::JoinError;
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{Host, SslMode, TargetSessionAttrs},
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{
        CertificateDer,
        pem::{self, PemObject as _},
    },
};

use crate::{config::StoreSettings, machine::disk};

type TlsStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// Idle time after which the kernel starts sending TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Error returned when a PostgreSQL URL is invalid. The messages never include the password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error(
        "special characters in the username or password must be percent-encoded; use `%40` for `@` and `%3F` for `?`"
    )]
    UnescapedCredentials,
    /// The URL has an unknown option. Its name is omitted because it could be part of a password that contains `&`.
    #[error("unknown connection option in URL; check the option names and encode any `&` in a value as `%26`")]
    UnknownOption,
    #[error("{}", with_causes(.0))]
    Syntax(tokio_postgres::Error),
    #[error("connection options must be separated from the database name by `?`")]
    OptionsInPath,
    #[error("missing user or host in URL; expected `postgres://USER@HOST/DATABASE`")]
    MissingUserOrHost,
    #[error("`sslmode={0}` is not supported; use `verify-full` or `disable`")]
    UnsupportedSslMode(String),
}

impl From<tokio_postgres::Error> for UrlError {
    fn from(error: tokio_postgres::Error) -> Self {
        if with_causes(&error).contains("unknown option") { Self::UnknownOption } else { Self::Syntax(error) }
    }
}

/// Error returned when connecting to the server fails.
#[derive(Debug, thiserror::Error)]
pub(super) enum PgConnectError {
    #[error("failed to read `{}` (`store.password_file`): {error}", file.display())]
    PasswordFile { file: PathBuf, error: io::Error },
    #[error("failed to read `{}` (`sslrootcert`): {error}", file.display())]
    RootCertificates { file: PathBuf, error: pem::Error },
    #[error(transparent)]
    TlsConfig(#[from] rustls::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("{}; specify the server's CA certificate with `sslrootcert=FILE` in `store.url`", with_causes(.0))]
    UntrustedCertificate(tokio_postgres::Error),
    #[error("{}; to connect without TLS, add `sslmode=disable` to `store.url`", with_causes(.0))]
    TlsUnsupported(tokio_postgres::Error),
    #[error("{}", with_causes(.0))]
    Driver(tokio_postgres::Error),
}

impl From<tokio_postgres::Error> for PgConnectError {
    fn from(error: tokio_postgres::Error) -> Self {
        // The driver doesn't expose the error kind, so we have to match on the message.
        let message = with_causes(&error);
        if message.contains("certificate") {
            Self::UntrustedCertificate(error)
        } else if message.contains("does not support TLS") {
            Self::TlsUnsupported(error)
        } else {
            Self::Driver(error)
        }
    }
}

/// Connection settings for a PostgreSQL server.
#[derive(Debug, Clone)]
pub(in crate::store) struct PgServer {
    config: Config,
    /// Path to the CA certificates used to verify the server. If `None`, the system roots are used.
    ca_file: Option<PathBuf>,
    password_file: Option<PathBuf>,
}

impl PgServer {
    /// Parses a libpq-style URL. When TLS is used, the server's certificate and hostname are always verified.
    pub(in crate::store) fn new(settings: &StoreSettings) -> Result<Self, UrlError> {
        let url = settings.url.expose();
        let (start, query) = url.split_once('?').unwrap_or((url, ""));
        // Part of such a password would be parsed as a host or an option, and could then leak into error messages.
        if start.matches('@').count() > 1 || query.contains('@') {
            return Err(UrlError::UnescapedCredentials);
        }
        // The driver doesn't support `sslrootcert` or most `sslmode` values, so we handle those ourselves.
        let (tls_options, others): (Vec<&str>, Vec<&str>) =
            query.split('&').partition(|pair| pair.starts_with("sslmode=") || pair.starts_with("sslrootcert="));
        let ssl_mode = tls_options.iter().find_map(|pair| pair.strip_prefix("sslmode="));
        let root_certificate = tls_options.iter().find_map(|pair| pair.strip_prefix("sslrootcert="));
        let mut config: Config = format!("{start}?{}", others.join("&")).parse()?;
        if config.get_dbname().is_some_and(|name| name.contains('=')) {
            return Err(UrlError::OptionsInPath);
        }
        if config.get_hosts().is_empty() || config.get_user().is_none() {
            return Err(UrlError::MissingUserOrHost);
        }
        let ca_file = root_certificate.map(|path| percent_decode_str(path).decode_utf8_lossy().into_owned());
        let is_local = config.get_hosts().iter().all(is_local) && ca_file.is_none();
        config.ssl_mode(match ssl_mode {
            None if is_local => SslMode::Disable,
            Some("disable") => SslMode::Disable,
            None | Some("require" | "verify-full") => SslMode::Require,
            Some(other) => return Err(UrlError::UnsupportedSslMode(other.to_owned())),
        });
        // If multiple hosts are listed, only connect to the primary.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite).keepalives_idle(KEEPALIVE);
        // Split the timeout between the hosts, so that an unresponsive one leaves time to try the next.
        let share = settings.timeout.get() / (config.get_hosts().len() as u32 + 1);
        config.connect_timeout(config.get_connect_timeout().copied().unwrap_or(share));
        config.tcp_user_timeout(config.get_tcp_user_timeout().copied().unwrap_or(2 * KEEPALIVE));
        if config.get_application_name().is_none() {
            config.application_name("outpost");
        }
        let ca_file = ca_file.filter(|path| path != "system").map(PathBuf::from);
        Ok(Self { config, ca_file, password_file: settings.password_file.clone() })
    }

    /// Returns a human-readable URL containing only the hosts and database name.
    pub(in crate::store) fn display_url(&self) -> String {
        let ports = self.config.get_ports();
        let hosts = self.config.get_hosts().iter().enumerate().map(|(index, host)| match host {
            Host::Tcp(name) => format!("{name}:{}", ports.get(index).or(ports.first()).unwrap_or(&5432)),
            Host::Unix(dir) => dir.display().to_string(),
        });
        format!("postgres://{}/{}", hosts.collect::<Vec<_>>().join(","), self.config.get_dbname().unwrap_or_default())
    }

    /// Opens a new connection.
    ///
    /// The password and CA files are reread on every call, so they can be rotated without a restart.
    pub(super) async fn connect(&self) -> Result<(Client, Connection<Socket, TlsStream>), PgConnectError> {
        let server = self.clone();
        let (config, tls) = disk::blocking(move || server.load_files()).await??;
        Ok(config.connect(MakeRustlsConnect::new(tls)).await?)
    }

    fn load_files(self) -> Result<(Config, ClientConfig), PgConnectError> {
        let Self { mut config, ca_file, password_file } = self;
        if let Some(file) = password_file {
            let password =
                std::fs::read_to_string(&file).map_err(|error| PgConnectError::PasswordFile { file, error })?;
            config.password(password.trim_end_matches(['\r', '\n']));
        }
        let mut roots = RootCertStore::empty();
        if config.get_ssl_mode() != SslMode::Disable {
            roots.add_parsable_certificates(root_certificates(ca_file)?);
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let tls = tls.with_safe_default_protocol_versions()?;
        Ok((config, tls.with_root_certificates(roots).with_no_client_auth()))
    }
}

/// Loads certificates from a PEM file, or the system root certificates if `file` is `None`.
fn root_certificates(file: Option<PathBuf>) -> Result<Vec<CertificateDer<'static>>, PgConnectError> {
    let Some(file) = file else { return Ok(rustls_native_certs::load_native_certs().certs) };
    let certificates = CertificateDer::pem_file_iter(&file).and_then(Iterator::collect);
    certificates.map_err(|error| PgConnectError::RootCertificates { file, error })
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback()),
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Secret;

    fn server(url: &str) -> Result<PgServer, UrlError> {
        PgServer::new(&StoreSettings { url: Secret::new(url), ..StoreSettings::default() })
    }

    #[test]
    fn tls_is_required_unless_loopback_or_disabled() {
        for (url, mode) in [
            ("postgres://shop@localhost/shop", SslMode::Disable),
            ("postgres://shop@127.0.0.1:1,[::1]:2/shop?application_name=x", SslMode::Disable),
            ("postgres://shop@localhost,db/shop", SslMode::Require),
            ("postgres://shop@localhost/shop?sslrootcert=ca.pem", SslMode::Require),
            ("postgresql://shop@db/shop?sslmode=disable", SslMode::Disable),
        ] {
            assert_eq!(server(url).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
        assert!(
            server("postgres://shop@db/shop?sslmode=prefer")
                .unwrap_err()
                .to_string()
                .contains("`verify-full` or `disable`")
        );
    }

    #[test]
    fn password_is_never_exposed() {
        let good = server("postgres://shop:sesame@a,b:6432/shop").unwrap();
        assert_eq!(good.display_url(), "postgres://a:5432,b:6432/shop");
        assert!(!format!("{good:?}").contains("sesame"));
        for url in [
            "postgres://shop:sesame@a:port/shop",
            "postgres://shop:open@sesame@a/shop",
            "postgres://shop:open?sesame=x@a/shop",
            "postgres://shop@a/shop&password=sesame",
            "postgres://shop@a/shop?password=open&sesame=x",
        ] {
            assert!(!server(url).unwrap_err().to_string().contains("sesame"), "{url}");
        }
    }
}
