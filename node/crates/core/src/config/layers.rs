//! Merges the configuration file, environment variables and flags into a single tree, tracking the origin of each
//! value.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use toml::{
    Table, Value,
    de::{DeTable, DeValue},
};

use super::{ConfigError, DeserializeError};

const PREFIX: &str = "OUTPOST_";

/// Returns the environment variable that sets `key`.
pub(super) fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.to_ascii_uppercase().replace('-', "_").replace('.', "__"))
}
/// `OUTPOST_*` variables that are not settings. `OUTPOST_CONFIG` selects the configuration file, `OUTPOST_FLAGS` holds
/// command-line flags, and the rest are read by the `outpost` CLI.
const RESERVED_VARIABLES: [&str; 6] = ["CONFIG", "FLAGS", "NODE", "CONTEXT", "CONTEXTS", "TOKEN_FILE"];

/// The sources from which a node reads its settings.
///
/// Only the sources listed here are used. In particular, the process environment is not read implicitly.
///
/// ```
/// let sources = outpost::ConfigSources::on_free_ports().set("node.name", "node-2");
/// let settings = outpost::App::new("shop", "1.0.0").settings(&sources)?;
/// assert!(settings.iter().any(|setting| setting.key == "node.name"));
/// # Ok::<_, outpost::StartError>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct ConfigSources {
    /// Path to a TOML configuration file.
    pub file: Option<PathBuf>,
    /// Environment variables as `(name, value)` pairs. Only `OUTPOST_*`, `OTEL_*`, `PG*`, `DATABASE_URL` and `PORT`
    /// are used.
    pub environment: Vec<(String, String)>,
    /// Command-line overrides as `(flag, key, value)`, where `flag` is the spelling to use in error messages, such as
    /// `--listen`.
    pub flags: Vec<(String, String, String)>,
    /// Fallback `(key, value)` pairs that apply only if no other source sets the key, like `--default KEY=VALUE`.
    pub defaults: Vec<(String, String)>,
}

impl ConfigSources {
    /// Creates sources that bind the ingress, cluster and admin listeners to ephemeral loopback ports.
    ///
    /// This is useful for running several nodes or tests in parallel. All other settings keep their defaults.
    #[must_use]
    pub fn on_free_ports() -> Self {
        let listeners = ["ingress.listen", "cluster.listen", "admin.listen"];
        listeners.into_iter().fold(Self::default(), |sources, listener| sources.set(listener, "127.0.0.1:0"))
    }

    /// Overrides a setting, like `--set KEY=VALUE` on the command line.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.flags.push((format!("--set {key}"), key.to_owned(), value.to_owned()));
        self
    }
}

/// The source of a setting's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The value was not set explicitly.
    Default,
    /// The value came from this file and line. Line numbers start at 1.
    File(Arc<Path>, usize),
    /// The value came from this environment variable.
    Environment(String),
    /// The value came from this command-line flag.
    Flag(String),
}

impl Origin {
    /// Returns the precedence of this source. Higher values override lower ones.
    fn precedence(&self) -> u8 {
        match self {
            Self::Default => 0,
            Self::File(..) => 1,
            Self::Environment(_) => 2,
            Self::Flag(_) => 3,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::Flag(flag) => write!(f, "flag {flag}"),
        }
    }
}

/// Tracks where each value in the merged tree came from.
#[derive(Debug, Default)]
pub(crate) struct Layers {
    origins: BTreeMap<String, Origin>,
    /// Unparsed values from the environment and flags, kept in case they turn out to be strings.
    texts: BTreeMap<String, String>,
}

impl Layers {
    /// Merges all sources into one table. `modules` is used to map environment variable names to keys.
    pub(crate) fn merge(sources: &ConfigSources, modules: &[&str]) -> Result<(Table, Self), Vec<ConfigError>> {
        let mut tree = Table::new();
        let mut layers = Self::default();
        if let Some(path) = &sources.file {
            layers.read_file(path, &mut tree).map_err(|error| vec![error])?;
        }
        let mut errors = Vec::new();
        for (name, text) in &sources.environment {
            let Some(key) = name
                .strip_prefix(PREFIX)
                .filter(|rest| !is_from_kubernetes(rest) && !RESERVED_VARIABLES.contains(rest))
            else {
                continue;
            };
            let key = variable_to_key(key, modules);
            if let Err(error) = layers.set(&mut tree, &key, text, Origin::Environment(name.clone())) {
                errors.push(error);
            }
        }
        for (flag, key, text) in &sources.flags {
            if let Err(error) = layers.set(&mut tree, key, text, Origin::Flag(flag.clone())) {
                errors.push(error);
            }
        }
        // Defaults are applied last, because only now do we know which keys the other sources left unset.
        for (key, text) in &sources.defaults {
            if layers.origin(key) == Origin::Default
                && let Err(error) = layers.set(&mut tree, key, text, Origin::Flag(format!("--default {key}")))
            {
                errors.push(error);
            }
        }
        if errors.is_empty() { Ok((tree, layers)) } else { Err(errors) }
    }

