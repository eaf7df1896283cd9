//! Rules for lines, functions and names: one fact on a line, short functions, one meaning for a name.

use std::collections::BTreeMap;

use syn::{
    Expr, Pat, Type,
    visit::{self, Visit},
};

use super::{files, read};

/// The most lines of a function.
const MAX_LINES: usize = 100;

/// Finds lines that have several facts.
#[derive(Default)]
struct DenseLines {
    function: String,
    found: Vec<String>,
}

impl DenseLines {
    fn report(&mut self, problem: &str) {
        self.found.push(format!("`{}` {problem}", self.function));
    }
}

fn is_tuple(pattern: &Pat) -> bool {
    match pattern {
        Pat::Type(typed) => is_tuple(&typed.pat),
        Pat::Tuple(tuple) => tuple.elems.len() > 1,
        _ => false,
    }
}

impl<'a> Visit<'a> for DenseLines {
    fn visit_signature(&mut self, signature: &'a syn::Signature) {
        self.function = signature.ident.to_string();
        for input in &signature.inputs {
            let syn::FnArg::Typed(parameter) = input else { continue };
            if is_tuple(&parameter.pat) || matches!(&*parameter.ty, Type::Tuple(tuple) if tuple.elems.len() > 1) {
                self.report("takes a tuple: give each part a parameter, or the whole a struct");
            }
        }
    }

    fn visit_local(&mut self, local: &'a syn::Local) {
        // With `else`, the tuple is one test of several values.
        let value = local.init.as_ref().filter(|init| init.diverge.is_none());
        if is_tuple(&local.pat) && value.is_some_and(|init| matches!(*init.expr, Expr::Tuple(_))) {
            self.report("has `let (a, b) = (x, y);`: write one `let` for each value");
        }
        visit::visit_local(self, local);
    }

    fn visit_expr_assign(&mut self, assignment: &'a syn::ExprAssign) {
        if matches!(*assignment.left, Expr::Tuple(_)) && matches!(*assignment.right, Expr::Tuple(_)) {
            self.report("has `(a, b) = (x, y);`: write one assignment for each value");
        }
        visit::visit_expr_assign(self, assignment);
    }

    fn visit_expr_await(&mut self, awaited: &'a syn::ExprAwait) {
        match &*awaited.base {
            // A stream has no `for`.
            Expr::MethodCall(call) => visit::visit_expr_method_call(self, call),
            other => self.visit_expr(other),
        }
    }

    // The types are not known here, so this can't tell an `Option` from a collection.
    fn visit_expr_method_call(&mut self, call: &'a syn::ExprMethodCall) {
        if call.method == "for_each" {
            self.report("calls `for_each`: write `if let` for an `Option`, and `for` for the rest");
        }
        visit::visit_expr_method_call(self, call);
    }
}

fn dense_lines(code: &str) -> Vec<String> {
    let mut lines = DenseLines::default();
    lines.visit_file(&syn::parse_file(code).unwrap());
    lines.found
}

/// Returns the name and the number of lines of each function. It relies on the layout of rustfmt.
fn function_lengths(code: &str) -> Vec<(&str, usize)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut lengths = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let Some((before, after)) = line.split_once("fn ") else { continue };
        let is_modifier = |word: &str| word.starts_with("pub") || ["async", "const", "unsafe"].contains(&word);
        if !before.split_whitespace().all(is_modifier) {
            continue;
        }
        let indent = &line[..line.len() - line.trim_start().len()];
        let is_end = |line: &&str| {
            let outer = line.strip_prefix(indent).filter(|rest| !rest.starts_with(' '));
            outer.is_some_and(|rest| rest.ends_with(['}', ';']))
        };
        let name = after.split(['(', '<']).next().unwrap_or_default();
        lengths.extend(lines[start..].iter().position(is_end).map(|end| (name, end + 1)));
    }
    lengths
}

#[test]
fn dense_lines_are_found() {
    for body in ["let (a, b) = (1, 2);", "let (a, b): (u8, u8) = (1, 2);", "(a, b) = (1, 2);", "a.iter().for_each(f);"]
    {
        assert_eq!(dense_lines(&format!("fn f() {{ {body} }}")).len(), 1, "{body}");
    }
    assert_eq!(dense_lines("fn f(pair: (u8, u8)) {}").len(), 1);
    for body in ["let (a, b) = pair();", "let (Some(a), Some(b)) = (x, y) else { return };", "s.for_each(f).await;"] {
        assert_eq!(dense_lines(&format!("fn f() {{ {body} }}")), [""; 0], "{body}");
    }
}

#[test]
fn each_line_has_one_fact() {
    let mut wrong = Vec::new();
    for file in files(&[".rs"]) {
        wrong.extend(dense_lines(&read(&file)).into_iter().map(|problem| format!("{file}: {problem}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn only_transition_tables_are_long_functions() {
    const TABLES: [(&str, &str); 2] =
        [("placement/src/migration.rs", "on_event"), ("placement/src/migration.rs", "look_at")];
    let mut wrong = Vec::new();
    let mut long_tables = 0;
    for file in files(&[".rs"]) {
        let code = read(&file);
        for (name, lines) in function_lengths(&code).into_iter().filter(|(_, lines)| *lines > MAX_LINES) {
            match TABLES.contains(&(file.as_str(), name)) {
                true => long_tables += 1,
                false => wrong.push(format!("{file}: `{name}` has {lines} lines, more than {MAX_LINES}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(long_tables, TABLES.len(), "a transition table has moved, or is short now");
}

#[test]
fn no_type_name_has_two_meanings_in_one_room() {
    let mut places: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    // A file `absent.rs` repeats the names of a feature that is turned off.
    for file in files(&[".rs"]).into_iter().filter(|file| !file.contains("/tests") && !file.ends_with("/absent.rs")) {
        let room = match file.split(['/', '.']).collect::<Vec<_>>()[..] {
            ["node", "src", room, ..] | [room @ ("placement" | "json"), "src", ..] => room,
            _ => continue,
        };
        for item in syn::parse_file(&read(&file)).unwrap().items {
            let (name, attributes) = match item {
                syn::Item::Struct(item) => (item.ident, item.attrs),
                syn::Item::Enum(item) => (item.ident, item.attrs),
                syn::Item::Trait(item) => (item.ident, item.attrs),
                syn::Item::Type(item) => (item.ident, item.attrs),
                _ => continue,
            };
            // One type may have a form for the simulation, or for another system.
            if !attributes.iter().any(|attribute| attribute.path().is_ident("cfg")) {
                places.entry((room.to_owned(), name.to_string())).or_default().push(file.clone());
            }
        }
    }
    let twice = places.iter().filter(|(_, files)| files.len() > 1);
    let wrong: Vec<String> = twice.map(|((_, name), files)| format!("`{name}`: {}", files.join(", "))).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
