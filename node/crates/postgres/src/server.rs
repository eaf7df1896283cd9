//! Establishes connections to the servers in a PostgreSQL URL.

mod options;
mod sqlx_url;
mod stream;
mod tls;
mod url;

use std::{collections::BTreeMap, error::Error as _, io, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use outpost_core::{
    config::{Secret, StoreSettings},
    machine::{disk, net::lookup_host},
};
use outpost_proto::text::with_causes;
use tokio::{task::JoinError, time::timeout};
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{SslMode, SslNegotiation},
    error::SqlState,
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::{self, CertificateError};

pub(crate) use self::stream::{ServerStream, TrustedCertificate};
pub use self::url::UrlError;
use self::{
    tls::{TlsError, TlsMode, TlsSettings},
    url::{PgHost, PgUrl},
};

type TlsStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
pub(crate) type PgConnection = (Client, Connection<Socket, TlsStream>);

/// Error returned when connecting to the server fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PgConnectError {
    #[error("failed to resolve `{name}`: {error}")]
    Resolve { name: String, error: io::Error },
    #[error("failed to read `{}` (`store.password_file`): {error}", file.display())]
    PasswordFile { file: PathBuf, error: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("connection attempt timed out after {0:?} (`connect_timeout`)")]
    TimedOut(Duration),
    #[error(
        "the server's certificate is not signed by a trusted CA; specify the CA certificate with `store.ca_file` or with \
         `sslrootcert=FILE` in `store.url`, or use `sslmode=require` to encrypt the connection without verifying the server"
    )]
    UnknownIssuer,
    #[error("the server's certificate is not signed by a CA in `{}` (`sslrootcert`)", .0.display())]
    WrongIssuer(PathBuf),
    #[error(
        "{0}; use a matching host name in `store.url`, or `sslmode=verify-ca` with `sslrootcert=FILE` to only verify \
         the issuer"
    )]
    WrongName(CertificateError),
    // The message from rustls includes the current time, so every attempt would be reported as a new error.
    #[error("the server's certificate has expired or is not valid yet")]
    OutsideValidity,
    #[error(
        "the server does not support TLS; to connect without TLS, use `sslmode=disable` in `store.url`, or set \
         `PGSSLMODE=disable`"
    )]
    TlsUnsupported,
    #[error("{}; note that `sslnegotiation=direct` requires PostgreSQL 17 or later", with_causes(.0))]
    DirectHandshake(tokio_postgres::Error),
    /// Both attempts of `sslmode=allow` or `sslmode=prefer` failed, for different reasons.
    #[error("{0}; {1}")]
    BothAttempts(Box<Self>, Box<Self>),
    #[error("{}", with_causes(.0))]
    Driver(tokio_postgres::Error),
}

/// Connection settings for a PostgreSQL server and its standbys.
#[derive(Debug, Clone)]
pub struct PgServer {
    url: Arc<PgUrl>,
    password_file: Option<PathBuf>,
}

/// One address of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PgAddress {
    /// A TCP endpoint, along with the name to use for SNI and certificate verification.
    Tcp { name: String, ip: IpAddr, port: u16 },
    /// A Unix socket. The port is part of its file name.
    Unix { dir: PathBuf, port: u16 },
}

impl PgServer {
    /// Parses a libpq connection URL. The `PG*` variables in `environment` provide the options that it omits.
    pub fn new(settings: &StoreSettings, environment: &BTreeMap<String, Secret>) -> Result<Self, UrlError> {
        let url = Arc::new(PgUrl::parse(settings.url.expose(), settings.ca_file.clone(), environment)?);
        if !url.ignored.is_empty() {
            tracing::warn!(options = url.ignored.join(", "), "ignoring unknown connection options in `store.url`");
        }
        Ok(Self { url, password_file: settings.password_file.clone() })
    }

    /// Returns a human-readable URL containing only the hosts and database name.
    pub fn display_url(&self) -> String {
        self.url.to_string()
    }

    /// Returns the number of hosts in the URL, which is at least 1.
    pub(crate) fn hosts(&self) -> usize {
        self.url.hosts.len()
    }

    /// Returns the name and port of a host, for use in messages.
    pub(crate) fn display_host(&self, host: usize) -> String {
        self.url.hosts[host].to_string()
    }

    /// Looks up the addresses of a host. The list is never empty.
    pub(crate) async fn resolve(&self, host: usize) -> Result<Vec<PgAddress>, PgConnectError> {
        match self.url.hosts[host].clone() {
            PgHost::Unix { dir, port } => Ok(vec![PgAddress::Unix { dir, port }]),
            PgHost::Tcp { name, ip: Some(ip), port } => Ok(vec![PgAddress::Tcp { name, ip, port }]),
            PgHost::Tcp { name, ip: None, port } => {
                look_up(&name, port).await.map_err(|error| PgConnectError::Resolve { name, error })
            }
        }
    }

    /// Opens a new connection to one address. The server may turn out to be a standby.
    ///
    /// The password, certificate and key files are reread on every call, so they can be rotated without a restart.
    pub(crate) async fn connect(&self, address: &PgAddress) -> Result<PgConnection, PgConnectError> {
        // The driver's own `connect_timeout` would only cover the TCP handshake.
        match self.url.connect_timeout {
            Some(limit) => {
                timeout(limit, self.negotiate(address)).await.map_err(|_| PgConnectError::TimedOut(limit))?
            }
            None => self.negotiate(address).await,
        }
    }

