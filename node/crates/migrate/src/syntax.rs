//! Finds a few constructs in SQL that the server offers no way to ask about. This module performs no I/O.
//!
//! It only needs PostgreSQL's lexical rules, so syntax that it doesn't know cannot make it fail.

use std::{mem, ops::Range};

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

/// The statements of a script that belong to one transaction, without the statement that ends it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScriptPart<'a> {
    pub(super) sql: &'a str,
    /// The position of `sql` in the script, in bytes.
    pub(super) offset: usize,
    pub(super) is_rolled_back: bool,
    pub(super) is_last: bool,
}

/// Splits SQL into tokens, without its comments and string constants.
fn tokenize(mut sql: &str) -> Vec<SqlToken> {
    let mut tokens = Vec::new();
    while let Some((token, rest)) = split_token(sql) {
        tokens.extend(token);
        sql = rest;
    }
    tokens
}

/// Splits off a token, or else a space, a comment or a string constant. Returns `None` if `sql` is empty.
fn split_token(sql: &str) -> Option<(Option<SqlToken>, &str)> {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii();
    let first = sql.chars().next()?;
    let rest = &sql[first.len_utf8()..];
    Some(match first {
        '-' if rest.starts_with('-') => (None, rest.trim_start_matches(|character| !matches!(character, '\n' | '\r'))),
        '/' if rest.starts_with('*') => (None, skip_block_comment(&rest[1..])),
        'e' | 'E' if rest.starts_with('\'') => (None, read_quoted(&rest[1..], '\'', true).1),
        '\'' => (None, read_quoted(rest, '\'', false).1),
        '"' => {
            let (name, rest) = read_quoted(rest, '"', false);
            (Some(SqlToken::Quoted(name)), rest)
        }
        '$' if let Some(body) = rest.trim_start_matches(is_word).strip_prefix('$') => {
            (None, skip_past(body, &sql[..sql.len() - body.len()]))
        }
        _ if is_word(first) => {
            let rest = rest.trim_start_matches(|character| is_word(character) || character == '$');
            (Some(SqlToken::Word(sql[..sql.len() - rest.len()].to_ascii_lowercase())), rest)
        }
        _ if first.is_whitespace() => (None, rest),
        _ => (Some(SqlToken::Symbol(first)), rest),
    })
}

/// Skips the rest of a block comment, which can contain others.
fn skip_block_comment(mut text: &str) -> &str {
    let mut depth = 1;
    while depth > 0 && !text.is_empty() {
        if let Some(rest) = text.strip_prefix("/*") {
            depth += 1;
            text = rest;
        } else if let Some(rest) = text.strip_prefix("*/") {
            depth -= 1;
            text = rest;
        } else {
            text = &text[text.ceil_char_boundary(1)..];
        }
    }
    text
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

/// Returns the quoted form of a table's name, with its schema if it has one.
pub(super) fn table_name(name: &str) -> Option<String> {
    TokenCursor(&tokenize(name)).table()
}

/// Returns the quoted names of the tables that a script creates unconditionally.
pub(super) fn created_tables(sql: &str) -> Vec<String> {
    let mut tables = Vec::new();
    for statement in statements(sql) {
        let mut cursor = TokenCursor(&statement.tokens);
        if cursor.words(&["create", "table"]) && !cursor.words(&["if", "not", "exists"]) {
            tables.extend(cursor.table());
        }
    }
    tables
}

/// Returns the columns of `NEW` that the body of a trigger function assigns to.
pub(super) fn assigned_columns(body: &str) -> Vec<String> {
    let tokens = tokenize(body);
    let mut columns = Vec::new();
    for start in 0..tokens.len() {
        let mut cursor = TokenCursor(&tokens[start..]);
        if cursor.words(&["into", "strict"]) || cursor.words(&["into"]) {
            while let Some(target) = cursor.name() {
                if cursor.symbol('.')
                    && let Some(field) = cursor.name()
                    && target == "new"
                {
                    columns.push(field);
                }
                if !cursor.symbol(',') {
                    break;
                }
            }
        }
        // Anywhere but at the start of a statement, `=` is a comparison.
        let is_start = cursor.symbol(';') || ["begin", "then", "else", "loop"].iter().any(|word| cursor.words(&[word]));
        if is_start
            && cursor.words(&["new"])
            && cursor.symbol('.')
            && let Some(column) = cursor.name()
            && (cursor.symbol(':') || cursor.symbol('='))
            && !only_transforms(cursor.0, &column)
        {
            columns.push(column);
        }
    }
    columns
}

/// Returns `true` if the expression that `tokens` start with is one like `lower(NEW.column)`, which stays NULL.
fn only_transforms(tokens: &[SqlToken], column: &str) -> bool {
    let mut reads_column = false;
    for start in 0..tokens.len() {
        let mut cursor = TokenCursor(&tokens[start..]);
        if cursor.symbol(';') {
            break;
        }
        if cursor.words(&["coalesce"]) || cursor.words(&["case"]) {
            return false;
        }
        reads_column |= cursor.words(&["new"]) && cursor.symbol('.') && cursor.name().is_some_and(|it| it == column);
    }
    reads_column
}

/// The text up to and including a semicolon, or up to the end of the script.
struct Statement {
    tokens: Vec<SqlToken>,
    range: Range<usize>,
}

/// Splits a script at its semicolons, and leaves out empty statements.
fn statements(script: &str) -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut tokens = Vec::new();
    let mut start = 0;
    let mut sql = script;
    while let Some((token, rest)) = split_token(sql) {
        sql = rest;
        let is_semicolon = token == Some(SqlToken::Symbol(';'));
        if !is_semicolon {
            tokens.extend(token);
        }
        if (is_semicolon || rest.is_empty()) && !tokens.is_empty() {
            let end = script.len() - rest.len();
            statements.push(Statement { tokens: mem::take(&mut tokens), range: start..end });
            start = end;
        }
    }
    statements
}

/// Splits a script at the statements that end a transaction. There is always a last part, which is not rolled back.
pub(super) fn parts(script: &str) -> Vec<ScriptPart<'_>> {
    let mut parts = Vec::new();
    let mut offset = 0;
    let mut is_empty = true;
    let mut is_in_function = false;
    for Statement { tokens, range } in statements(script) {
        let starts_with = |words: &[&str]| words.iter().any(|word| TokenCursor(&tokens).words(&[word]));
        let contains = |words: &[&str]| (0..tokens.len()).any(|start| TokenCursor(&tokens[start..]).words(words));
        let ends_transaction = starts_with(&["commit", "end", "rollback", "abort"])
            && !(is_in_function || contains(&["to"]) || contains(&["prepared"]));
        if !ends_transaction {
            // A function body that isn't quoted contains semicolons, and is closed by `END`.
            let opens_function = contains(&["begin", "atomic"]) && !contains(&["begin", "atomic", "end"]);
            is_in_function = opens_function || (is_in_function && !starts_with(&["end"]));
            is_empty = false;
            continue;
        }
        if !mem::replace(&mut is_empty, true) {
            let is_rolled_back = starts_with(&["rollback", "abort"]);
            parts.push(ScriptPart { sql: &script[offset..range.start], offset, is_rolled_back, is_last: false });
        }
        offset = range.end;
    }
    match parts.last_mut() {
        Some(last) if is_empty && !last.is_rolled_back => last.is_last = true,
        _ => parts.push(ScriptPart { sql: &script[offset..], offset, is_rolled_back: false, is_last: true }),
    }
    parts
}

#[cfg(test)]
mod tests;
