//! Parses PostgreSQL connection URLs by the rules of libpq, with the extensions of sqlx.
//!
//! ```text
//! postgres://[USER[:PASSWORD]@][HOST[:PORT][,...]][/DATABASE][?OPTION=VALUE[&...]]
//! ```
//!
//! If a password contains a delimiter that is not percent-encoded, the rest of it looks like a host, a database or an
//! option. Errors therefore only quote text that cannot be part of a password.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf, time::Duration};

use outpost_core::config::Secret;
use percent_encoding::percent_decode_str;
use tokio_postgres::{
    Config,
    config::{ChannelBinding, SslNegotiation},
};

use super::{
    options::{DEFAULT_PORT, OptionError, PgOptions, is_sensitive},
    tls::{ClientCertificate, TlsMode, TlsSettings},
};

/// The environment variables that sqlx reads, and the options for which they provide defaults.
const VARIABLES: [(&str, &str); 12] = [
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGDATABASE", "dbname"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGAPPNAME", "application_name"),
    ("PGOPTIONS", "options"),
];

/// Error returned when a PostgreSQL URL is invalid. The messages never include the password.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("invalid PostgreSQL URL; expected `postgres://USER@HOST/DATABASE`")]
    Syntax,
    #[error(
        "special characters in the username or password must be percent-encoded; use `%40` for `@`, `%2F` for `/` and \
         `%3F` for `?`"
    )]
    UnescapedCredentials,
    #[error("invalid percent-encoding in URL; use `%25` for `%`")]
    Encoding,
    #[error("connection options must be separated from the host and database name by `?`")]
    OptionsInPath,
    #[error("invalid host or port in URL; expected `HOST`, `HOST:PORT` or `[IPV6]:PORT`")]
    InvalidHost,
    #[error("missing host in URL; expected `postgres://USER@HOST/DATABASE`, or `?host=DIRECTORY` for a Unix socket")]
    MissingHost,
    #[error("the number of `{option}` values ({values}) does not match the number of hosts ({hosts})")]
    ListLength { option: &'static str, values: usize, hosts: usize },
    #[error("connection option {0} in URL is malformed; expected `NAME=VALUE`, with options separated by `&`")]
    MalformedOption(usize),
    #[error(
        "connection option {0} in URL is invalid, and is not shown because it may be part of the password; \
         percent-encode special characters in the password (`%26` for `&`), or use `store.password_file`"
    )]
    HiddenOption(usize),
    #[error("unknown connection option `{0}` in URL")]
    UnknownOption(String),
    #[error("invalid value `{value}` for connection option `{option}`; expected {expected}")]
    InvalidValue { option: String, value: String, expected: String },
    #[error("invalid value for environment variable `{name}`; expected {expected}")]
    InvalidVariable { name: &'static str, expected: String },
    #[error("cannot apply connection option `{option}`: {reason}")]
    UnsupportedOption { option: String, reason: &'static str },
    #[error("`{option}` requires {required}")]
    Requires { option: &'static str, required: &'static str },
}

/// A parsed and validated URL. It is displayed with only its hosts and database name.
#[derive(Debug)]
pub(super) struct PgUrl {
    /// The hosts in their original order. The list is never empty.
    pub(super) hosts: Vec<PgHost>,
    /// The driver's settings, except for the host and `sslmode`.
    pub(super) config: Config,
    pub(super) tls: TlsSettings,
    /// Timeout for connecting to one address, including TLS and authentication.
    pub(super) connect_timeout: Option<Duration>,
    /// Names of the options that have no effect because they are unknown.
    pub(super) ignored: Vec<String>,
}

/// An entry in the URL's list of hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PgHost {
    /// A TCP endpoint. If `ip` is set, the name is only used for TLS.
    Tcp {
        name: String,
        ip: Option<IpAddr>,
        port: u16,
    },
    Unix {
        dir: PathBuf,
        port: u16,
    },
}

