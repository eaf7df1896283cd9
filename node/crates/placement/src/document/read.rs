//! Converts a parsed value tree into a [`Spec`], collecting all schema errors along the way.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use outpost_proto::id::{ModuleName, NodeId, ParseTimestampError, Timestamp};

use super::{
    Document, DocumentError, MAX_MODULES, closest_match,
    tree::{LocatedValue, Value},
    truncate_for_display,
};
use crate::{
    RestartLimit,
    spec::{KindName, Pin, ReplicaCount, Rules, Spec, parse_minimum},
};

const RULES: [&str; 19] = [
    "kind",
    "replicas",
    "require",
    "spread",
    "affinity",
    "anti_affinity",
    "pin",
    "concurrency",
    "queue",
    "queue_timeout",
    "queue_bytes",
    "threads",
    "restart",
    "stopped_tasks",
    "address",
    "discard_state",
    "min",
    "max",
    "idle_timeout",
];
/// Maximum length of a string value or label name, in bytes.
const MAX_TEXT: usize = 1024;

pub(crate) fn document(tree: &LocatedValue, name: &str) -> Document {
    let mut reader = SpecParser { name, errors: Vec::new(), lines: BTreeMap::new() };
    let spec = reader.spec(tree);
    Document { name: name.to_owned(), spec, lines: reader.lines, parse_failures: reader.errors }
}

struct SpecParser<'a> {
    name: &'a str,
    errors: Vec<DocumentError>,
    lines: BTreeMap<String, usize>,
}

