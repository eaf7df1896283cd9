//! Adds serde's traits to the messages that prost has generated.
//!
//! A message can only derive the traits if all of its fields implement them, which is not the case for types from other
//! crates. Only prost knows which types those are, so this module edits its output instead of setting attributes.
//!
//! We don't store messages with the protobuf JSON mapping, because it would need reflection on every save, and the
//! state's schema could not be compared between versions.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use prost_build::Module;
use prost_types::FileDescriptorSet;
use quote::ToTokens as _;
use syn::{Attribute, Field, Item, parse_quote, visit::Visit};

use crate::Error;

const PRIMITIVES: [&str; 8] = ["bool", "f32", "f64", "i32", "i64", "u8", "u32", "u64"];

/// The modules that lead to a generated type, followed by its name.
type TypeName = Vec<String>;

/// The code for one protobuf package.
struct GeneratedFile {
    path: PathBuf,
    module: TypeName,
    code: syn::File,
}

/// Derives `Serialize` and `Deserialize` for every type in the generated files that can implement them.
pub(crate) fn add(out_dir: &Path, modules: BTreeSet<Module>) -> Result<(), Error> {
    let mut files = Vec::new();
    for module in modules {
        let path = out_dir.join(module.to_file_name_or("_"));
        // Packages with an extern path, such as `google.protobuf`, have no file.
        let Ok(text) = fs::read_to_string(&path) else { continue };
        // A syntax error must come from a custom attribute, and the compiler reports it better than we could.
        let Ok(code) = syn::parse_file(&text) else { continue };
        files.push(GeneratedFile { path, module: module.parts().map(str::to_owned).collect(), code });
    }

    let mut needs = BTreeMap::new();
    for file in &mut files {
        visit_types(&mut file.code.items, &file.module, &mut |name, item| {
            if let Some(needed) = item.needs(&name) {
                needs.insert(name, needed);
            }
        });
    }
    let supported = without_unmet_needs(needs);
    for GeneratedFile { path, module, mut code } in files {
        visit_types(&mut code.items, &module, &mut |name, mut item| {
            if supported.contains_key(&name) {
                item.derive();
            }
        });
        fs::write(&path, prettyplease::unparse(&code)).map_err(|error| Error::Output { path, error })?;
    }
    Ok(())
}

/// Returns the Rust module of each package.
pub(crate) fn modules(descriptors: &FileDescriptorSet) -> BTreeSet<Module> {
    descriptors.file.iter().map(|file| Module::from_protobuf_package_name(file.package())).collect()
}

/// Removes the types that contain, directly or indirectly, a type that is not in the map.
fn without_unmet_needs(mut needs: BTreeMap<TypeName, Vec<TypeName>>) -> BTreeMap<TypeName, Vec<TypeName>> {
    loop {
        let known: BTreeSet<TypeName> = needs.keys().cloned().collect();
        needs.retain(|_, needed| needed.iter().all(|name| known.contains(name)));
        if needs.len() == known.len() {
            return needs;
        }
    }
}

/// A message, a oneof or an enumeration.
struct ProstType<'a> {
    is_message: bool,
    attributes: &'a mut Vec<Attribute>,
    fields: Vec<&'a mut Field>,
}

