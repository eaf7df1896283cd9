//! Extracts `.proto` source comments from descriptors.

use std::collections::HashMap;

use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// Source comments for services, methods, messages, fields, enums and enum values, keyed by fully qualified name.
#[derive(Debug, Default)]
pub struct Comments(HashMap<String, String>);

impl Comments {
    /// Adds the comments from an encoded `FileDescriptorSet`.
    ///
    /// Does nothing if the set was compiled without source info.
    pub fn add(&mut self, descriptors: &[u8]) {
        for file in FileDescriptorSet::decode(descriptors).unwrap_or_default().file {
            for location in file.source_code_info.iter().flat_map(|info| &info.location) {
                let lines = location.leading_comments().lines().chain(location.trailing_comments().lines());
                let lines: Vec<&str> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
                if let Some(name) = in_file(&file, &location.path).filter(|_| !lines.is_empty()) {
                    let name = format!("{}.{name}", file.package());
                    self.0.insert(name.trim_start_matches('.').to_owned(), lines.join("\n").trim().to_owned());
                }
            }
        }
    }

    pub(crate) fn of(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

fn nth<T>(list: &[T], index: i32) -> Option<&T> {
    list.get(usize::try_from(index).ok()?)
}

/// Resolves a `SourceCodeInfo` path to the name of the item, relative to the package.
///
/// The path alternates between `descriptor.proto` field numbers and indices into those repeated fields.
fn in_file(file: &FileDescriptorProto, path: &[i32]) -> Option<String> {
    // In `FileDescriptorProto`, 4 is `message_type`, 5 is `enum_type` and 6 is `service`. Field 2 of a service is
    // `method`.
    match *path {
        [4, index, ref rest @ ..] => in_message(nth(&file.message_type, index)?, rest),
        [5, index, ref rest @ ..] => in_enum(nth(&file.enum_type, index)?, rest),
        [6, index] => Some(nth(&file.service, index)?.name().to_owned()),
        [6, index, 2, method] => {
            let service = nth(&file.service, index)?;
            Some(format!("{}.{}", service.name(), nth(&service.method, method)?.name()))
        }
        _ => None,
    }
}

fn in_message(message: &DescriptorProto, path: &[i32]) -> Option<String> {
    // In `DescriptorProto`, 2 is `field`, 3 is `nested_type` and 4 is `enum_type`.
    let inner = match *path {
        [] => return Some(message.name().to_owned()),
        [2, index] => nth(&message.field, index)?.name().to_owned(),
        [3, index, ref rest @ ..] => in_message(nth(&message.nested_type, index)?, rest)?,
        [4, index, ref rest @ ..] => in_enum(nth(&message.enum_type, index)?, rest)?,
        _ => return None,
    };
    Some(format!("{}.{inner}", message.name()))
}

fn in_enum(values: &EnumDescriptorProto, path: &[i32]) -> Option<String> {
    match *path {
        [] => Some(values.name().to_owned()),
        [2, index] => Some(format!("{}.{}", values.name(), nth(&values.value, index)?.name())),
        _ => None,
    }
}
