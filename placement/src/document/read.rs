//! Turns keys and values into a spec, and reports every fault of the schema.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use outpost_proto::id::{ModuleName, NodeId, ParseTimestampError, Timestamp};

use super::{
    Document, Fault, MAX_MODULES, alike, clip,
    tree::{Item, Value},
};
use crate::{
    RestartLimit,
    spec::{Count, KindName, Pin, Rules, Spec, least},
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
/// The largest length of a label or a reason, in bytes.
const MAX_TEXT: usize = 1024;

pub(crate) fn document(tree: &Item, name: &str) -> Document {
    let mut reader = Reader { name, faults: Vec::new(), lines: BTreeMap::new() };
    let spec = reader.spec(tree);
    Document { name: name.to_owned(), spec, lines: reader.lines, unread: reader.faults }
}

struct Reader<'a> {
    name: &'a str,
    faults: Vec<Fault>,
    lines: BTreeMap<String, usize>,
}

impl Reader<'_> {
    fn fault(&mut self, line: usize, rule: &str, problem: impl Into<String>) {
        self.faults.push(Fault { name: self.name.to_owned(), line, rule: rule.to_owned(), problem: problem.into() });
    }

    /// Adds a fault of a value, which then counts as missing.
    fn refuse<T>(&mut self, item: &Item, rule: &str, problem: impl Into<String>) -> Option<T> {
        self.fault(item.line, rule, problem);
        None
    }

    /// Adds a fault of a rule in a table that has been read.
    fn fault_in(&mut self, table: &Item, rule: &str, problem: impl Into<String>) {
        self.fault(self.lines.get(rule).copied().unwrap_or(table.line), rule, problem);
    }

    /// Returns the entries of an item that must be a table.
    fn entries<'t>(&mut self, item: &'t Item, rule: &str) -> Vec<(String, &'t str, &'t Item)> {
        let Value::Table(table) = &item.value else {
            self.fault(item.line, rule, format!("{} where a table belongs", item.value.what()));
            return Vec::new();
        };
        let mut entries: Vec<(String, &str, &Item)> = Vec::new();
        let mut keys = BTreeSet::new();
        for (key, item) in table {
            let path = if rule.is_empty() { clip(key) } else { format!("{rule}.{}", clip(key)) };
            if !keys.insert(key) {
                self.fault(item.line, &path, "it is there twice; delete one of the two");
                continue;
            }
            self.lines.insert(path.clone(), item.line);
            entries.push((path, key, item));
        }
        entries
    }

    fn unknown(&mut self, line: usize, rule: &str, key: &str, known: &[&str]) {
        let remedy = match alike(key, known.iter().copied()) {
            Some(candidate) => format!("did you mean `{candidate}`?"),
            None => format!("known are {}", known.join(", ")),
        };
        self.fault(line, rule, format!("unknown key; {remedy}"));
    }

    fn text<'t>(&mut self, item: &'t Item, rule: &str) -> Option<&'t str> {
        let Value::Text(text) = &item.value else {
            return self.refuse(item, rule, format!("{} where text belongs; write it in quotes", item.value.what()));
        };
        let problem = match text {
            text if text.trim().is_empty() => "an empty text; write something, or delete it",
            text if text.len() > MAX_TEXT => "the text is too long; 1024 bytes are the most",
            text if text.contains(char::is_control) => "the text has line breaks or control characters; delete them",
            text => return Some(text),
        };
        self.refuse(item, rule, problem)
    }

    /// Reads the name of a module or a node.
    fn name<T, E: Display>(&mut self, item: &Item, path: &str, parse: fn(&str) -> Result<T, E>) -> Option<T> {
        let name = self.text(item, path)?;
        parse(&clip(name)).map_err(|error| self.fault(item.line, path, error.to_string())).ok()
    }

    fn spec(&mut self, tree: &Item) -> Spec {
        let mut spec = Spec::default();
        for (path, key, item) in self.entries(tree, "") {
            match key {
                "default" => {
                    spec.default = self.rules(item, &path);
                    if spec.default.pin.is_some() {
                        let problem = "a default can't bind modules to a node; pin each by its name";
                        self.fault_in(item, "default.pin", problem);
                    }
                }
                "module" => spec.modules = self.modules(item, &path),
                _ => self.unknown(item.line, &path, key, &["default", "module"]),
            }
        }
        spec
    }

    fn modules(&mut self, item: &Item, path: &str) -> BTreeMap<ModuleName, Rules> {
        let entries = self.entries(item, path);
        if entries.len() > MAX_MODULES {
            let problem = format!("{} modules are too many; {MAX_MODULES} are the most", entries.len());
            self.fault(item.line, path, problem);
            return BTreeMap::new();
        }
        let mut modules = BTreeMap::new();
        for (path, name, item) in entries {
            let rules = self.rules(item, &path);
            // Valid names are shorter than a clipped one.
            match ModuleName::parse(&clip(name)) {
                Ok(name) => _ = modules.insert(name, rules),
                Err(error) => self.fault(item.line, &path, error.to_string()),
            }
        }
        modules
    }

    fn rules(&mut self, item: &Item, path: &str) -> Rules {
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
                    Value::Truth(truth) => rules.lose_state = truth,
                    _ => self.fault(item.line, &path, format!("{} where true or false belongs", item.value.what())),
                },
                "min" => rules.pool.min = self.hosts(item, &path),
                "max" => rules.pool.max = self.hosts(item, &path),
                "idle_timeout" => rules.pool.idle = self.duration(item, &path),
                _ => self.unknown(item.line, &path, key, &RULES),
            }
        }
        for (key, problem) in rules.budget.faults() {
            self.fault_in(item, &format!("{path}.{key}"), problem);
        }
        if rules.kind == Some(KindName::Exclusive) && rules.replicas.is_some() {
            let problem = "an exclusive module has one host; delete `replicas`, or let `kind` be \"replicated\"";
            self.fault_in(item, &format!("{path}.replicas"), problem);
        }
        rules
    }

    fn kind(&mut self, item: &Item, path: &str) -> Option<KindName> {
        let kind = match self.text(item, path)? {
            "exclusive" => return Some(KindName::Exclusive),
            "replicated" => return Some(KindName::Replicated),
            "external" => return Some(KindName::External),
            "pool" => return Some(KindName::Pool),
            kind => kind,
        };
        let problem = match (kind, alike(kind, ["exclusive", "replicated", "external", "pool"])) {
            ("sharded", _) => {
                "a placement can be rolled back, and a split can't; use `outpost module split`".to_owned()
            }
            (_, Some(meant)) => format!("unknown kind `{}`; did you mean \"{meant}\"?", clip(kind)),
            _ => format!("unknown kind `{}`; use \"exclusive\", \"replicated\", \"external\" or \"pool\"", clip(kind)),
        };
        self.refuse(item, path, problem)
    }

    fn replicas(&mut self, item: &Item, path: &str) -> Option<Count> {
        let found = match &item.value {
            Value::Text(text) if text == "every" => return Some(Count::Every),
            Value::Text(text) => format!("\"{}\"", clip(text).escape_debug()),
            Value::Number(number) => match u16::try_from(*number) {
                Ok(count @ 1..=Count::MAX) => return Some(Count::Exactly(count)),
                _ => number.to_string(),
            },
            other => other.what().to_owned(),
        };
        let problem =
            format!("{found} is not a count; use a number from 1 to {}, or \"every\" for each node", Count::MAX);
        self.refuse(item, path, problem)
    }

    fn hosts(&mut self, item: &Item, path: &str) -> Option<u16> {
        let number = self.number(item, path)?;
        match u16::try_from(number) {
            Ok(hosts @ 0..=Count::MAX) => Some(hosts),
            _ => self.refuse(item, path, format!("{number} hosts are too many; {} are the most", Count::MAX)),
        }
    }

    fn require(&mut self, item: &Item, path: &str) -> Option<BTreeMap<String, String>> {
        let mut labels = BTreeMap::new();
        for (path, label, item) in self.entries(item, path) {
            let value = self.text(item, &path);
            if label.is_empty() || label.len() > MAX_TEXT || label.contains(char::is_control) {
                self.fault(
                    item.line,
                    &path,
                    "that can't be a label's name; use a short one without control characters",
                );
            } else if value.is_some_and(|value| value.starts_with(['<', '>', '=']) && least(value).is_none()) {
                self.fault(item.line, &path, "the only comparison is `>=NUMBER`, such as \">=16\"");
            } else if let Some(value) = value {
                labels.insert(label.to_owned(), value.to_owned());
            }
        }
        Some(labels)
    }

    fn names(&mut self, item: &Item, path: &str) -> Option<BTreeSet<ModuleName>> {
        let Value::List(items) = &item.value else {
            let problem = format!("{} where a list of modules belongs; write [\"cart\"]", item.value.what());
            return self.refuse(item, path, problem);
        };
        Some(items.iter().filter_map(|item| self.name(item, path, ModuleName::parse)).collect())
    }

    fn pin(&mut self, item: &Item, path: &str) -> Option<Pin> {
        if !matches!(item.value, Value::Table(_)) {
            let problem = "a pin is a table; write { node = \"node-2\", reason = \"local GPU\" }";
            return self.refuse(item, path, problem);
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
        if !wrong && node.is_none() {
            self.fault(item.line, path, "`node` is missing; name the node that the module is bound to");
        }
        if !wrong && reason.is_none() {
            self.fault(item.line, path, "`reason` is missing; tell those who come later why it is bound");
        }
        None
    }

    fn number(&mut self, item: &Item, path: &str) -> Option<u64> {
        let found = match &item.value {
            Value::Number(number @ 0..) => return Some(number.unsigned_abs()),
            Value::Number(number) => number.to_string(),
            other => other.what().to_owned(),
        };
        self.refuse(item, path, format!("{found} where a count belongs; write a whole number, such as 4"))
    }

    fn duration(&mut self, item: &Item, path: &str) -> Option<Duration> {
        let text = self.text(item, path)?;
        let problem = || format!("`{}` is not a time; write \"500ms\" or \"5s\"", clip(text));
        humantime::parse_duration(text).map_err(|_| self.fault(item.line, path, problem())).ok()
    }

    fn size(&mut self, item: &Item, path: &str) -> Option<u64> {
        let Value::Text(text) = &item.value else { return self.number(item, path) };
        // TOML's numbers have 63 bits.
        match text.parse::<bytesize::ByteSize>() {
            Ok(size) if i64::try_from(size.0).is_ok() => Some(size.0),
            _ => self.refuse(item, path, format!("`{}` is not a size; write \"16 MiB\"", clip(text).escape_debug())),
        }
    }

    fn restart(&mut self, item: &Item, path: &str) -> Option<RestartLimit> {
        if !matches!(item.value, Value::Table(_)) {
            return self.refuse(item, path, "a restart limit is a table; write { max = 3, within = \"5s\" }");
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

    fn tasks(&mut self, item: &Item, path: &str) -> Option<BTreeSet<String>> {
        let Value::List(items) = &item.value else {
            let problem = format!("{} where a list of tasks belongs; write [\"expire\"]", item.value.what());
            return self.refuse(item, path, problem);
        };
        Some(items.iter().filter_map(|item| self.text(item, path).map(str::to_owned)).collect())
    }

    fn time(&mut self, item: &Item, path: &str) -> Option<Timestamp> {
        let text = self.text(item, path)?;
        text.parse()
            .map_err(|bad: ParseTimestampError| self.fault(item.line, path, format!("`{}` is {bad}", clip(text))))
            .ok()
    }
}