    /// Returns a URL with which sqlx connects to one address in the same way, unless the store is stricter than it can be.
    pub(crate) async fn sqlx_url(&self, address: &PgAddress) -> Result<Secret, PgConnectError> {
        let mut config = self.url.config.clone();
        let password_file = self.password_file.clone();
        let config = disk::blocking(move || load_password(&mut config, password_file).map(|()| config)).await??;
        Ok(sqlx_url::build(&config, &self.url.tls, address))
    }

    /// Connects with or without TLS, and tries the other way if the mode allows it.
    async fn negotiate(&self, address: &PgAddress) -> Result<PgConnection, PgConnectError> {
        let mut config = self.url.config.clone();
        let tls = match address {
            PgAddress::Tcp { name, ip, port } => {
                config.host(name).hostaddr(*ip).port(*port);
                self.url.tls.clone()
            }
            // Like libpq, ignore `sslmode` for Unix sockets, on which the server never offers TLS.
            PgAddress::Unix { dir, port } => {
                config.host_path(dir).port(*port);
                TlsSettings::default()
            }
        };
        let mode = tls.mode;
        let password_file = self.password_file.clone();
        let (mut config, connector) = disk::blocking(move || load_files(config, password_file, &tls)).await??;

        config.ssl_mode(match mode {
            TlsMode::Disable | TlsMode::Allow => SslMode::Disable,
            TlsMode::Prefer => SslMode::Prefer,
            TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
        });
        let first = match config.connect(connector.clone()).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        config.ssl_mode(match mode {
            TlsMode::Allow if first.as_db_error().is_some() => SslMode::Prefer,
            // libpq also falls back if the password is wrong, but that would expose it for no good reason.
            TlsMode::Prefer if is_tls_failure(&first) || is_rejected_by_host_rules(&first) => SslMode::Disable,
            _ => return Err(self.explain(first)),
        });
        match config.connect(connector).await {
            Ok(connection) => Ok(connection),
            Err(second) if with_causes(&second) == with_causes(&first) => Err(self.explain(first)),
            Err(second) => Err(PgConnectError::BothAttempts(self.explain(first).into(), self.explain(second).into())),
        }
    }

    /// Adds a remedy to the errors that can be fixed in the URL.
    fn explain(&self, error: tokio_postgres::Error) -> PgConnectError {
        if let Some(rustls::Error::InvalidCertificate(problem)) = rustls_error(&error) {
            return match problem {
                CertificateError::UnknownIssuer => match &self.url.tls.root_file {
                    Some(file) => PgConnectError::WrongIssuer(file.clone()),
                    None => PgConnectError::UnknownIssuer,
                },
                CertificateError::NotValidForNameContext { .. } => PgConnectError::WrongName(problem.clone()),
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => PgConnectError::OutsideValidity,
                _ => PgConnectError::Driver(error),
            };
        }
        if with_causes(&error).contains("server does not support TLS") {
            PgConnectError::TlsUnsupported
        } else if self.url.config.get_ssl_negotiation() == SslNegotiation::Direct && is_handshake_error(&error) {
            PgConnectError::DirectHandshake(error)
        } else {
            PgConnectError::Driver(error)
        }
    }
}

async fn look_up(name: &str, port: u16) -> io::Result<Vec<PgAddress>> {
    let mut addresses = Vec::new();
    for found in lookup_host(&format!("{name}:{port}")).await? {
        let address = PgAddress::Tcp { name: name.to_owned(), ip: found.ip(), port };
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err(io::Error::other("no addresses found"));
    }
    Ok(addresses)
}

fn load_files(
    mut config: Config,
    password_file: Option<PathBuf>,
    tls: &TlsSettings,
) -> Result<(Config, MakeRustlsConnect), PgConnectError> {
    load_password(&mut config, password_file)?;
    Ok((config, MakeRustlsConnect::new(tls.load()?)))
}

fn load_password(config: &mut Config, password_file: Option<PathBuf>) -> Result<(), PgConnectError> {
    if let Some(file) = password_file {
        let password = std::fs::read_to_string(&file).map_err(|error| PgConnectError::PasswordFile { file, error })?;
        config.password(password.trim_end_matches(['\r', '\n']));
    }
    Ok(())
}

fn rustls_error(error: &tokio_postgres::Error) -> Option<&rustls::Error> {
    error.source()?.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()
}

fn is_handshake_error(error: &tokio_postgres::Error) -> bool {
    // The driver doesn't expose the error kind, so we have to match on the message.
    error.to_string().contains("TLS handshake")
}

fn is_tls_failure(error: &tokio_postgres::Error) -> bool {
    // In TLS 1.3, the client only learns that its certificate was rejected after it has completed the handshake.
    is_handshake_error(error) || rustls_error(error).is_some()
}

/// Returns `true` if the error may come from `pg_hba.conf`, which can have different rules for TLS connections.
fn is_rejected_by_host_rules(error: &tokio_postgres::Error) -> bool {
    error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}
