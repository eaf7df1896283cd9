//! Style checks for dense statements, long functions and duplicate type names.

use std::collections::{BTreeMap, BTreeSet};

use syn::{
    Expr, Pat, Type,
    visit::{self, Visit},
};

use super::{files, read};

/// Maximum number of lines in a function.
const MAX_LINES: usize = 100;

/// A visitor that finds statements which do several things at once.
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
                self.report("takes a tuple; use separate parameters or a struct");
            }
        }
    }

    fn visit_local(&mut self, local: &'a syn::Local) {
        // With `let ... else`, a tuple is a legitimate way to match several values at once.
        let value = local.init.as_ref().filter(|init| init.diverge.is_none());
        if is_tuple(&local.pat) && value.is_some_and(|init| matches!(*init.expr, Expr::Tuple(_))) {
            self.report("uses `let (a, b) = (x, y);`; write a separate `let` for each value");
        }
        visit::visit_local(self, local);
    }

    fn visit_expr_assign(&mut self, assignment: &'a syn::ExprAssign) {
        if matches!(*assignment.left, Expr::Tuple(_)) && matches!(*assignment.right, Expr::Tuple(_)) {
            self.report("uses `(a, b) = (x, y);`; assign each value separately");
        }
        visit::visit_expr_assign(self, assignment);
    }

    fn visit_expr_await(&mut self, awaited: &'a syn::ExprAwait) {
        match &*awaited.base {
            // Allow an awaited `for_each`, because streams cannot be used in a `for` loop.
            Expr::MethodCall(call) => visit::visit_expr_method_call(self, call),
            other => self.visit_expr(other),
        }
    }

    // We have no type information, so the message covers both `Option` and collections.
    fn visit_expr_method_call(&mut self, call: &'a syn::ExprMethodCall) {
        if call.method == "for_each" {
            self.report("calls `for_each`; use a `for` loop, or `if let` for an `Option`");
        }
        visit::visit_expr_method_call(self, call);
    }
}

fn dense_lines(code: &str) -> Vec<String> {
    let mut lines = DenseLines::default();
    lines.visit_file(&syn::parse_file(code).unwrap());
    lines.found
}

/// Returns the name and line count of each function. The code must be formatted with rustfmt.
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
            outer.is_some_and(|rest| rest.starts_with('}') || rest.ends_with(['}', ';']))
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
fn no_dense_lines() {
    let mut wrong = Vec::new();
    for file in files(&[".rs"]) {
        wrong.extend(dense_lines(&read(&file)).into_iter().map(|problem| format!("{file}: {problem}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn only_transition_tables_are_long_functions() {
    const TABLES: [(&str, &str); 2] =
        [("node/crates/placement/src/moves.rs", "on_event"), ("node/crates/placement/src/moves.rs", "reconcile")];
    let mut wrong = Vec::new();
    let mut long_tables = 0;
    for file in files(&[".rs"]) {
        let code = read(&file);
        for (name, lines) in function_lengths(&code).into_iter().filter(|(_, lines)| *lines > MAX_LINES) {
            match TABLES.contains(&(file.as_str(), name)) {
                true => long_tables += 1,
                false => wrong.push(format!("{file}: `{name}` is {lines} lines long; the limit is {MAX_LINES}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(long_tables, TABLES.len(), "TABLES lists a function that was moved or is no longer too long");
}

#[test]
fn type_names_are_unique_within_a_layer() {
    /// Crates in which each top-level module is a layer. Any other crate is a single layer.
    const LAYERED_CRATES: [&str; 3] = ["core", "call", "server"];
    let mut places: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    // `disabled.rs` files contain stubs that mirror the types of a disabled feature.
    for file in files(&[".rs"]).into_iter().filter(|file| !file.contains("/tests") && !file.ends_with("/disabled.rs")) {
        let layer = match file.split(['/', '.']).collect::<Vec<_>>()[..] {
            ["node", "src", layer, ..] => layer.to_owned(),
            ["node", "crates", name, "src", layer, ..] if LAYERED_CRATES.contains(&name) => format!("{name}/{layer}"),
            ["node", "crates", name, "src", ..] => format!("crates/{name}"),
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
            // A type can have `cfg`-specific definitions for the simulation or for other platforms.
            if !attributes.iter().any(|attribute| attribute.path().is_ident("cfg")) {
                places.entry((layer.clone(), name.to_string())).or_default().push(file.clone());
            }
        }
    }
    let twice = places.iter().filter(|(_, files)| files.len() > 1);
    let wrong: Vec<String> = twice.map(|((_, name), files)| format!("`{name}`: {}", files.join(", "))).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Collects the crate and the name of everything that a `use` tree imports from the crates behind the facade.
fn collect_exports(tree: &syn::UseTree, source: Option<&str>, exports: &mut BTreeSet<(String, String)>) {
    match tree {
        syn::UseTree::Path(path) => {
            let first = path.ident.to_string();
            collect_exports(&path.tree, source.or(Some(&first)), exports);
        }
        syn::UseTree::Group(group) => {
            for tree in &group.items {
                collect_exports(tree, source, exports);
            }
        }
        syn::UseTree::Name(name) => {
            if let Some(source) = source.and_then(|source| source.strip_prefix("outpost_")) {
                exports.insert((source.to_owned(), name.ident.to_string()));
            }
        }
        syn::UseTree::Rename(_) | syn::UseTree::Glob(_) => {}
    }
}

/// The crates behind the facade turn `missing_docs` off, because most of their `pub` items are not exported.
#[test]
fn members_of_exported_types_are_documented_or_hidden() {
    let mut exports = BTreeSet::new();
    for item in syn::parse_file(&read("node/src/lib.rs")).unwrap().items {
        if let syn::Item::Use(item) = item {
            collect_exports(&item.tree, None, &mut exports);
        }
    }
    assert!(exports.contains(&("entity".to_owned(), "Entity".to_owned())), "{exports:?}");

    let mut wrong = Vec::new();
    for file in files(&[".rs"]) {
        let ["node", "crates", source, ..] = file.split('/').collect::<Vec<_>>()[..] else { continue };
        let mut check = |owner: &syn::Ident, member: &syn::Ident, vis: &syn::Visibility, attrs: &[syn::Attribute]| {
            let is_exported = exports.contains(&(source.to_owned(), owner.to_string()));
            let has_doc = attrs.iter().any(|attribute| attribute.path().is_ident("doc"));
            if is_exported && matches!(vis, syn::Visibility::Public(_)) && !has_doc {
                wrong.push(format!("{file}: document `{owner}::{member}`, or mark it `#[doc(hidden)]`"));
            }
        };
        for item in syn::parse_file(&read(&file)).unwrap().items {
            match item {
                syn::Item::Struct(item) => {
                    for field in &item.fields {
                        check(&item.ident, field.ident.as_ref().unwrap_or(&item.ident), &field.vis, &field.attrs);
                    }
                }
                syn::Item::Impl(item) => {
                    let syn::Type::Path(owner) = &*item.self_ty else { continue };
                    let owner = &owner.path.segments.last().unwrap().ident;
                    for member in &item.items {
                        if let syn::ImplItem::Fn(method) = member {
                            check(owner, &method.sig.ident, &method.vis, &method.attrs);
                        }
                    }
                }
                _ => {}
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
