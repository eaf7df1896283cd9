//! Qualifies the names of the store's tables and functions with their PostgreSQL schema.
//!
//! Most statements are shared with SQLite, which has no schemas, so they are written with bare names. Relying on
//! `search_path` is not an option: a pooler ignores or leaks it, and some statements run on the application's own
//! connections. The names keep their prefix, so the store can also live in a schema that has other tables.

use std::fmt::Write as _;

use outpost_core::config::SchemaName;

/// The prefix of every table, sequence, index and function of the store.
const PREFIX: &str = "outpost_";

/// Adds `schema` to every name in `sql` that starts with `outpost_`.
///
/// Comments and string literals are left unchanged, except for a literal that is cast with `::regclass`. Dollar-quoted
/// text is treated as SQL, because it contains the bodies of functions.
#[must_use]
pub fn qualify(sql: &str, schema: &SchemaName) -> String {
    let mut qualified = String::with_capacity(sql.len() * 2);
    let mut rest = sql;
    while let Some((token, after)) = split_token(rest) {
        let mut name = token;
        if let Some(text) = token.strip_prefix('\'')
            && after.starts_with("::regclass")
        {
            qualified.push('\'');
            name = text;
        }
        // An index is always created in the schema of its table.
        if name.starts_with(PREFIX) && !qualified.ends_with("INDEX ") {
            let _ = write!(qualified, "\"{schema}\".");
        }
        qualified.push_str(name);
        rest = after;
    }
    qualified
}

/// Splits off a string literal, a comment, a word, or else a single character. Returns `None` if `sql` is empty.
fn split_token(sql: &str) -> Option<(&str, &str)> {
    let first = sql.chars().next()?;
    let length = if first == '\'' {
        sql[1..].find('\'').map(|end| end + 2)
    } else if sql.starts_with("--") {
        sql.find('\n')
    } else if is_word(first) {
        sql.find(|character| !is_word(character))
    } else {
        Some(first.len_utf8())
    };
    Some(sql.split_at(length.unwrap_or(sql.len())))
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_qualified_but_values_and_comments_are_not() {
        let schema = "outpost_a".parse().unwrap();
        // `@` marks the places where the schema belongs.
        for marked in [
            "SELECT @outpost_fence.xmax, @outpost_instance() FROM @outpost_fence",
            "DELETE FROM @outpost_indexes WHERE name IN ('outpost_a', 'é outpost_b', 'it''s outpost_c', '--') OR @outpost_f()",
            "-- The node's outpost_a\nTABLE @outpost_store -- outpost_b",
            "CREATE UNIQUE INDEX outpost_owner ON @outpost_collections (not_outpost_a)",
            "DO $$ BEGIN PERFORM nextval('@outpost_numbers'::regclass), 'other'::regclass; END $$",
        ] {
            assert_eq!(qualify(&marked.replace('@', ""), &schema), marked.replace('@', "\"outpost_a\"."));
        }
    }
}