fn visit_types(items: &mut [Item], module: &[String], visit: &mut impl FnMut(TypeName, ProstType<'_>)) {
    for item in items {
        let (ident, found) = match item {
            Item::Mod(inner) => {
                if let Some((_, items)) = &mut inner.content {
                    visit_types(items, &[module, &[inner.ident.to_string()]].concat(), visit);
                }
                continue;
            }
            Item::Struct(item) => {
                let fields = item.fields.iter_mut().collect();
                (&item.ident, ProstType { is_message: true, attributes: &mut item.attrs, fields })
            }
            Item::Enum(item) => {
                let fields = item.variants.iter_mut().flat_map(|variant| &mut variant.fields).collect();
                (&item.ident, ProstType { is_message: false, attributes: &mut item.attrs, fields })
            }
            _ => continue,
        };
        if found.derives("prost") {
            visit([module, &[ident.to_string()]].concat(), found);
        }
    }
}

impl ProstType<'_> {
    fn derives(&self, word: &str) -> bool {
        mentions(self.attributes, "derive", word)
    }

    /// Returns the generated types that must implement the traits for this one to do so, or `None` if it never can.
    fn needs(&self, name: &[String]) -> Option<Vec<TypeName>> {
        // Whether a conditional derive applies is only known to the compiler.
        if ["Serialize", "Deserialize"].iter().any(|name| mentions(self.attributes, "cfg_attr", name)) {
            return None;
        }
        match (self.derives("Serialize"), self.derives("Deserialize")) {
            (false, false) => {}
            // The build script has added its own derives.
            (true, true) => return Some(Vec::new()),
            (true, false) | (false, true) => return None,
        }
        let mut needed = Vec::new();
        for field in &self.fields {
            let types = FieldTypes::of(field);
            // JSON writes both `None` and `Some(())` as `null`, so the presence of an `Empty` field would be lost.
            if types.has_foreign || (types.has_unit && self.is_message) {
                return None;
            }
            needed.extend(types.generated.iter().map(|path| resolve(&name[..name.len() - 1], path)));
        }
        Some(needed)
    }

    fn derive(&mut self) {
        if self.derives("Serialize") {
            return;
        }
        let derive =
            parse_quote!(#[derive(::outpost::codegen::serde::Serialize, ::outpost::codegen::serde::Deserialize)]);
        self.attributes.insert(0, derive);
        self.attributes.push(parse_quote!(#[serde(crate = "::outpost::codegen::serde")]));
        // Attributes from the build script take precedence over the following ones.
        if self.is_message && !mentions(self.attributes, "serde", "default") {
            // Give missing fields their default value, as protobuf does, so that stored messages can gain fields.
            self.attributes.push(parse_quote!(#[serde(default)]));
        }
        if !self.is_message && !mentions(self.attributes, "serde", "rename_all") {
            self.attributes.push(parse_quote!(#[serde(rename_all = "snake_case")]));
        }
        for field in &mut self.fields {
            if FieldTypes::of(field).has_time && !mentions(&field.attrs, "serde", "with") {
                field.attrs.push(parse_quote!(#[serde(with = "::outpost::codegen::time_text")]));
            }
        }
    }
}

/// Returns `true` if `word` appears in one of the attributes that have the given name.
fn mentions(attributes: &[Attribute], name: &str, word: &str) -> bool {
    attributes.iter().filter(|attribute| attribute.path().is_ident(name)).any(|attribute| {
        let text = attribute.to_token_stream().to_string();
        text.split(|character: char| !character.is_alphanumeric() && character != '_').any(|part| part == word)
    })
}

/// Resolves a path, such as `super::v1::Money`, that is relative to `module`.
fn resolve(module: &[String], path: &[String]) -> TypeName {
    let mut name = module.to_vec();
    for segment in path {
        if segment == "super" {
            name.pop();
        } else {
            name.push(segment.clone());
        }
    }
    name
}

/// The kinds of types that appear in a field, apart from primitives and containers.
#[derive(Default)]
struct FieldTypes {
    /// Relative paths, which normally refer to other generated types.
    generated: Vec<Vec<String>>,
    has_time: bool,
    has_unit: bool,
    has_foreign: bool,
}

impl FieldTypes {
    fn of(field: &Field) -> Self {
        let mut types = Self::default();
        types.visit_type(&field.ty);
        types
    }
}

impl Visit<'_> for FieldTypes {
    fn visit_path(&mut self, path: &syn::Path) {
        let segments: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        let names: Vec<&str> = segments.iter().map(String::as_str).collect();
        match (path.leading_colon.is_some(), &names[..]) {
            (true, ["core" | "std" | "prost", ..]) => {}
            (true, ["prost_types", "Timestamp" | "Duration"]) => self.has_time = true,
            (true, _) => self.has_foreign = true,
            (false, [name]) if PRIMITIVES.contains(name) => {}
            (false, _) => self.generated.push(segments),
        }
        syn::visit::visit_path(self, path);
    }

    fn visit_type_tuple(&mut self, _: &syn::TypeTuple) {
        self.has_unit = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Builder, configure};

    const MONEY: &str = "syntax = 'proto3'; package money.v1; message Money { int64 cents = 1; }";
    const SHOP: &str = "syntax = 'proto3'; package shop.v1; import 'money.proto';
        import 'google/protobuf/any.proto'; import 'google/protobuf/empty.proto';
        message Tree { repeated Tree children = 1; map<string, bytes> tags = 2; message Leaf { Tree parent = 1; } }
        message Price { oneof amount { money.v1.Money fixed = 1; google.protobuf.Empty free = 2; } }
        message Flag { google.protobuf.Empty set = 1; }
        message Parcel { google.protobuf.Any content = 1; }
        message Truck { repeated Parcel parcels = 1; }";

    /// Compiles the files, and returns the names of the types in `shop.v1` that derive `Serialize`, once per derive.
    fn serializable(builder: Builder) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("money.proto"), MONEY).unwrap();
        fs::write(dir.path().join("shop.proto"), SHOP).unwrap();
        builder.out_dir(dir.path()).compile(&[dir.path().join("shop.proto")]).unwrap();
        let mut code = syn::parse_file(&fs::read_to_string(dir.path().join("shop.v1.rs")).unwrap()).unwrap();
        let mut names = Vec::new();
        visit_types(&mut code.items, &[], &mut |name, item| {
            for attribute in item.attributes.iter() {
                if attribute.to_token_stream().to_string().contains("Serialize") {
                    names.push(name.join("::"));
                }
            }
        });
        names
    }

    #[test]
    fn messages_derive_serde_unless_a_field_cannot() {
        assert_eq!(serializable(configure()), ["Tree", "tree::Leaf", "Price", "price::Amount"]);
    }

    #[test]
    fn extern_types_are_not_assumed_to_implement_serde() {
        for path in ["::money", "crate::money"] {
            let builder = configure().tonic(|tonic| tonic.extern_path(".money.v1", path));
            assert_eq!(serializable(builder), ["Tree", "tree::Leaf"]);
        }
    }

    #[test]
    fn existing_derives_are_not_duplicated() {
        for derive in ["#[derive(Serialize, Deserialize)]", "#[cfg_attr(test, derive(Serialize, Deserialize))]"] {
            let builder = configure().tonic(|tonic| tonic.message_attribute(".shop.v1.Tree", derive));
            assert_eq!(serializable(builder), ["Tree", "tree::Leaf", "Price", "price::Amount"]);
        }
    }

    #[test]
    fn serde_can_be_disabled() {
        assert_eq!(serializable(configure().without_serde()), [""; 0]);
        assert_eq!(serializable(configure().without_handles()), [""; 0]);
    }
}