impl PgUrl {
    /// Parses a URL. `ca_file` is the default for its `sslrootcert` option, and takes precedence over `environment`.
    pub(super) fn parse(
        url: &str,
        ca_file: Option<PathBuf>,
        environment: &BTreeMap<String, Secret>,
    ) -> Result<Self, UrlError> {
        let rest = url.strip_prefix("postgres://").or(url.strip_prefix("postgresql://")).ok_or(UrlError::Syntax)?;
        let mut options = PgOptions::new();
        apply_environment(environment, &mut options)?;
        options.tls.root = ca_file.or(options.tls.root);
        let rest = parse_credentials(rest, &mut options)?;
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        parse_location(location, &mut options)?;
        parse_query(query, &mut options)?;

        let hosts = hosts(&options)?;
        let tls = tls_settings(&options, &hosts)?;
        let mut config = options.config;
        if config.get_application_name().is_none() {
            config.application_name(options.fallback_application_name.as_deref().unwrap_or("outpost"));
        }
        Ok(Self { hosts, config, tls, connect_timeout: options.connect_timeout, ignored: options.ignored })
    }
}

impl fmt::Display for PgUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.hosts.iter().map(|host| host.to_string().replace('/', "%2F")).collect();
        write!(f, "postgres://{}/{}", hosts.join(","), self.config.get_dbname().unwrap_or_default())
    }
}

impl PgHost {
    fn is_local(&self) -> bool {
        match self {
            Self::Tcp { ip: Some(ip), .. } => ip.is_loopback(),
            Self::Tcp { name, .. } => name == "localhost",
            Self::Unix { .. } => true,
        }
    }
}

impl fmt::Display for PgHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { ip: Some(IpAddr::V6(ip)), port, .. } => write!(f, "[{ip}]:{port}"),
            Self::Tcp { ip: Some(ip), port, .. } => write!(f, "{ip}:{port}"),
            Self::Tcp { name, port, .. } => write!(f, "{name}:{port}"),
            Self::Unix { dir, port } => write!(f, "{}:{port}", dir.display()),
        }
    }
}

fn apply_environment(environment: &BTreeMap<String, Secret>, options: &mut PgOptions) -> Result<(), UrlError> {
    for (name, option) in VARIABLES {
        let Some(value) = environment.get(name).map(Secret::expose).filter(|value| !value.is_empty()) else { continue };
        match options.set(option, value) {
            Ok(()) => {}
            Err(OptionError::Expected(expected)) => return Err(UrlError::InvalidVariable { name, expected }),
            Err(OptionError::Unsupported(reason)) => {
                return Err(UrlError::UnsupportedOption { option: option.to_owned(), reason });
            }
            Err(OptionError::Unknown) => return Err(UrlError::UnknownOption(option.to_owned())),
        }
    }
    Ok(())
}

/// Applies the leading `USER:PASSWORD@`, if any, and returns the text that follows it.
fn parse_credentials<'a>(text: &'a str, options: &mut PgOptions) -> Result<&'a str, UrlError> {
    let Some((credentials, rest)) = text.split_once('@') else { return Ok(text) };
    if credentials.contains('/') {
        return Ok(text);
    }
    // libpq allows `?` in a password, but in `HOST?password=a@b` it would take the end of the password for the host.
    if credentials.split_once('?').is_some_and(|(_, query)| query.contains('=')) {
        return Err(UrlError::UnescapedCredentials);
    }
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    options.set("user", &decode(user)?).map_err(|_| UrlError::Syntax)?;
    options.set("password", &decode(password)?).map_err(|_| UrlError::Syntax)?;
    Ok(rest)
}

