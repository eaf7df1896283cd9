//! Decides whether code that sqlx has generated for one shape of a query works with another. This module performs no I/O.
//!
//! That code reads columns by position, and decodes them without looking at their types. The exceptions are
//! `query_scalar!`, a column whose type is overridden with `_`, and the fields of a composite type.

use std::collections::BTreeSet;

use super::{
    catalog::SqlType,
    shape::{QueryShape, ResultColumn},
};
use crate::releases::CheckedQuery;

/// Changes of type that a decoder doesn't notice unless it looks at the type. sqlx's sessions are in UTC.
const SAME_ENCODING: [(&str, &str); 5] =
    [("timestamp", "timestamptz"), ("timestamptz", "timestamp"), ("int8", "int4"), ("int8", "int2"), ("int4", "int2")];

#[derive(Debug, thiserror::Error)]
pub(super) enum Breakage {
    #[error("{0}")]
    Invalid(String),
    #[error("its result changes from ({before}) to ({after})")]
    Columns { before: String, after: String },
    #[error("the type of {place} changes from {before} to {after}")]
    Type { place: String, before: String, after: String },
    #[error("the fields of {place} (type {name}) change")]
    Fields { place: String, name: String },
    #[error("{place} (type {name}) loses the value '{value}'")]
    EnumValue { place: String, name: String, value: String },
    #[error("column \"{0}\" can now be NULL, but is not read as an `Option`")]
    Nullable(String),
    #[error("it provides no value for column \"{column}\" of {table}, which is NOT NULL and has no default")]
    MissingValue { table: String, column: String },
    #[error("it would insert its value for column \"{before}\" into \"{after}\"")]
    ShiftedValue { before: String, after: String },
    #[error("its result changes, so the statement that the pooler has cached would fail until the pooler reconnects")]
    StaleInPooler,
}

impl Breakage {
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::Invalid(_) => {
                "first release code that doesn't use the old column, table or index, and remove that in the next release; \
                 to rename one, add the new one first, and write to both"
            }
            Self::Columns { .. } | Self::Type { .. } | Self::Fields { .. } | Self::StaleInPooler => {
                "first release code that lists the columns it reads, and casts a column whose type will change; then \
                 change the table in the next release"
            }
            Self::EnumValue { .. } => {
                "add the new value, and release code that reads both; then update the rows in the next release"
            }
            Self::Nullable(_) => {
                "first release code that reads the column as an `Option`, with `AS \"name?\"`; then drop the constraint in \
                 the next release"
            }
            Self::ShiftedValue { .. } => {
                "first release code that lists the columns it inserts; then change the table in the next release"
            }
            Self::MissingValue { .. } => {
                "give the column a default, or leave it nullable until the next release, when all code provides a value"
            }
        }
    }
}

/// Returns the first way in which a query breaks. Changes that only might break it are added to `warnings`.
pub(super) fn compare(
    query: &CheckedQuery,
    before: &QueryShape,
    after: &QueryShape,
    warnings: &mut BTreeSet<String>,
) -> Result<(), Breakage> {
    for (number, ((_, old), (_, new))) in (1..).zip(before.parameters.iter().zip(&after.parameters)) {
        check_sent(&format!("parameter ${number}"), old, new)?;
    }
    check_positions(&before.columns, &after.columns)?;
    for (position, (old, new)) in before.columns.iter().zip(&after.columns).enumerate() {
        let overrides = Overrides::of(&old.name);
        let mut decoder = Decoder { place: format!("column \"{}\"", overrides.name), warnings };
        decoder.check(&old.sql_type, &new.sql_type, overrides.is_wildcard || before.columns.len() == 1)?;

        let is_option = overrides.is_nullable.unwrap_or(query.nullable.contains(&position));
        if !is_option && old.is_nullable() == Some(false) && new.is_nullable() == Some(true) {
            return Err(Breakage::Nullable(overrides.name.to_owned()));
        }
    }
    check_inserts(before, after)
}

/// Returns `true` if the server rejects a statement that was prepared before, so that it has to be prepared again.
pub(super) fn invalidates_statement(before: &QueryShape, after: &QueryShape) -> bool {
    !before.columns.iter().map(ResultColumn::declaration).eq(after.columns.iter().map(ResultColumn::declaration))
}

/// The name of a result column in sqlx's syntax, such as `title?` or `state!: _`.
struct Overrides<'a> {
    name: &'a str,
    is_nullable: Option<bool>,
    is_wildcard: bool,
}

impl<'a> Overrides<'a> {
    fn of(column: &'a str) -> Self {
        let (declared, rust_type) = column.split_once(':').unwrap_or((column, ""));
        let declared = declared.trim_end();
        let is_nullable = match declared.chars().next_back() {
            Some('?') => Some(true),
            Some('!') => Some(false),
            _ => None,
        };
        // Without `?`, a type such as `Option<T>` still decodes NULL by itself.
        let is_nullable = if rust_type.trim_start().starts_with("Option<") { Some(true) } else { is_nullable };
        Self { name: declared.trim_end_matches(['?', '!']), is_nullable, is_wildcard: rust_type.trim() == "_" }
    }
}

/// Checks that each position still holds the same column. Further columns at the end are never read.
fn check_positions(before: &[ResultColumn], after: &[ResultColumn]) -> Result<(), Breakage> {
    if before.len() > after.len() {
        return Err(changed_columns(before, after));
    }
    for (old, new) in before.iter().zip(after) {
        let is_same = match (&old.source, &new.source) {
            (Some(a), Some(b)) if a.table_id == b.table_id && a.number == b.number => true,
            // In a join, a new column can take the position of another table's column with the same name.
            (Some(a), Some(b)) if a.table != b.table && before.len() != after.len() => false,
            _ => old.name == new.name,
        };
        if !is_same {
            return Err(changed_columns(before, after));
        }
    }
    Ok(())
}

