//! Utilities for decoding and manipulating protobuf descriptors, which may come from untrusted sources.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet, hash_map::Entry},
    panic::{AssertUnwindSafe, catch_unwind},
};

use prost::{DecodeError, Message as _};
use prost_reflect::{DescriptorError, DescriptorPool, DynamicMessage, ReflectMessage as _, Value};
use prost_types::{FileDescriptorProto, FileDescriptorSet, SourceCodeInfo, source_code_info::Location};

use crate::options::rust_service::{METHOD_FIELD, SERVICE_FIELD};

thread_local! {
    static BUILDING: Cell<bool> = const { Cell::new(false) };
}

/// Returns `true` if the current thread is building a descriptor pool.
///
/// Panics that occur while a pool is being built are caused by malformed descriptors. They are converted into errors,
/// so panic hooks should not report them.
#[must_use]
pub fn is_building() -> bool {
    BUILDING.get()
}

/// Decodes an encoded `FileDescriptorSet` into a descriptor pool.
///
/// # Errors
/// Returns an error message if the bytes cannot be decoded or the descriptors are invalid.
pub fn decode(set: &[u8]) -> Result<DescriptorPool, String> {
    build(|| DescriptorPool::decode(set))
}

/// Adds `files` to `pool` and returns the updated pool.
///
/// # Errors
/// Returns an error message if the descriptors are invalid.
pub fn add(pool: DescriptorPool, files: Vec<FileDescriptorProto>) -> Result<DescriptorPool, String> {
    build(|| {
        let mut pool = pool;
        pool.add_file_descriptor_protos(files).map(|()| pool)
    })
}

/// Merges the encoded `FileDescriptorSet`s of several crates into a single set.
///
/// Different crates may use the same file name, such as `proto/service.proto`. If two different files have the same
/// name, the later file is renamed and its importers are updated. For files under `google/protobuf/`, only the first
/// copy is retained.
///
/// # Errors
/// Returns an error if any input is not a valid `FileDescriptorSet`.
pub fn merge<'a>(sets: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<u8>, DecodeError> {
    let mut merged = FileDescriptorSet::default().transcode_to_dynamic();
    let mut files: Vec<Value> = Vec::new();
    // Maps each file's original name and contents to its name in the merged set.
    let mut names: HashMap<(String, Vec<u8>), String> = HashMap::new();
    let mut taken: HashSet<String> = HashSet::new();
    let mut seen = HashSet::new();
    for set in sets.into_iter().filter(|set| seen.insert(*set)) {
        // Decode as a `DynamicMessage`, because prost's generated type would drop custom options.
        let mut set = DynamicMessage::decode(merged.descriptor(), set)?;
        let mut renamed: HashMap<String, String> = HashMap::new();
        for file in set.get_field_by_name_mut("file").and_then(Value::as_list_mut).into_iter().flatten() {
            let Value::Message(file) = file else { continue };
            for import in file.get_field_by_name_mut("dependency").and_then(Value::as_list_mut).into_iter().flatten() {
                if let Some(name) = import.as_str().and_then(|name| renamed.get(name)) {
                    *import = Value::String(name.clone());
                }
            }
            let name = text(file, "name");
            // The contents are compared after rewriting the imports, so otherwise identical files that depend on
            // different files are kept separate.
            let known = names.entry((name.clone(), file.encode_to_vec()));
            let is_new =
                matches!(known, Entry::Vacant(_)) && !(taken.contains(&name) && name.starts_with("google/protobuf/"));
            let unique = || {
                let stem = name.strip_suffix(".proto").unwrap_or(&name);
                let others = (2..).map(|number| format!("{stem}-{number}.proto"));
                std::iter::once(name.clone()).chain(others).find(|name| !taken.contains(name)).unwrap_or_default()
            };
            let given = known.or_insert_with(|| if is_new { unique() } else { name.clone() }).clone();
            if is_new {
                taken.insert(given.clone());
                file.set_field_by_name("name", Value::String(given.clone()));
                files.push(Value::Message(file.clone()));
            }
            renamed.insert(name, given);
        }
    }
    merged.set_field_by_name("file", Value::List(files));
    Ok(merged.encode_to_vec())
}