/// Applies `HOST:PORT,.../DATABASE`.
fn parse_location(location: &str, options: &mut PgOptions) -> Result<(), UrlError> {
    if location.contains('@') {
        return Err(UrlError::UnescapedCredentials);
    }
    if location.contains('=') {
        return Err(UrlError::OptionsInPath);
    }
    let (authority, database) = location.split_once('/').unwrap_or((location, ""));
    let mut hosts = Vec::new();
    let mut ports = Vec::new();
    for entry in authority.split(',') {
        let (host, port) = split_port(entry).ok_or(UrlError::InvalidHost)?;
        hosts.push(decode(host)?);
        ports.push(decode(port)?);
    }
    for (option, list) in [("host", hosts.join(",")), ("port", ports.join(","))] {
        if !list.is_empty() {
            options.set(option, &list).map_err(|_| UrlError::InvalidHost)?;
        }
    }
    options.set("dbname", &decode(database)?).map_err(|_| UrlError::Syntax)
}

/// Splits `HOST:PORT` or `[IPV6]:PORT`. Returns an empty port if it is omitted.
fn split_port(entry: &str) -> Option<(&str, &str)> {
    let Some(bracketed) = entry.strip_prefix('[') else { return Some(entry.split_once(':').unwrap_or((entry, ""))) };
    match bracketed.split_once(']')? {
        ("", _) => None,
        (host, "") => Some((host, "")),
        (host, rest) => Some((host, rest.strip_prefix(':')?)),
    }
}

