//! Finds a few constructs in SQL that the server offers no way to ask about. This module performs no I/O.
//!
//! It only needs PostgreSQL's lexical rules, so syntax that it doesn't know cannot make it fail.

use crate::text::identifier;

#[derive(Debug, PartialEq, Eq)]
enum SqlToken {
    /// A keyword or an unquoted name, in lowercase.
    Word(String),
    Quoted(String),
    Symbol(char),
}

/// The target of an `INSERT`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Insert {
    /// The quoted name of the table, with its schema if the statement has one.
    pub(super) table: String,
    /// The columns that get values, or `None` if the statement doesn't list them.
    pub(super) columns: Option<Vec<String>>,
}

/// The index of a `CREATE INDEX CONCURRENTLY`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConcurrentIndex {
    pub(super) name: String,
    pub(super) table: String,
}

/// Splits SQL into tokens, without its comments and string constants.
fn tokenize(mut sql: &str) -> Vec<SqlToken> {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let mut tokens = Vec::new();
    while let Some(first) = sql.chars().next() {
        let rest = &sql[first.len_utf8()..];
        sql = match first {
            '-' if rest.starts_with('-') => skip_past(rest, "\n"),
            '/' if rest.starts_with('*') => skip_past(&rest[1..], "*/"),
            'e' | 'E' if rest.starts_with('\'') => read_quoted(&rest[1..], '\'', true).1,
            '\'' => read_quoted(rest, '\'', false).1,
            '"' => {
                let (name, rest) = read_quoted(rest, '"', false);
                tokens.push(SqlToken::Quoted(name));
                rest
            }
            '$' if let Some(body) = rest.trim_start_matches(is_word).strip_prefix('$') => {
                skip_past(body, &sql[..sql.len() - body.len()])
            }
            _ if is_word(first) => {
                let rest = rest.trim_start_matches(|character| is_word(character) || character == '$');
                tokens.push(SqlToken::Word(sql[..sql.len() - rest.len()].to_ascii_lowercase()));
                rest
            }
            _ if first.is_whitespace() => rest,
            _ => {
                tokens.push(SqlToken::Symbol(first));
                rest
            }
        };
    }
    tokens
}

fn skip_past<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, rest)| rest)
}

/// Reads up to the closing quote, and returns the contents and the text after it.
fn read_quoted(text: &str, quote: char, has_escapes: bool) -> (String, &str) {
    let mut contents = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let is_doubled = character == quote && characters.as_str().starts_with(quote);
        if is_doubled || (has_escapes && character == '\\') {
            contents.extend(characters.next());
        } else if character == quote {
            break;
        } else {
            contents.push(character);
        }
    }
    (contents, characters.as_str())
}

struct TokenCursor<'a>(&'a [SqlToken]);

impl TokenCursor<'_> {
    /// Consumes the given keywords if they come next.
    fn words(&mut self, words: &[&str]) -> bool {
        let Some((next, rest)) = self.0.split_at_checked(words.len()) else { return false };
        let matches = next.iter().zip(words).all(|(token, word)| matches!(token, SqlToken::Word(it) if it == word));
        if matches {
            self.0 = rest;
        }
        matches
    }

    fn symbol(&mut self, symbol: char) -> bool {
        let matches = self.0.first() == Some(&SqlToken::Symbol(symbol));
        if matches {
            self.0 = &self.0[1..];
        }
        matches
    }

    fn name(&mut self) -> Option<String> {
        let (SqlToken::Word(name) | SqlToken::Quoted(name), rest) = self.0.split_first()? else { return None };
        self.0 = rest;
        Some(name.clone())
    }

    fn table(&mut self) -> Option<String> {
        let mut table = identifier(&self.name()?);
        while self.symbol('.') {
            table = format!("{table}.{}", identifier(&self.name()?));
        }
        Some(table)
    }

    /// Reads `(a, b)`. Returns `None` for anything else, such as a subquery.
    fn names(&mut self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        while self.symbol(if names.is_empty() { '(' } else { ',' }) {
            names.push(self.name()?);
        }
        self.symbol(')').then_some(names)
    }
}