/// Filters an encoded `FileDescriptorSet`, retaining only the methods for which `keep` returns `true`.
///
/// `keep` is called with the method path, such as `/shop.v1.Cart/Add`. Services that are left without any methods are
/// removed, but messages are not. Only the comments of the remaining services and methods are kept.
///
/// # Errors
/// Returns an error if `set` is not a valid `FileDescriptorSet`.
pub fn retain_methods(set: &[u8], keep: impl Fn(&str) -> bool) -> Result<Vec<u8>, DecodeError> {
    let mut set = DynamicMessage::decode(FileDescriptorSet::default().descriptor(), set)?;
    for file in set.get_field_by_name_mut("file").and_then(Value::as_list_mut).into_iter().flatten() {
        let Value::Message(file) = file else { continue };
        let mut comments: HashMap<Vec<i32>, Location> = HashMap::new();
        if let Some(Value::Message(info)) = file.take_field_by_name("source_code_info") {
            let locations = info.transcode_to::<SourceCodeInfo>()?.location;
            comments.extend(locations.into_iter().map(|location| (location.path.clone(), location)));
        }
        // Comments refer to services and methods by index, so those that are kept have to be renumbered.
        let mut kept = SourceCodeInfo::default();
        let mut keep_comment = |old: &[i32], path: Vec<i32>| {
            kept.location.extend(comments.remove(old).map(|location| Location { path, ..location }));
        };
        let package = text(file, "package");
        let Some(services) = file.get_field_by_name_mut("service").and_then(Value::as_list_mut) else { continue };
        for (old_service, mut service) in (0..).zip(std::mem::take(services)) {
            let Value::Message(message) = &mut service else { continue };
            let name = text(message, "name");
            let name = if package.is_empty() { name } else { format!("{package}.{name}") };
            let Some(methods) = message.get_field_by_name_mut("method").and_then(Value::as_list_mut) else { continue };
            let new_service = services.len() as i32;
            for (old_method, method) in (0..).zip(std::mem::take(methods)) {
                if method.as_message().is_some_and(|it| keep(&format!("/{name}/{}", text(it, "name")))) {
                    let path = vec![SERVICE_FIELD, new_service, METHOD_FIELD, methods.len() as i32];
                    keep_comment(&[SERVICE_FIELD, old_service, METHOD_FIELD, old_method], path);
                    methods.push(method);
                }
            }
            if !methods.is_empty() {
                keep_comment(&[SERVICE_FIELD, old_service], vec![SERVICE_FIELD, new_service]);
                services.push(service);
            }
        }
        if !kept.location.is_empty() {
            file.set_field_by_name("source_code_info", Value::Message(kept.transcode_to_dynamic()));
        }
    }
    Ok(set.encode_to_vec())
}

/// Returns the value of a string field, or an empty string if it is not set.
fn text(message: &DynamicMessage, field: &str) -> String {
    message.get_field_by_name(field).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// Checks whether a `.proto` source file uses protobuf editions, which protox does not support yet.
///
/// If the file uses editions, returns the line number of the `edition` declaration and an error message.
#[must_use]
pub fn edition(source: &str) -> Option<(usize, String)> {
    let number = |line: &str| {
        let rest = line.trim_start().strip_prefix("edition")?.trim_start().strip_prefix('=')?;
        Some(rest.split(['"', '\'']).nth(1)?.to_owned())
    };
    let (line, edition) = source.lines().enumerate().find_map(|(at, line)| Some((at + 1, number(line)?)))?;
    let problem = format!(
        "protobuf edition {edition} is not supported; use a copy of this file that declares `syntax = \"proto3\";` and \
         does not set `features`"
    );
    Some((line, problem))
}

/// Runs `build`, converting a panic into an error. `prost-reflect` panics on some inconsistent descriptors.
fn build(build: impl FnOnce() -> Result<DescriptorPool, DescriptorError>) -> Result<DescriptorPool, String> {
    BUILDING.set(true);
    let built = catch_unwind(AssertUnwindSafe(build));
    BUILDING.set(false);
    match built {
        Ok(built) => built.map_err(|error| error.to_string()),
        Err(_) => Err("protobuf descriptors are inconsistent".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_while_building_is_an_error() {
        let error = build(|| panic!("simulated prost-reflect panic")).unwrap_err();
        assert_eq!(error, "protobuf descriptors are inconsistent");
        assert!(!is_building());
    }

    #[test]
    fn merge_renames_conflicting_files() {
        let set = |files: &[(&str, &[&str], &str)]| {
            let file = files.iter().map(|(name, imports, package)| FileDescriptorProto {
                name: Some((*name).to_owned()),
                dependency: imports.iter().map(|import| (*import).to_owned()).collect(),
                package: Some((*package).to_owned()),
                ..FileDescriptorProto::default()
            });
            FileDescriptorSet { file: file.collect() }.encode_to_vec()
        };
        let any = ("google/protobuf/any.proto", &[][..]);
        let one = set(&[(any.0, any.1, "old"), ("common.proto", &[], "a"), ("service.proto", &["common.proto"], "a")]);
        let other =
            set(&[(any.0, any.1, "new"), ("common.proto", &[], "b"), ("service.proto", &["common.proto"], "b")]);
        let merged = merge([&*one, &other, &other]).unwrap();
        let files = FileDescriptorSet::decode(&*merged).unwrap().file;
        let shown: Vec<String> =
            files.iter().map(|file| format!("{} {} {:?}", file.name(), file.package(), file.dependency)).collect();
        assert_eq!(
            shown,
            [
                "google/protobuf/any.proto old []",
                "common.proto a []",
                "service.proto a [\"common.proto\"]",
                "common-2.proto b []",
                "service-2.proto b [\"common-2.proto\"]",
            ]
        );
    }

    #[test]
    fn edition_is_reported_with_its_line() {
        let (line, problem) = edition("// a comment\n\nedition = \"2023\";\npackage shop;").unwrap();
        assert!(line == 3 && problem.starts_with("protobuf edition 2023 "), "{problem}");
        assert_eq!(edition("syntax = \"proto3\";\nmessage A { string edition = 1; }"), None);
    }

    #[test]
    fn invalid_bytes_fail_to_decode() {
        assert!(decode(b"\xff").is_err());
        assert!(decode(&[]).is_ok_and(|pool| pool.services().next().is_none()));
    }
}