impl SpecParser<'_> {
    fn error(&mut self, line: usize, rule: &str, problem: impl Into<String>) {
        self.errors.push(DocumentError {
            name: self.name.to_owned(),
            line,
            rule: rule.to_owned(),
            problem: problem.into(),
        });
    }

    /// Records an error for an invalid value and returns `None`, so that the value is treated as unset.
    fn reject<T>(&mut self, item: &LocatedValue, rule: &str, problem: impl Into<String>) -> Option<T> {
        self.error(item.line, rule, problem);
        None
    }

    /// Records an error for a rule in a table that has already been parsed.
    fn error_in(&mut self, table: &LocatedValue, rule: &str, problem: impl Into<String>) {
        self.error(self.lines.get(rule).copied().unwrap_or(table.line), rule, problem);
    }

    /// Returns the dotted path, key and value of each entry in a table, and records their line numbers.
    ///
    /// An error is recorded if `item` is not a table or contains a duplicate key.
    fn entries<'t>(&mut self, item: &'t LocatedValue, rule: &str) -> Vec<(String, &'t str, &'t LocatedValue)> {
        let Value::Table(table) = &item.value else {
            self.error(item.line, rule, format!("expected a table, found {}", item.value.type_name()));
            return Vec::new();
        };
        let mut entries: Vec<(String, &str, &LocatedValue)> = Vec::new();
        let mut keys = BTreeSet::new();
        for (key, item) in table {
            let path = if rule.is_empty() {
                truncate_for_display(key)
            } else {
                format!("{rule}.{}", truncate_for_display(key))
            };
            if !keys.insert(key) {
                self.error(item.line, &path, "duplicate key; remove one of the definitions");
                continue;
            }
            self.lines.insert(path.clone(), item.line);
            entries.push((path, key, item));
        }
        entries
    }

    fn unknown(&mut self, line: usize, rule: &str, key: &str, known: &[&str]) {
        let remedy = match closest_match(key, known.iter().copied()) {
            Some(candidate) => format!("did you mean `{candidate}`?"),
            None => format!("expected one of: {}", known.join(", ")),
        };
        self.error(line, rule, format!("unknown key; {remedy}"));
    }

    fn text<'t>(&mut self, item: &'t LocatedValue, rule: &str) -> Option<&'t str> {
        let Value::Text(text) = &item.value else {
            return self.reject(item, rule, format!("expected a quoted string, found {}", item.value.type_name()));
        };
        let problem = match text {
            text if text.trim().is_empty() => "string must not be empty; provide a value or remove the key",
            text if text.len() > MAX_TEXT => "string exceeds the limit of 1024 bytes",
            text if text.contains(char::is_control) => "string must not contain line breaks or control characters",
            text => return Some(text),
        };
        self.reject(item, rule, problem)
    }

    /// Parses a module or node name.
    fn name<T, E: Display>(&mut self, item: &LocatedValue, path: &str, parse: fn(&str) -> Result<T, E>) -> Option<T> {
        let name = self.text(item, path)?;
        parse(&truncate_for_display(name)).map_err(|error| self.error(item.line, path, error.to_string())).ok()
    }

    fn spec(&mut self, tree: &LocatedValue) -> Spec {
        let mut spec = Spec::default();
        for (path, key, item) in self.entries(tree, "") {
            match key {
                "default" => {
                    spec.default = self.rules(item, &path);
                    if spec.default.pin.is_some() {
                        let problem = "`pin` is not allowed in [default]; pin each module in its own section";
                        self.error_in(item, "default.pin", problem);
                    }
                }
                "module" => spec.modules = self.modules(item, &path),
                _ => self.unknown(item.line, &path, key, &["default", "module"]),
            }
        }
        spec
    }

    fn modules(&mut self, item: &LocatedValue, path: &str) -> BTreeMap<ModuleName, Rules> {
        let entries = self.entries(item, path);
        if entries.len() > MAX_MODULES {
            let problem = format!("document lists {} modules, which exceeds the limit of {MAX_MODULES}", entries.len());
            self.error(item.line, path, problem);
            return BTreeMap::new();
        }
        let mut modules = BTreeMap::new();
        for (path, name, item) in entries {
            let rules = self.rules(item, &path);
            // Truncating keeps the error message short. It cannot make an invalid name valid, because a truncated name
            // is still longer than any valid one.
            match ModuleName::parse(&truncate_for_display(name)) {
                Ok(name) => _ = modules.insert(name, rules),
                Err(error) => self.error(item.line, &path, error.to_string()),
            }
        }
        modules
    }

    fn rules(&mut self, item: &LocatedValue, path: &str) -> Rules {
        let mut rules = Rules::default();
        for (path, key, item) in self.entries(item, path) {
            match key {
                "kind" => rules.kind = self.kind(item, &path),
                "replicas" => rules.replicas = self.replicas(item, &path),
                "require" => rules.require = self.require(item, &path),
                "spread" => rules.spread = self.text(item, &path).map(str::to_owned),
                "affinity" => rules.with = self.names(item, &path),
                "anti_affinity" => rules.apart = self.names(item, &path),
                "pin" => rules.pin = self.pin(item, &path),
                "concurrency" => rules.budget.concurrency = self.number(item, &path),
                "queue" => rules.budget.queue = self.number(item, &path),
                "queue_timeout" => rules.budget.queue_timeout = self.duration(item, &path),
                "queue_bytes" => rules.budget.queue_bytes = self.size(item, &path),
                "threads" => rules.budget.threads = self.number(item, &path),
                "restart" => rules.budget.restart = self.restart(item, &path),
                "stopped_tasks" => rules.budget.stopped_tasks = self.tasks(item, &path),
                "address" => rules.address = self.text(item, &path).map(str::to_owned),
                "discard_state" => match item.value {
                    Value::Bool(flag) => rules.discard_state = flag,
                    _ => self.error(item.line, &path, format!("expected a boolean, found {}", item.value.type_name())),
                },
                "min" => rules.pool.min = self.hosts(item, &path),
                "max" => rules.pool.max = self.hosts(item, &path),
                "idle_timeout" => rules.pool.idle = self.duration(item, &path),
                _ => self.unknown(item.line, &path, key, &RULES),
            }
        }
        for (key, problem) in rules.budget.errors() {
            self.error_in(item, &format!("{path}.{key}"), problem);
        }
        if rules.kind == Some(KindName::Exclusive) && rules.replicas.is_some() {
            let problem = "an exclusive module cannot have replicas; remove `replicas` or set `kind = \"replicated\"`";
            self.error_in(item, &format!("{path}.replicas"), problem);
        }
        rules
    }

    fn kind(&mut self, item: &LocatedValue, path: &str) -> Option<KindName> {
        let kind = match self.text(item, path)? {
            "exclusive" => return Some(KindName::Exclusive),
            "replicated" => return Some(KindName::Replicated),
            "external" => return Some(KindName::External),
            "pool" => return Some(KindName::Pool),
            kind => kind,
        };
        let problem = match (kind, closest_match(kind, ["exclusive", "replicated", "external", "pool"])) {
            ("sharded", _) => {
                "sharding cannot be set in a placement document because it cannot be rolled back; use `outpost module \
                 split`"
                    .to_owned()
            }
            (_, Some(suggestion)) => {
                format!("unknown kind `{}`; did you mean \"{suggestion}\"?", truncate_for_display(kind))
            }
            _ => format!(
                "unknown kind `{}`; expected \"exclusive\", \"replicated\", \"external\" or \"pool\"",
                truncate_for_display(kind)
            ),
        };
        self.reject(item, path, problem)
    }

    fn replicas(&mut self, item: &LocatedValue, path: &str) -> Option<ReplicaCount> {
        let found = match &item.value {
            Value::Text(text) if text == "every" => return Some(ReplicaCount::Every),
            Value::Text(text) => format!("\"{}\"", truncate_for_display(text).escape_debug()),
            Value::Number(number) => match u16::try_from(*number) {
                Ok(count @ 1..=ReplicaCount::MAX) => return Some(ReplicaCount::Exactly(count)),
                _ => number.to_string(),
            },
            other => other.type_name().to_owned(),
        };
        let problem = format!("expected an integer between 1 and {} or \"every\", found {found}", ReplicaCount::MAX);
        self.reject(item, path, problem)
    }

    fn hosts(&mut self, item: &LocatedValue, path: &str) -> Option<u16> {
        let number = self.number(item, path)?;
        match u16::try_from(number) {
            Ok(hosts @ 0..=ReplicaCount::MAX) => Some(hosts),
            _ => {
                self.reject(item, path, format!("pool size {number} exceeds the limit of {} hosts", ReplicaCount::MAX))
            }
        }
    }

    fn require(&mut self, item: &LocatedValue, path: &str) -> Option<BTreeMap<String, String>> {
        let mut labels = BTreeMap::new();
        for (path, label, item) in self.entries(item, path) {
            let value = self.text(item, &path);
            if label.is_empty() || label.len() > MAX_TEXT || label.contains(char::is_control) {
                self.error(
                    item.line,
                    &path,
                    "invalid label name: must be 1 to 1024 bytes long and contain no control characters",
                );
            } else if value.is_some_and(|value| value.starts_with(['<', '>', '=']) && parse_minimum(value).is_none()) {
                self.error(item.line, &path, "unsupported comparison; expected `>=NUMBER`, such as \">=16\"");
            } else if let Some(value) = value {
                labels.insert(label.to_owned(), value.to_owned());
            }
        }
        Some(labels)
    }

    fn names(&mut self, item: &LocatedValue, path: &str) -> Option<BTreeSet<ModuleName>> {
        let Value::List(items) = &item.value else {
            let problem =
                format!("expected an array of module names such as [\"cart\"], found {}", item.value.type_name());
            return self.reject(item, path, problem);
        };
        Some(items.iter().filter_map(|item| self.name(item, path, ModuleName::parse)).collect())
    }

    fn pin(&mut self, item: &LocatedValue, path: &str) -> Option<Pin> {
        if !matches!(item.value, Value::Table(_)) {
            let problem = "expected a table such as { node = \"node-2\", reason = \"local GPU\" }";
            return self.reject(item, path, problem);
        }
        let mut node = None;
        let mut reason = None;
        let mut expires = None;
        let mut wrong = false;
        for (path, key, item) in self.entries(item, path) {
            match key {
                "node" => {
                    node = self.name(item, &path, NodeId::parse);
                    wrong |= node.is_none();
                }
                "reason" => {
                    reason = self.text(item, &path);
                    wrong |= reason.is_none();
                }
                "expires" => expires = self.time(item, &path),
                _ => self.unknown(item.line, &path, key, &["node", "reason", "expires"]),
            }
        }
        if let (Some(node), Some(reason)) = (&node, reason) {
            return Some(Pin { node: node.clone(), reason: reason.to_owned(), expires });
        }
        // If a value was present but invalid, it has already been reported and should not be reported as missing.
        if !wrong && node.is_none() {
            self.error(item.line, path, "missing key `node`; specify the node to pin the module to");
        }
        if !wrong && reason.is_none() {
            self.error(item.line, path, "missing key `reason`; describe why the module is pinned");
        }
        None
    }

    fn number(&mut self, item: &LocatedValue, path: &str) -> Option<u64> {
        let found = match &item.value {
            Value::Number(number @ 0..) => return Some(number.unsigned_abs()),
            Value::Number(number) => number.to_string(),
            other => other.type_name().to_owned(),
        };
        self.reject(item, path, format!("expected a non-negative integer, found {found}"))
    }

    fn duration(&mut self, item: &LocatedValue, path: &str) -> Option<Duration> {
        let text = self.text(item, path)?;
        let problem = || {
            format!("invalid duration `{}`; expected a value such as \"500ms\" or \"5s\"", truncate_for_display(text))
        };
        humantime::parse_duration(text).map_err(|_| self.error(item.line, path, problem())).ok()
    }

    fn size(&mut self, item: &LocatedValue, path: &str) -> Option<u64> {
        let Value::Text(text) = &item.value else { return self.number(item, path) };
        // TOML integers are signed 64-bit values, so a larger size could not be rendered and parsed again.
        match text.parse::<bytesize::ByteSize>() {
            Ok(size) if i64::try_from(size.0).is_ok() => Some(size.0),
            _ => self.reject(
                item,
                path,
                format!(
                    "invalid size `{}`; expected a value such as \"16 MiB\"",
                    truncate_for_display(text).escape_debug()
                ),
            ),
        }
    }

    fn restart(&mut self, item: &LocatedValue, path: &str) -> Option<RestartLimit> {
        if !matches!(item.value, Value::Table(_)) {
            return self.reject(item, path, "expected a table such as { max = 3, within = \"5s\" }");
        }
        let mut limit = RestartLimit::default();
        for (path, key, item) in self.entries(item, path) {
            match key {
                "max" => limit.max = self.number(item, &path).unwrap_or(limit.max),
                "within" => limit.within = self.duration(item, &path).unwrap_or(limit.within),
                _ => self.unknown(item.line, &path, key, &["max", "within"]),
            }
        }
        Some(limit)
    }

    fn tasks(&mut self, item: &LocatedValue, path: &str) -> Option<BTreeSet<String>> {
        let Value::List(items) = &item.value else {
            let problem =
                format!("expected an array of task names such as [\"expire\"], found {}", item.value.type_name());
            return self.reject(item, path, problem);
        };
        Some(items.iter().filter_map(|item| self.text(item, path).map(str::to_owned)).collect())
    }

    fn time(&mut self, item: &LocatedValue, path: &str) -> Option<Timestamp> {
        let text = self.text(item, path)?;
        text.parse()
            .map_err(|bad: ParseTimestampError| {
                self.error(item.line, path, format!("failed to parse `{}`: {bad}", truncate_for_display(text)))
            })
            .ok()
    }
}