    fn read_file(&mut self, path: &Path, tree: &mut Table) -> Result<(), ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| ConfigError::Unreadable { path: path.to_owned(), error: error.to_string() })?;
        *tree = text.parse::<Table>().map_err(|error| syntax_error(path, &text, &error))?;
        // `Table` does not retain spans, so parse the file a second time to get line numbers.
        let spans = DeTable::parse(&text).map_err(|error| syntax_error(path, &text, &error))?;
        self.record_lines("", spans.get_ref(), &text, &Arc::from(path));
        Ok(())
    }

    fn record_lines(&mut self, prefix: &str, table: &DeTable<'_>, text: &str, path: &Arc<Path>) {
        for (name, value) in table {
            let key = join(prefix, name.get_ref());
            let (line, _) = line_and_column(text, name.span().start);
            self.origins.insert(key.clone(), Origin::File(Arc::clone(path), line));
            if let DeValue::Table(table) = value.get_ref() {
                self.record_lines(&key, table, text, path);
            }
        }
    }

    pub(super) fn set(&mut self, tree: &mut Table, key: &str, text: &str, origin: Origin) -> Result<(), ConfigError> {
        let mut at = tree;
        let mut parts: Vec<&str> = key.split('.').collect();
        if parts.contains(&"") {
            return Err(ConfigError::Unknown { origin, key: key.to_owned(), suggestion: None });
        }
        let last = parts.pop().unwrap_or_default();
        for part in parts {
            let next = at.entry(part).or_insert_with(|| Value::Table(Table::new()));
            at = match next {
                Value::Table(table) => table,
                _ => return Err(ConfigError::Unknown { origin, key: key.to_owned(), suggestion: None }),
            };
        }
        let value = parse(text);
        // This value replaces anything that lower layers set under the same key, so forget those origins.
        let below = format!("{key}.");
        self.origins.retain(|known, _| !known.starts_with(&below));
        if let Value::Table(table) = &value {
            self.origins.extend(flatten(table).into_iter().map(|(inner, _)| (join(key, &inner), origin.clone())));
        }
        self.origins.insert(key.to_owned(), origin);
        self.texts.insert(key.to_owned(), text.to_owned());
        at.insert(last.to_owned(), value);
        Ok(())
    }

    /// Returns where `key` was set.
    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    /// Returns the source that most likely caused an error at `key`. The key itself is checked first, then its
    /// children, and finally its parents.
    fn nearest_origin(&self, key: &str) -> Origin {
        // Origins are tracked for whole arrays, not for individual elements.
        let key = key.split('[').next().unwrap_or_default();
        // Within a table, blame the key from the source with the highest precedence.
        let below = format!("{key}.");
        let set = self.origins.iter().filter(|(known, _)| *known == key || known.starts_with(&below));
        if let Some((_, origin)) = set.max_by_key(|(known, origin)| (origin.precedence(), *known == key)) {
            return origin.clone();
        }
        let mut at = key;
        while let Some((up, _)) = at.rsplit_once('.') {
            if let Some(origin) = self.origins.get(up) {
                return origin.clone();
            }
            at = up;
        }
        Origin::Default
    }

    /// Replaces a non-string value from the environment or a flag with its original text. Returns `true` if the value
    /// was replaced.
    ///
    /// This handles strings that happen to be valid TOML of another type, such as the password `12345678`.
    pub(crate) fn as_text(&self, prefix: &str, key: &str, table: &mut Table) -> bool {
        let Some(text) = self.texts.get(&join(prefix, key)) else { return false };
        let mut parts: Vec<&str> = key.split('.').collect();
        let Some(last) = parts.pop() else { return false };
        let mut at = table;
        for part in parts {
            let Some(Value::Table(inner)) = at.get_mut(part) else { return false };
            at = inner;
        }
        match at.get_mut(last) {
            Some(value) if !value.is_str() => {
                *value = Value::String(text.clone());
                true
            }
            _ => false,
        }
    }

    pub(crate) fn value_error(&self, key: &str, value: Option<&Value>, problem: String) -> ConfigError {
        let value = value.map(ToString::to_string);
        ConfigError::Value { origin: self.nearest_origin(key), key: key.to_owned(), value, problem }
    }

    pub(crate) fn fault(&self, prefix: &str, fault: DeserializeError) -> ConfigError {
        self.value_error(&join(prefix, &fault.key), fault.value.as_ref(), fault.problem)
    }

    /// Creates the error for an unknown key, suggesting the most similar key in `known`.
    pub(crate) fn unknown(&self, prefix: &str, key: &str, known: &Table) -> ConfigError {
        let candidates = flatten(known).into_iter().map(|(key, _)| key).chain(known.keys().cloned());
        let suggestion = candidates
            .map(|candidate| (key_similarity(&candidate, key), candidate))
            .filter(|(similarity, _)| *similarity > 0.8)
            .max_by(|(a, _), (b, _)| a.total_cmp(b))
            .map(|(_, candidate)| join(prefix, &candidate));
        let key = join(prefix, key);
        ConfigError::Unknown { origin: self.nearest_origin(&key), key, suggestion }
    }
}

