//! Interprets the connection options of libpq and sqlx, one at a time.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use tokio_postgres::{
    Config,
    config::{ChannelBinding, SslNegotiation},
};

use super::tls::TlsMode;

pub(super) const DEFAULT_PORT: u16 = 5432;
/// Default idle time after which the kernel starts sending TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// Default time after which the kernel closes a connection whose data has not been acknowledged.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);

const TLS_MODES: [(&str, TlsMode); 6] = [
    ("disable", TlsMode::Disable),
    ("allow", TlsMode::Allow),
    ("prefer", TlsMode::Prefer),
    ("require", TlsMode::Require),
    ("verify-ca", TlsMode::VerifyCa),
    ("verify-full", TlsMode::VerifyFull),
];
const NEGOTIATIONS: [(&str, SslNegotiation); 2] =
    [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
const CHANNEL_BINDINGS: [(&str, ChannelBinding); 3] =
    [("disable", ChannelBinding::Disable), ("prefer", ChannelBinding::Prefer), ("require", ChannelBinding::Require)];
const TLS_VERSIONS: [(&str, u8); 4] = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
const BOOLEANS: [(&str, bool); 2] = [("0", false), ("1", true)];

/// Error returned when an option cannot be applied.
#[derive(Debug)]
pub(super) enum OptionError {
    Unknown,
    /// The value is invalid. The field describes the valid values.
    Expected(String),
    /// The option is valid in libpq, but we cannot honor it. The field contains the reason.
    Unsupported(&'static str),
}

/// The options that have been set so far. The last occurrence of an option wins, except that `options` adds up.
#[derive(Debug)]
pub(super) struct PgOptions {
    /// The options that are passed on to the driver.
    pub(super) config: Config,
    /// Host names and socket directories. An entry can be empty if it has an address.
    pub(super) hosts: Vec<String>,
    pub(super) addresses: Vec<Option<IpAddr>>,
    pub(super) ports: Vec<u16>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) fallback_application_name: Option<String>,
    pub(super) tls: TlsOptions,
    /// Names of the unknown options, which are presumably meant for another client.
    pub(super) ignored: Vec<String>,
}

/// The TLS options as they were written, before applying defaults and checking for conflicts.
#[derive(Debug, Default)]
pub(super) struct TlsOptions {
    pub(super) mode: Option<TlsMode>,
    /// Whether the URL contains `ssl=true`.
    pub(super) is_required: bool,
    pub(super) root: Option<PathBuf>,
    pub(super) certificate: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) disables_certificate: bool,
    pub(super) disables_sni: bool,
    pub(super) disables_tls12: bool,
    pub(super) disables_tls13: bool,
}

impl PgOptions {
    pub(super) fn new() -> Self {
        let mut config = Config::new();
        config.keepalives_idle(KEEPALIVE).tcp_user_timeout(TCP_USER_TIMEOUT);
        Self {
            config,
            hosts: Vec::new(),
            addresses: Vec::new(),
            ports: Vec::new(),
            connect_timeout: None,
            fallback_application_name: None,
            tls: TlsOptions::default(),
            ignored: Vec::new(),
        }
    }

