//! Renders specs as TOML and computes diffs between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use outpost_proto::id::ModuleName;

use crate::spec::{Pin, ReplicaCount, Rules, Spec};

/// Renders a spec as canonical TOML.
///
/// The output parses back to the same spec, and equal specs always produce identical output.
pub fn render(spec: &Spec) -> String {
    let mut text = String::new();
    if spec.default != Rules::default() {
        section(&mut text, "default", &spec.default);
    }
    for (module, rules) in &spec.modules {
        section(&mut text, &format!("module.{module}"), rules);
    }
    text
}

fn section(text: &mut String, name: &str, rules: &Rules) {
    if !text.is_empty() {
        text.push('\n');
    }
    // Writing to a `String` cannot fail.
    _ = writeln!(text, "[{name}]");
    for (rule, value) in values(rules) {
        _ = writeln!(text, "{rule} = {value}");
    }
}

/// Returns the differences between two specs, with one line per changed rule.
///
/// Lines have the form `+ module.cart.replicas = 3`, `- default.spread = zone` or
/// `~ module.cart.kind: exclusive -> replicated`. Quotes are omitted around single-word strings.
pub fn diff(old: &Spec, new: &Spec) -> Vec<String> {
    let old = flatten(old);
    let new = flatten(new);
    let rules: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let line = |rule: &String| match (old.get(rule), new.get(rule)) {
        (None, Some(new)) => Some(format!("+ {rule} = {new}")),
        (Some(old), None) => Some(format!("- {rule} = {old}")),
        (Some(old), Some(new)) if old != new => Some(format!("~ {rule}: {old} -> {new}")),
        _ => None,
    };
    rules.into_iter().filter_map(line).collect()
}

fn flatten(spec: &Spec) -> BTreeMap<String, String> {
    let modules = spec.modules.iter().map(|(module, rules)| (format!("module.{module}"), rules));
    let sections = std::iter::once(("default".to_owned(), &spec.default)).chain(modules);
    let rules = sections.flat_map(|(section, rules)| {
        values(rules).into_iter().map(move |(rule, value)| (format!("{section}.{rule}"), unquoted(value)))
    });
    rules.collect()
}

/// Returns the key and TOML-formatted value of every rule that is set.
fn values(rules: &Rules) -> Vec<(&'static str, String)> {
    let values = [
        ("kind", rules.kind.map(|kind| quoted(&kind.to_string()))),
        ("address", rules.address.as_deref().map(quoted)),
        ("discard_state", rules.discard_state.then(|| "true".to_owned())),
        ("min", rules.pool.min.map(|min| min.to_string())),
        ("max", rules.pool.max.map(|max| max.to_string())),
        ("idle_timeout", rules.pool.idle.map(|idle| quoted(&humantime::format_duration(idle).to_string()))),
        ("replicas", rules.replicas.map(count)),
        ("require", rules.require.as_ref().map(labels)),
        ("spread", rules.spread.as_deref().map(quoted)),
        ("affinity", rules.with.as_ref().map(list)),
        ("anti_affinity", rules.apart.as_ref().map(list)),
        ("pin", rules.pin.as_ref().map(pin)),
    ];
    values.into_iter().filter_map(|(rule, value)| Some((rule, value?))).chain(rules.budget.values()).collect()
}

fn count(count: ReplicaCount) -> String {
    match count {
        ReplicaCount::Exactly(count) => count.to_string(),
        ReplicaCount::Every => quoted("every"),
    }
}

fn labels(labels: &BTreeMap<String, String>) -> String {
    let labels: Vec<String> =
        labels.iter().map(|(label, value)| format!("{} = {}", key(label), quoted(value))).collect();
    if labels.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", labels.join(", ")) }
}

fn pin(pin: &Pin) -> String {
    let expires = pin.expires.map(|at| format!(", expires = {}", quoted(&at.to_string()))).unwrap_or_default();
    format!("{{ node = {}, reason = {}{expires} }}", quoted(pin.node.as_str()), quoted(&pin.reason))
}

fn list(modules: &BTreeSet<ModuleName>) -> String {
    let modules: Vec<String> = modules.iter().map(|module| quoted(module.as_str())).collect();
    format!("[{}]", modules.join(", "))
}

/// Escapes `text` as a TOML basic string, which is valid both as a value and as a key.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => _ = write!(quoted, "\\u{:04X}", u32::from(c)),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

fn key(label: &str) -> String {
    if is_word(label) { label.to_owned() } else { quoted(label) }
}

fn unquoted(value: String) -> String {
    let word = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).filter(|value| is_word(value));
    word.map(str::to_owned).unwrap_or(value)
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-')
}
