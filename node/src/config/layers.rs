//! Merges a file, the environment and flags into one tree, and keeps the origin of each value.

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

use super::{ConfigError, Fault};

const PREFIX: &str = "OUTPOST_";
/// Variables that are no settings. `OUTPOST_CONFIG` names the file, and the others belong to the operator's tool.
const ELSEWHERE: [&str; 5] = ["CONFIG", "NODE", "CONTEXT", "CONTEXTS", "TOKEN_FILE"];

/// The sources of settings. The caller passes them in, so nothing here reads the process's environment.
///
/// ```
/// let sources = outpost::ConfigSources::on_free_ports().set("node.name", "node-2");
/// let settings = outpost::App::new("shop", "1.0.0").settings(&sources)?;
/// assert!(settings.iter().any(|setting| setting.key == "node.name"));
/// # Ok::<_, outpost::StartError>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct ConfigSources {
    /// The TOML file.
    pub file: Option<PathBuf>,
    /// Environment variables. Those without the prefix `OUTPOST_` or `OTEL_` are ignored.
    pub environment: Vec<(String, String)>,
    /// Flags: each as it was written (`--listen`), its key, and its value.
    pub flags: Vec<(String, String, String)>,
    /// Keys and values that apply only if no other source sets the key, as with `--default KEY=VALUE`.
    pub defaults: Vec<(String, String)>,
}

impl ConfigSources {
    /// Returns the defaults, but with any free ports, so that tests do not collide.
    #[must_use]
    pub fn on_free_ports() -> Self {
        let listeners = ["ingress.listen", "cluster.listen", "admin.listen"];
        listeners.into_iter().fold(Self::default(), |sources, listener| sources.set(listener, "127.0.0.1:0"))
    }

    /// Adds a setting, as `--set KEY=VALUE` does.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.flags.push((format!("--set {key}"), key.to_owned(), value.to_owned()));
        self
    }
}

/// The place where a value was set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// Nobody set the value.
    Default,
    /// A line of a file, from 1.
    File(Arc<Path>, usize),
    /// An environment variable.
    Environment(String),
    /// A flag.
    Flag(String),
}

impl Origin {
    /// Returns the rank of the source. A higher one overrides a lower one.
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

/// The origins of the values in a merged tree, by key.
#[derive(Debug, Default)]
pub(crate) struct Layers {
    origins: BTreeMap<String, Origin>,
    /// The original text of values from the environment or a flag, in case they were meant as text.
    texts: BTreeMap<String, String>,
}

impl Layers {
    pub(crate) fn merge(sources: &ConfigSources, modules: &[&str]) -> Result<(Table, Self), Vec<ConfigError>> {
        let mut tree = Table::new();
        let mut layers = Self::default();
        if let Some(path) = &sources.file {
            layers.read_file(path, &mut tree).map_err(|error| vec![error])?;
        }
        let mut errors = Vec::new();
        for (name, text) in &sources.environment {
            let Some(key) =
                name.strip_prefix(PREFIX).filter(|rest| !is_from_kubernetes(rest) && !ELSEWHERE.contains(rest))
            else {
                continue;
            };
            let key = key_of_variable(key, modules);
            if let Err(error) = layers.set(&mut tree, &key, text, Origin::Environment(name.clone())) {
                errors.push(error);
            }
        }
        for (flag, key, text) in &sources.flags {
            if let Err(error) = layers.set(&mut tree, key, text, Origin::Flag(flag.clone())) {
                errors.push(error);
            }
        }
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
        let spans = DeTable::parse(&text).map_err(|error| syntax_error(path, &text, &error))?;
        self.note_lines("", spans.get_ref(), &text, &Arc::from(path));
        Ok(())
    }

    fn note_lines(&mut self, prefix: &str, table: &DeTable<'_>, text: &str, path: &Arc<Path>) {
        for (name, value) in table {
            let key = join(prefix, name.get_ref());
            let (line, _) = place(text, name.span().start);
            self.origins.insert(key.clone(), Origin::File(Arc::clone(path), line));
            if let DeValue::Table(table) = value.get_ref() {
                self.note_lines(&key, table, text, path);
            }
        }
    }