fn changed_columns(before: &[ResultColumn], after: &[ResultColumn]) -> Breakage {
    let [before, after] = [before, after].map(|columns| Vec::from_iter(columns.iter().map(|it| &*it.name)).join(", "));
    Breakage::Columns { before, after }
}

/// Checks that the server still accepts what is encoded for a parameter. New connections look its type up by name.
fn check_sent(place: &str, old: &SqlType, new: &SqlType) -> Result<(), Breakage> {
    match (old, new) {
        _ if old.to_string() != new.to_string() => Err(changed_type(place, old, new)),
        (SqlType::Array(old), SqlType::Array(new)) => check_sent(place, old, new),
        (SqlType::Enum { name, values }, SqlType::Enum { values: accepted, .. }) => {
            match values.iter().find(|value| !accepted.contains(value)) {
                Some(value) => Err(lost_value(place, name, value)),
                None => Ok(()),
            }
        }
        (SqlType::Composite { name, fields }, SqlType::Composite { fields: expected, .. }) => {
            if fields.len() != expected.len() {
                return Err(Breakage::Fields { place: place.to_owned(), name: name.clone() });
            }
            fields.iter().zip(expected).try_for_each(|((_, old), (_, new))| check_sent(place, old, new))
        }
        _ => Ok(()),
    }
}

/// The code that decodes one result column.
struct Decoder<'a> {
    place: String,
    warnings: &'a mut BTreeSet<String>,
}

impl Decoder<'_> {
    fn check(&mut self, old: &SqlType, new: &SqlType, checks_type: bool) -> Result<(), Breakage> {
        let is_named_alike = !checks_type || old.to_string() == new.to_string();
        match (old, new) {
            _ if old == new || (is_text(old) && is_text(new)) || (is_json(old) && is_json(new)) => Ok(()),
            (SqlType::Scalar(old), SqlType::Scalar(new)) if !checks_type && SAME_ENCODING.contains(&(old, new)) => {
                Ok(())
            }
            (SqlType::Enum { .. }, text) | (text, SqlType::Enum { .. }) if !checks_type && is_text(text) => Ok(()),
            (SqlType::Array(old), SqlType::Array(new)) => self.check(old, new, checks_type),
            (SqlType::Enum { name, values: known }, SqlType::Enum { values, .. }) if is_named_alike => {
                self.check_values(name, known, values)
            }
            (SqlType::Composite { name, fields: known }, SqlType::Composite { fields, .. }) if is_named_alike => {
                for (position, (field, old)) in known.iter().enumerate() {
                    // A field that is merely renamed keeps its position.
                    let now = fields.iter().position(|(other, _)| other == field).unwrap_or(position);
                    match fields.get(position) {
                        Some((_, new)) if now == position && known.len() <= fields.len() => {
                            self.check(old, new, true)?
                        }
                        _ => return Err(Breakage::Fields { place: self.place.clone(), name: name.clone() }),
                    }
                }
                Ok(())
            }
            _ => Err(changed_type(&self.place, old, new)),
        }
    }

    /// A new value is harmless until a row has it. If it replaces another, rows have it at once.
    fn check_values(&mut self, name: &str, known: &[String], values: &[String]) -> Result<(), Breakage> {
        let Some(added) = values.iter().find(|value| !known.contains(value)) else { return Ok(()) };
        if let Some(value) = known.iter().find(|value| !values.contains(value)) {
            return Err(lost_value(&self.place, name, value));
        }
        self.warnings.insert(format!(
            "adds the value '{added}' to {name}; unless the running release has that variant, it cannot read the rows \
             that get it"
        ));
        Ok(())
    }
}

fn is_text(sql_type: &SqlType) -> bool {
    let SqlType::Scalar(name) = sql_type else { return false };
    matches!(name.rsplit('.').next(), Some("text" | "varchar" | "bpchar" | "name" | "citext"))
}

fn is_json(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Scalar(name) if name == "json" || name == "jsonb")
}

fn changed_type(place: &str, old: &SqlType, new: &SqlType) -> Breakage {
    Breakage::Type { place: place.to_owned(), before: old.to_string(), after: new.to_string() }
}

fn lost_value(place: &str, name: &str, value: &str) -> Breakage {
    Breakage::EnumValue { place: place.to_owned(), name: name.to_owned(), value: value.to_owned() }
}

fn check_inserts(before: &QueryShape, after: &QueryShape) -> Result<(), Breakage> {
    for ((insert, old_columns), (_, columns)) in before.inserts.iter().zip(&after.inserts) {
        // Without a list of columns, the values go to them by position.
        if insert.columns.is_none() {
            for (old, new) in old_columns.iter().zip(columns.iter()) {
                if old.name != new.name && (old.table_id, old.number) != (new.table_id, new.number) {
                    return Err(Breakage::ShiftedValue { before: old.name.clone(), after: new.name.clone() });
                }
            }
        }
        for column in columns.iter().filter(|column| column.is_required) {
            let old = old_columns.iter().find(|old| old.name == column.name);
            let is_provided = match &insert.columns {
                Some(names) => names.contains(&column.name),
                None => old.is_some() || old_columns.iter().any(|old| old.number == column.number),
            };
            if !is_provided && !old.is_some_and(|old| old.is_required) {
                return Err(Breakage::MissingValue { table: insert.table.clone(), column: column.name.clone() });
            }
        }
    }
    Ok(())
}