    /// Applies an option. The value must already be percent-decoded.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        if let Some(parameter) = name.strip_prefix("options[").and_then(|rest| rest.strip_suffix(']')) {
            let escaped = value.replace('\\', "\\\\").replace(' ', "\\ ");
            return self.set("options", &format!("-c {parameter}={escaped}"));
        }
        let config = &mut self.config;
        let tls = &mut self.tls;
        match name {
            "host" => self.hosts = list(value, host)?,
            "hostaddr" => self.addresses = list(value, address)?,
            "port" => self.ports = list(value, port)?,
            "user" | "password" | "dbname" if value.is_empty() => {}
            "user" => _ = config.user(value),
            "password" => _ = config.password(value),
            "dbname" => _ = config.dbname(value),
            "options" => match config.get_options() {
                Some(earlier) => _ = config.options(format!("{earlier} {value}")),
                None => _ = config.options(value),
            },
            "application_name" => _ = config.application_name(value),
            "fallback_application_name" => self.fallback_application_name = Some(value.to_owned()),
            "connect_timeout" => self.connect_timeout = seconds(value)?,
            // Zero selects the system's default, both in libpq and in the socket option.
            "tcp_user_timeout" => _ = config.tcp_user_timeout(Duration::from_millis(number(value)?.into())),
            "keepalives" => _ = config.keepalives(number(value)? != 0),
            "keepalives_idle" => _ = config.keepalives_idle(seconds(value)?.unwrap_or(KEEPALIVE)),
            "keepalives_interval" => {
                if let Some(interval) = seconds(value)? {
                    config.keepalives_interval(interval);
                }
            }
            "keepalives_count" => {
                if let count @ 1.. = number(value)? {
                    config.keepalives_retries(count);
                }
            }
            "channel_binding" => _ = config.channel_binding(choose(value, &CHANNEL_BINDINGS)?),
            "sslnegotiation" => _ = config.ssl_negotiation(choose(value, &NEGOTIATIONS)?),
            "sslmode" | "ssl-mode" => tls.mode = Some(choose(value, &TLS_MODES)?),
            "ssl" => tls.is_required = choose(value, &[("true", true)])?,
            "sslrootcert" | "ssl-root-cert" | "ssl-ca" => tls.root = path(value),
            "sslcert" | "ssl-cert" => tls.certificate = path(value),
            "sslkey" | "ssl-key" => tls.key = path(value),
            "sslcertmode" if value == "require" => {
                return Err(OptionError::Unsupported(
                    "the driver cannot check that the server requested a certificate",
                ));
            }
            "sslcertmode" => tls.disables_certificate = choose(value, &[("disable", true), ("allow", false)])?,
            "sslsni" => tls.disables_sni = !choose(value, &BOOLEANS)?,
            "ssl_min_protocol_version" => tls.disables_tls12 = choose(value, &TLS_VERSIONS)? > 2,
            "ssl_max_protocol_version" => match choose(value, &TLS_VERSIONS)? {
                ..2 => return Err(OptionError::Unsupported("the oldest supported version is TLSv1.2")),
                minor => tls.disables_tls13 = minor < 3,
            },
            _ => check_ignorable(name, value)?,
        }
        Ok(())
    }
}

/// Accepts the options that make no difference to us. An option that restricts the connection is never ignored.
fn check_ignorable(name: &str, value: &str) -> Result<(), OptionError> {
    let reason = match (name, value) {
        ("target_session_attrs", "read-only" | "standby") => "the store must connect to the primary; use `read-write`",
        ("target_session_attrs", _) => return one_of(value, &["any", "read-write", "primary", "prefer-standby"]),
        ("load_balance_hosts", _) => return one_of(value, &["disable", "random"]),
        ("client_encoding", _) => return one_of(value, &["UTF8", "UTF-8", "UNICODE", "auto"]),
        ("statement-cache-capacity", _) => return Ok(()),
        ("sslcompression", _) => return one_of(value, &["0", "1"]),
        ("gssencmode", "require") => "GSSAPI encryption is not implemented; use `sslmode=verify-full` instead",
        ("gssencmode", _) => return one_of(value, &["disable", "prefer"]),
        ("krbsrvname" | "gsslib" | "gssdelegation" | "max_protocol_version", _) | ("min_protocol_version", "3.0") => {
            return Ok(());
        }
        ("min_protocol_version", _) => "the driver only implements protocol version 3.0",
        ("passfile", _) => "put the password in a file of its own and set `store.password_file` instead",
        ("service", _) => "service files are not read; put the service's options in the URL instead",
        ("sslpassword", _) => "encrypted keys cannot be loaded; decrypt the key with `openssl pkey`",
        ("sslcrl" | "sslcrldir", _) => "the server's certificate cannot be checked against revocation lists",
        ("sslkeylogfile", _) => "TLS session keys are never logged",
        ("requiressl", _) => "it is deprecated; use `sslmode` instead",
        ("requirepeer", _) => "the driver cannot check which user owns a socket",
        ("require_auth", _) => "the driver cannot restrict methods; to enforce SCRAM, use `channel_binding=require`",
        ("replication", _) => "the store needs a regular connection",
        ("scram_client_key" | "scram_server_key", _) => "use a password or a client certificate instead",
        ("oauth_issuer" | "oauth_client_id" | "oauth_client_secret" | "oauth_scope", _) => {
            "OAuth is not implemented; use a password or a client certificate instead"
        }
        _ => return Err(OptionError::Unknown),
    };
    Err(OptionError::Unsupported(reason))
}