/// Returns the targets of all `INSERT` statements in a query, including those in a `WITH` clause.
pub(super) fn inserts(sql: &str) -> Vec<Insert> {
    let tokens = tokenize(sql);
    let mut inserts = Vec::new();
    for start in 0..tokens.len() {
        let mut cursor = TokenCursor(&tokens[start..]);
        if cursor.words(&["insert", "into"])
            && let Some(table) = cursor.table()
        {
            if cursor.words(&["as"]) {
                cursor.name();
            }
            let columns = if cursor.words(&["default", "values"]) { Some(Vec::new()) } else { cursor.names() };
            inserts.push(Insert { table, columns });
        }
    }
    inserts
}

/// Returns the index that a script builds concurrently, if it gives that a name.
pub(super) fn concurrent_index(sql: &str) -> Option<ConcurrentIndex> {
    let tokens = tokenize(sql);
    let mut cursor = TokenCursor(&tokens);
    if !cursor.words(&["create", "index", "concurrently"])
        && !cursor.words(&["create", "unique", "index", "concurrently"])
    {
        return None;
    }
    cursor.words(&["if", "not", "exists"]);
    let name = cursor.name()?;
    if !cursor.words(&["on", "only"]) && !cursor.words(&["on"]) {
        return None;
    }
    Some(ConcurrentIndex { name, table: cursor.table()? })
}

/// Returns `true` if a script commits by itself, so that a transaction around it would not cover all of it.
pub(super) fn has_commit(sql: &str) -> bool {
    let tokens = tokenize(sql);
    // `END` is a synonym, except in a function body that isn't quoted.
    let has_atomic_body = tokens.contains(&SqlToken::Word("atomic".to_owned()));
    for statement in tokens.split(|token| *token == SqlToken::Symbol(';')) {
        let mut cursor = TokenCursor(statement);
        if cursor.words(&["commit"]) || (!has_atomic_body && cursor.words(&["end"])) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(table: &str, columns: Option<&[&str]>) -> Insert {
        Insert {
            table: table.to_owned(),
            columns: columns.map(|names| names.iter().map(|it| it.to_string()).collect()),
        }
    }

    #[test]
    fn inserts_are_found_outside_of_comments_and_strings() {
        let sql = r#"-- INSERT INTO a (x)
            WITH new AS (Insert Into Shop."Us""er" AS u (Name, "Mail") VALUES ($1, 'insert into b (it''s)') RETURNING *)
            /* insert into c */ INSERT INTO log (SELECT E'\' insert into d', $x$ insert into e $x$, $2 FROM new)"#;
        assert_eq!(inserts(sql), [insert(r#""shop"."Us""er""#, Some(&["name", "Mail"])), insert(r#""log""#, None)]);
        assert_eq!(inserts("INSERT INTO t DEFAULT VALUES"), [insert(r#""t""#, Some(&[]))]);
        assert_eq!(inserts("INSERT INTO t VALUES (1)"), [insert(r#""t""#, None)]);
    }

    #[test]
    fn only_a_named_concurrent_build_has_an_index() {
        let index = ConcurrentIndex { name: "by_mail".to_owned(), table: r#""shop"."users""#.to_owned() };
        let sql = "-- no-transaction\nCREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS by_mail ON shop.users (mail)";
        assert_eq!(concurrent_index(sql), Some(index));
        assert_eq!(concurrent_index("CREATE INDEX CONCURRENTLY ON users (mail)"), None);
        assert_eq!(concurrent_index("DROP INDEX CONCURRENTLY by_mail"), None);
    }

    #[test]
    fn commit_counts_only_as_a_statement_of_its_own() {
        assert!(has_commit("BEGIN; CREATE TABLE t (); COMMIT;") && has_commit("begin; select 1; end"));
        assert!(!has_commit("CREATE TEMP TABLE t () ON COMMIT DROP; DO $$ BEGIN NULL; END $$; SELECT '; commit'"));
        assert!(!has_commit("CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END"));
    }
}
