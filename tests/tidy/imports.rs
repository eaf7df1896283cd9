//! Resolves the names used in a crate to the files that define them, following imports and re-exports.
//!
//! Test modules are skipped. Names inside macro invocations are only seen if the file imports them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use syn::{Item, UseTree, Visibility, visit::Visit};

/// The segments of a path. Files are identified by their module path relative to the crate root.
pub(super) type Segments = Vec<String>;

/// Maximum number of re-exports to follow, which prevents infinite recursion when globs import each other.
const MAX_STEPS: usize = 8;

/// The files of a crate.
pub(super) struct Crate(BTreeMap<Segments, File>);

#[derive(Default)]
struct File {
    defined: BTreeSet<String>,
    imported: BTreeMap<String, Segments>,
    globs: Vec<Segments>,
    /// The paths that the file refers to, apart from those that it only re-exports.
    used: BTreeSet<Segments>,
    /// Number of inline modules enclosing the item that is being visited.
    depth: usize,
}

impl Crate {
    /// Parses a `lib.rs` or `main.rs` along with all of its modules.
    pub(super) fn read(root: &Path) -> Self {
        let mut files = Self(BTreeMap::new());
        files.add(Vec::new(), root, root.parent().unwrap());
        files
    }

    fn add(&mut self, module: Segments, path: &Path, dir: &Path) {
        let text = fs::read_to_string(path).unwrap();
        let syntax = syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut file = File::default();
        file.visit_file(&syntax);
        for item in &syntax.items {
            file.defined.extend(name_of(item));
            if let Item::Mod(child) = item
                && !is_test(child)
                && let name = child.ident.to_string()
                && let source = dir.join(path_attribute(child).unwrap_or_else(|| format!("{name}.rs")))
                && source.exists()
            {
                self.add(joined(&module, &name), &source, &dir.join(&name));
            }
        }
        self.0.insert(module, file);
    }

    /// Returns the strongly connected components of the import graph that contain more than one file.
    pub(super) fn cycles(&self) -> BTreeSet<BTreeSet<Segments>> {
        let mut uses: BTreeMap<&Segments, BTreeSet<Segments>> = BTreeMap::new();
        for (from, file) in &self.0 {
            uses.insert(from, file.used.iter().filter_map(|path| self.resolve(from, path, MAX_STEPS)).collect());
        }
        let reached_from = |first: &Segments| {
            let mut reached = BTreeSet::from([first.clone()]);
            let mut next = vec![first];
            while let Some(file) = next.pop() {
                next.extend(uses.get(file).into_iter().flatten().filter(|used| reached.insert((*used).clone())));
            }
            reached
        };
        let reached: BTreeMap<_, _> = self.0.keys().map(|file| (file, reached_from(file))).collect();
        let cycle_of = |file: &Segments| -> BTreeSet<Segments> {
            reached[file].iter().filter(|other| reached[other].contains(file)).cloned().collect()
        };
        self.0.keys().map(cycle_of).filter(|cycle| cycle.len() > 1).collect()
    }

    /// Resolves `path` in the file `from` to the file that defines it. Returns `None` for items outside the crate.
    fn resolve(&self, from: &[String], path: &[String], steps: usize) -> Option<Segments> {
        let Some((name, rest)) = path.split_first() else { return Some(from.to_vec()) };
        let file = self.0.get(from)?;
        let child = joined(from, name);
        match name.as_str() {
            "crate" => self.resolve(&[], rest, steps),
            "self" => self.resolve(from, rest, steps),
            "super" => self.resolve(from.split_last()?.1, rest, steps),
            _ if self.0.contains_key(&child) => self.resolve(&child, rest, steps),
            _ if file.defined.contains(name) => Some(from.to_vec()),
            _ => {
                let steps = steps.checked_sub(1)?;
                match file.imported.get(name) {
                    Some(import) => self.resolve(from, &[import, rest].concat(), steps),
                    None => file.globs.iter().find_map(|glob| {
                        // Limit the steps so that a glob is not used to resolve its own module path.
                        let module = self.resolve(from, glob, steps.min(1))?;
                        self.resolve(&module, path, steps)
                    }),
                }
            }
        }
    }
}

impl File {
    fn import(&mut self, before: &[String], tree: &UseTree, is_public: bool) {
        let (name, alias) = match tree {
            UseTree::Path(path) => return self.import(&joined(before, &path.ident), &path.tree, is_public),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(before, tree, is_public);
                }
                return;
            }
            UseTree::Glob(_) => return self.globs.push(self.outside_inline_modules(before)),
            UseTree::Name(name) => (&name.ident, None),
            UseTree::Rename(rename) => (&rename.ident, Some(rename.rename.to_string())),
        };
        let path = self.outside_inline_modules(&if name == "self" { before.to_vec() } else { joined(before, name) });
        if let Some(alias) = alias.or_else(|| path.last().cloned()) {
            self.imported.entry(alias).or_insert_with(|| path.clone());
        }
        if !is_public {
            self.used.insert(path);
        }
    }

    /// Rewrites a path from inside an inline module so that it is relative to the file.
    fn outside_inline_modules(&self, path: &[String]) -> Segments {
        let inner = path.iter().take(self.depth).take_while(|segment| *segment == "super").count();
        path[inner..].to_vec()
    }
}

impl<'ast> Visit<'ast> for File {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(item) {
            self.depth += 1;
            syn::visit::visit_item_mod(self, item);
            self.depth -= 1;
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.import(&[], &item.tree, !matches!(item.vis, Visibility::Inherited));
    }

    /// Skips visibility paths such as `pub(super)`, which are not uses.
    fn visit_visibility(&mut self, _: &'ast Visibility) {}

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Segments = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        // Ignore single lowercase identifiers, since a variable can have the same name as a module.
        if segments.len() > 1 || segments[0].starts_with(char::is_uppercase) {
            self.used.insert(self.outside_inline_modules(&segments));
        }
        syn::visit::visit_path(self, path);
    }
}

fn joined(path: &[String], name: &impl ToString) -> Segments {
    [path, &[name.to_string()]].concat()
}

fn is_test(module: &syn::ItemMod) -> bool {
    let is_cfg_test = |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    module.attrs.iter().any(|attribute| attribute.meta.require_list().is_ok_and(is_cfg_test))
}

fn name_of(item: &Item) -> Option<String> {
    let name = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Mod(item) => &item.ident,
        Item::Static(item) => &item.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        _ => return None,
    };
    Some(name.to_string())
}

/// Returns the value of a module's `#[path]` attribute.
fn path_attribute(module: &syn::ItemMod) -> Option<String> {
    let attribute = module.attrs.iter().find(|attribute| attribute.path().is_ident("path"))?;
    match &attribute.meta.require_name_value().ok()?.value {
        syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}