/// Returns `true` if ignoring an unknown option could weaken the connection or select the wrong database.
pub(super) fn is_sensitive(name: &str) -> bool {
    const SENSITIVE: [&str; 9] =
        ["host", "hostaddr", "port", "dbname", "user", "password", "channel_binding", "gssencmode", "require_auth"];
    let name = name.to_ascii_lowercase();
    name.contains("ssl")
        || name.contains("tls")
        || SENSITIVE.iter().any(|known| strsim::jaro_winkler(known, &name) > 0.85)
}

fn expected(description: &str) -> OptionError {
    OptionError::Expected(description.to_owned())
}

fn choose<T: Copy>(value: &str, choices: &[(&str, T)]) -> Result<T, OptionError> {
    if let Some((_, choice)) = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value)) {
        return Ok(*choice);
    }
    let names: Vec<String> = choices.iter().map(|(name, _)| format!("`{name}`")).collect();
    Err(expected(&names.join(" or ")))
}

fn one_of(value: &str, names: &[&str]) -> Result<(), OptionError> {
    choose(value, &names.iter().map(|name| (*name, ())).collect::<Vec<_>>())
}

fn list<T>(value: &str, parse: fn(&str) -> Result<T, OptionError>) -> Result<Vec<T>, OptionError> {
    if value.is_empty() { Ok(Vec::new()) } else { value.split(',').map(parse).collect() }
}

fn host(value: &str) -> Result<String, OptionError> {
    let is_name = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if is_name || value.starts_with('/') || value.parse::<IpAddr>().is_ok() {
        return Ok(value.to_owned());
    }
    Err(expected("a host name, an IP address or the absolute path of a socket directory"))
}

fn address(value: &str) -> Result<Option<IpAddr>, OptionError> {
    if value.is_empty() { Ok(None) } else { value.parse().map(Some).map_err(|_| expected("an IP address")) }
}

fn port(value: &str) -> Result<u16, OptionError> {
    match value.parse() {
        Ok(port @ 1..) => Ok(port),
        _ if value.is_empty() => Ok(DEFAULT_PORT),
        _ => Err(expected("a number from 1 to 65535")),
    }
}

/// Parses an integer. As in libpq, negative numbers are treated as zero.
fn number(value: &str) -> Result<u32, OptionError> {
    let number: i32 = value.trim().parse().map_err(|_| expected("an integer"))?;
    Ok(number.try_into().unwrap_or(0))
}

/// Parses a number of seconds, returning `None` for zero.
fn seconds(value: &str) -> Result<Option<Duration>, OptionError> {
    let seconds = number(value)?;
    Ok((seconds > 0).then(|| Duration::from_secs(seconds.into())))
}

fn path(value: &str) -> Option<PathBuf> {
    // In sqlx 0.9.1, `to_url_lossy` adds this prefix to the path of each certificate.
    let path = value.strip_prefix("file: ").unwrap_or(value);
    (!path.is_empty()).then(|| path.into())
}