    fn set(&mut self, tree: &mut Table, key: &str, text: &str, origin: Origin) -> Result<(), ConfigError> {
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
        // Lower layers may have set keys below this one. Their origins no longer hold.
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

    /// Returns the place where a value was set.
    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    /// Returns the likeliest origin of a fault at a key: the key itself, a key inside it, or the table around it.
    fn nearest_origin(&self, key: &str) -> Origin {
        // An element of an array has the origin of the array.
        let key = key.split('[').next().unwrap_or_default();
        // Among the keys of a table, the one that was set last is the likeliest to be at fault.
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

    /// Replaces a value with its original text, if it came from the environment or a flag and was read as another type:
    /// `12345678` may be a password. Returns whether it did.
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

    pub(crate) fn fault(&self, prefix: &str, fault: Fault) -> ConfigError {
        self.value_error(&join(prefix, &fault.key), fault.value.as_ref(), fault.problem)
    }

    /// Returns the error for a key that nothing reads, with the known key that is most similar.
    pub(crate) fn unknown(&self, prefix: &str, key: &str, known: &Table) -> ConfigError {
        let candidates = flatten(known).into_iter().map(|(key, _)| key).chain(known.keys().cloned());
        let suggestion = candidates
            .map(|candidate| (strsim::jaro_winkler(&candidate, key), candidate))
            .filter(|(similarity, _)| *similarity > 0.8)
            .max_by(|(a, _), (b, _)| a.total_cmp(b))
            .map(|(_, candidate)| join(prefix, &candidate));
        let key = join(prefix, key);
        ConfigError::Unknown { origin: self.nearest_origin(&key), key, suggestion }
    }
}

/// Returns the key of a variable: `INGRESS__MAX_MESSAGE_SIZE` is `ingress.max_message_size`. Two underscores are a dot.
/// A dash in a module's name is an underscore in the variable.
fn key_of_variable(name: &str, modules: &[&str]) -> String {
    let mut parts: Vec<String> = name.split("__").map(str::to_ascii_lowercase).collect();
    if let [first, module, ..] = parts.as_mut_slice()
        && ["modules", "resources", "external", "pools"].contains(&first.as_str())
        && let Some(known) = modules.iter().find(|known| known.replace('-', "_") == *module)
    {
        *module = (*known).to_owned();
    }
    parts.join(".")
}

/// Whether Kubernetes sets the variable. In a namespace with a Service named `outpost`, it gives every pod
/// `OUTPOST_SERVICE_HOST`, `OUTPOST_PORT`, `OUTPOST_PORT_7000_TCP_ADDR` and the like. A Service named `outpost-x` makes
/// `OUTPOST_X_PORT`.
fn is_from_kubernetes(rest: &str) -> bool {
    let plain = !rest.contains("__");
    let service = rest.contains("SERVICE_HOST") || rest.contains("SERVICE_PORT");
    let port = rest == "PORT" || rest.ends_with("_PORT") || rest.contains("_TCP") || rest.contains("_UDP");
    plain && (service || port)
}

/// Parses a value from the environment or a flag as TOML. Anything else is a string.
fn parse(text: &str) -> Value {
    let document = format!("value = {text}");
    match document.parse::<Table>() {
        Ok(mut table) if table.len() == 1 => table.remove("value").unwrap_or_else(|| Value::String(text.to_owned())),
        _ => Value::String(text.to_owned()),
    }
}

fn syntax_error(path: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    let (line, column) = place(text, error.span().map_or(0, |span| span.start));
    ConfigError::Syntax { path: path.to_owned(), line, column, problem: error.message().to_owned() }
}

/// Returns the line and the column of a byte, both from 1.
fn place(text: &str, byte: usize) -> (usize, usize) {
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

/// Returns every value that is not a table, with its key.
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
        assert_eq!(key_of_variable("INGRESS__LISTEN", &modules), "ingress.listen");
        assert_eq!(key_of_variable("MODULES__FRONT_DESK__OPENS_AT", &modules), "modules.front-desk.opens_at");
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