fn parse_query(query: &str, options: &mut PgOptions) -> Result<(), UrlError> {
    let pairs: Vec<&str> = query.split('&').collect();
    let mut follows_password = false;
    for (index, pair) in pairs.iter().enumerate() {
        if pair.is_empty() {
            continue;
        }
        match parse_option(pair, index + 1, options) {
            Ok(name) => follows_password |= name == "password",
            // A later `@` could be the end of a password that contains `/` and `?`.
            Err(_) if follows_password || pairs[index..].iter().any(|later| later.contains('@')) => {
                return Err(UrlError::HiddenOption(index + 1));
            }
            // Hosting providers add options for popular clients, such as `pgbouncer=true`.
            Err(UrlError::UnknownOption(name)) if !is_sensitive(&name) => options.ignored.push(name),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Applies `NAME=VALUE` and returns the name. `position` identifies the option in errors that cannot quote it.
fn parse_option(pair: &str, position: usize, options: &mut PgOptions) -> Result<String, UrlError> {
    let (name, value) = pair.split_once('=').ok_or(UrlError::MalformedOption(position))?;
    let option = decode(name)?;
    let is_name = option.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._[]".contains(&byte));
    // A second `=` suggests a mistyped separator, as in `sslmode=require;password=...`.
    let has_extra_value = value.contains('=') && option != "password" && !option.starts_with("options");
    if !is_name || has_extra_value {
        return Err(UrlError::MalformedOption(position));
    }
    // sqlx encodes a space as `+`, and libpq doesn't. Neither of these prefixes would be valid with a literal `+`.
    let is_form_encoded = option != "password" && (value.starts_with("-c+") || value.starts_with("file%3A+"));
    let value = if is_form_encoded { decode(&value.replace('+', " "))? } else { decode(value)? };
    match options.set(&option, &value) {
        Ok(()) => Ok(option),
        Err(OptionError::Unknown) => Err(UrlError::UnknownOption(option)),
        Err(OptionError::Expected(_)) if value.contains('=') => Err(UrlError::MalformedOption(position)),
        Err(OptionError::Expected(expected)) => Err(UrlError::InvalidValue { option, value, expected }),
        Err(OptionError::Unsupported(reason)) => Err(UrlError::UnsupportedOption { option, reason }),
    }
}

/// Decodes percent-encoded text. Like libpq, this rejects `%00` and incomplete escapes, and leaves `+` unchanged.
fn decode(text: &str) -> Result<String, UrlError> {
    for escape in text.split('%').skip(1) {
        if !escape.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) {
            return Err(UrlError::Encoding);
        }
    }
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if !decoded.contains('\0') => Ok(decoded.into_owned()),
        _ => Err(UrlError::Encoding),
    }
}

/// Combines the `host`, `hostaddr` and `port` lists. A single port applies to all hosts.
fn hosts(options: &PgOptions) -> Result<Vec<PgHost>, UrlError> {
    let PgOptions { hosts: names, addresses, ports, .. } = options;
    let count = if names.is_empty() { addresses.len() } else { names.len() };
    if count == 0 {
        return Err(UrlError::MissingHost);
    }
    if !addresses.is_empty() && addresses.len() != count {
        return Err(UrlError::ListLength { option: "hostaddr", values: addresses.len(), hosts: count });
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(UrlError::ListLength { option: "port", values: ports.len(), hosts: count });
    }
    let mut hosts = Vec::with_capacity(count);
    for index in 0..count {
        let name = names.get(index).map_or("", String::as_str);
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        let is_dir = name.starts_with('/');
        hosts.push(match addresses.get(index).copied().flatten() {
            Some(ip) if name.is_empty() || is_dir => PgHost::Tcp { name: ip.to_string(), ip: Some(ip), port },
            None if name.is_empty() => return Err(UrlError::MissingHost),
            None if is_dir => PgHost::Unix { dir: name.into(), port },
            ip => PgHost::Tcp { name: name.to_owned(), ip: ip.or(name.parse().ok()), port },
        });
    }
    Ok(hosts)
}

/// Applies the default `sslmode`, and checks that the TLS options don't contradict each other.
fn tls_settings(options: &PgOptions, hosts: &[PgHost]) -> Result<TlsSettings, UrlError> {
    const ENCRYPTED_MODES: &str = "`sslmode=require`, `verify-ca` or `verify-full`";
    let tls = &options.tls;
    let uses_system_roots = tls.root.as_ref().is_some_and(|root| root.as_os_str() == "system");
    let root_file = if uses_system_roots { None } else { tls.root.clone() };
    let is_direct = options.config.get_ssl_negotiation() == SslNegotiation::Direct;
    let needs_binding = options.config.get_channel_binding() == ChannelBinding::Require;
    let implies_tls = tls.root.is_some() || tls.certificate.is_some() || is_direct || needs_binding;
    // libpq defaults to `prefer`, which an attacker on the network can defeat.
    let mode = match tls.mode {
        Some(mode) => mode,
        None if tls.is_required && !uses_system_roots => TlsMode::Require,
        None if !implies_tls && hosts.iter().all(PgHost::is_local) => TlsMode::Disable,
        None => TlsMode::VerifyFull,
    };
    // Anyone can get a certificate from a public CA, so the system's roots prove nothing without the host name.
    if uses_system_roots && mode != TlsMode::VerifyFull {
        return Err(UrlError::Requires { option: "sslrootcert=system", required: "`sslmode=verify-full`" });
    }
    if mode == TlsMode::VerifyCa && root_file.is_none() {
        return Err(UrlError::Requires { option: "sslmode=verify-ca", required: "`sslrootcert=FILE`" });
    }
    if is_direct && mode < TlsMode::Require {
        return Err(UrlError::Requires { option: "sslnegotiation=direct", required: ENCRYPTED_MODES });
    }
    if tls.is_required && mode < TlsMode::Require {
        return Err(UrlError::Requires { option: "ssl=true", required: ENCRYPTED_MODES });
    }
    if tls.disables_tls12 && tls.disables_tls13 {
        let required = "`ssl_max_protocol_version=TLSv1.3`";
        return Err(UrlError::Requires { option: "ssl_min_protocol_version=TLSv1.3", required });
    }
    let client = match (tls.certificate.clone(), tls.key.clone()) {
        _ if tls.disables_certificate => None,
        (Some(certificate), Some(key)) => Some(ClientCertificate { certificate, key }),
        (Some(_), None) => return Err(UrlError::Requires { option: "sslcert", required: "`sslkey=FILE`" }),
        (None, Some(_)) => return Err(UrlError::Requires { option: "sslkey", required: "`sslcert=FILE`" }),
        (None, None) => None,
    };
    Ok(TlsSettings {
        mode,
        root_file,
        client,
        disables_sni: tls.disables_sni,
        disables_tls12: tls.disables_tls12,
        disables_tls13: tls.disables_tls13,
    })
}

#[cfg(test)]
mod tests;
