//! Finds the comments of `.proto` files in their descriptors.

use std::collections::HashMap;

use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// The comments of services, methods, messages, fields, enums and their values, each by its full name.
#[derive(Debug, Default)]
pub struct Comments(HashMap<String, String>);

impl Comments {
    /// Adds the comments of an encoded `FileDescriptorSet`. A set that was compiled without source information has none.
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

/// Returns the name of the item at a path. A path has pairs of a field's number in `descriptor.proto` and an index.
fn in_file(file: &FileDescriptorProto, path: &[i32]) -> Option<String> {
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