/// Returns how likely it is that `key` was meant to be `candidate`, from 0 to 1.
///
/// Sections that both keys share are ignored, because they would make all keys in a section look alike.
fn key_similarity(candidate: &str, key: &str) -> f64 {
    match (candidate.split_once('.'), key.split_once('.')) {
        (Some((section, candidate_rest)), Some((key_section, key_rest))) if section == key_section => {
            key_similarity(candidate_rest, key_rest)
        }
        (None, Some((section, _))) if section == candidate => 0.0,
        // The port is configured as part of the listen address.
        _ if candidate == "listen" && matches!(key, "port" | "host" | "address") => 1.0,
        _ => strsim::jaro_winkler(candidate, key),
    }
}

/// Converts an environment variable name to a key, such as `INGRESS__MAX_MESSAGE_SIZE` to `ingress.max_message_size`.
///
/// A double underscore separates path segments. Hyphens in module names are written as single underscores.
fn variable_to_key(name: &str, modules: &[&str]) -> String {
    let mut parts: Vec<String> = name.split("__").map(str::to_ascii_lowercase).collect();
    if let [first, module, ..] = parts.as_mut_slice()
        && ["modules", "resources", "external", "pools"].contains(&first.as_str())
        && let Some(known) = modules.iter().find(|known| known.replace('-', "_") == *module)
    {
        *module = (*known).to_owned();
    }
    parts.join(".")
}

/// Returns `true` if the variable looks like one that Kubernetes injects for a Service.
///
/// If the namespace has a Service named `outpost`, every pod gets `OUTPOST_SERVICE_HOST`, `OUTPOST_PORT`,
/// `OUTPOST_PORT_7000_TCP_ADDR` and so on. A Service named `outpost-x` likewise results in `OUTPOST_X_PORT`. These must
/// not be reported as unknown settings.
fn is_from_kubernetes(rest: &str) -> bool {
    let plain = !rest.contains("__");
    let service = rest.contains("SERVICE_HOST") || rest.contains("SERVICE_PORT");
    let port = rest == "PORT" || rest.ends_with("_PORT") || rest.contains("_TCP") || rest.contains("_UDP");
    plain && (service || port)
}

/// Parses an environment or flag value as TOML, falling back to a plain string.
fn parse(text: &str) -> Value {
    let document = format!("value = {text}");
    // Require exactly one key, so that a value containing a newline is not mistaken for several settings.
    match document.parse::<Table>() {
        Ok(mut table) if table.len() == 1 => table.remove("value").unwrap_or_else(|| Value::String(text.to_owned())),
        _ => Value::String(text.to_owned()),
    }
}

fn syntax_error(path: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    let (line, column) = line_and_column(text, error.span().map_or(0, |span| span.start));
    ConfigError::Syntax { path: path.to_owned(), line, column, problem: error.message().to_owned() }
}

/// Converts a byte offset to a 1-based line and column.
fn line_and_column(text: &str, byte: usize) -> (usize, usize) {
    let before = &text[..text.floor_char_boundary(byte)];
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

pub(crate) fn join(prefix: &str, key: &str) -> String {
    match (prefix, key) {
        ("", key) => key.to_owned(),
        (prefix, "") => prefix.to_owned(),
        (prefix, key) => format!("{prefix}.{key}"),
    }
}

/// Returns all leaf values in `table` with their dotted keys.
pub(crate) fn flatten(table: &Table) -> Vec<(String, Value)> {
    let mut flat = Vec::new();
    for (name, value) in table {
        match value {
            Value::Table(inner) if !inner.is_empty() => {
                flat.extend(flatten(inner).into_iter().map(|(key, value)| (join(name, &key), value)));
            }
            Value::Table(_) => {}
            value => flat.push((name.clone(), value.clone())),
        }
    }
    flat
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_variables_map_to_config_keys() {
        let modules = ["front-desk", "cart"];
        assert_eq!(variable_to_key("INGRESS__LISTEN", &modules), "ingress.listen");
        assert_eq!(variable_to_key("MODULES__FRONT_DESK__OPENS_AT", &modules), "modules.front-desk.opens_at");
    }

    #[test]
    fn service_variables_from_kubernetes_are_ignored() {
        for name in ["SERVICE_HOST", "SERVICE_PORT", "PORT", "PORT_7000_TCP", "PORT_7000_TCP_ADDR", "SHOP_SERVICE_HOST"]
        {
            assert!(is_from_kubernetes(name), "{name}");
        }
        for name in ["INGRESS__LISTEN", "LOG__FILTER", "MODULES__CART__PORT", "TYPO"] {
            assert!(!is_from_kubernetes(name), "{name}");
        }
    }

    #[test]
    fn variable_values_are_parsed_as_toml_or_text() {
        assert_eq!(parse("7"), Value::Integer(7));
        assert_eq!(parse("\"7\""), Value::String("7".into()));
        assert_eq!(parse("10s"), Value::String("10s".into()));
        assert_eq!(parse("[\"a\"]"), Value::Array(vec![Value::String("a".into())]));
        assert_eq!(parse("1\nother = 2"), Value::String("1\nother = 2".into()));
    }
}
