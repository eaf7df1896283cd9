//! Human-readable formatting of gRPC errors.

use std::{error::Error, fmt, io};

use outpost_json::{Mapping, WriteOptions};
use outpost_proto::{codes::name, v1::Refusal};
use prost::Message as _;
use prost_reflect::DescriptorPool;
use tonic::{Code, Status};

use crate::metadata::custom_entries;

/// An error status returned by a gRPC call.
///
/// It is displayed as the code and message, followed by one line for each metadata entry and error detail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerError {
    code: Code,
    message: String,
    notes: Vec<String>,
}

impl ServerError {
    /// Creates an error from a gRPC status.
    ///
    /// `types` is used to decode error details other than the standard `google.rpc` types.
    pub(crate) fn new(status: &Status, types: Option<&DescriptorPool>) -> Self {
        let mut notes: Vec<String> =
            custom_entries(status.metadata()).into_iter().map(|(key, value)| format!("{key}: {value}")).collect();
        notes.extend(details(status.details(), types));
        let mut message = status.message().to_owned();
        // Only a status created locally, such as for a transport error, has a source. One sent by the server does not.
        if let Some(cause) = status.source() {
            let cause = self::cause(cause);
            if !message.contains(&cause) {
                message = if message.is_empty() { cause } else { format!("{message}: {cause}") };
            }
            notes.push("the connection or stream was interrupted before the call completed".to_owned());
        }
        Self { code: status.code(), message, notes }
    }

    pub(crate) fn code(&self) -> Code {
        self.code
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(name(self.code))?;
        if !self.message.is_empty() {
            write!(f, ": {}", printable(&self.message))?;
        }
        self.notes.iter().try_for_each(|note| write!(f, "\n  {}", printable(note)))
    }
}

/// Escapes control characters other than newlines, so that untrusted text cannot inject terminal escape sequences.
pub(crate) fn printable(text: &str) -> String {
    text.chars().fold(String::with_capacity(text.len()), |mut rendered, character| {
        if character.is_control() && character != '\n' {
            rendered.extend(character.escape_default());
        } else {
            rendered.push(character);
        }
        rendered
    })
}

/// Returns the root cause of an error as a short message, such as "connection refused".
///
/// The search stops at the first OS error, since that is usually the most informative.
pub(crate) fn cause(error: &(dyn Error + 'static)) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        if deepest.downcast_ref::<io::Error>().is_some_and(|error| error.raw_os_error().is_some()) {
            break;
        }
        deepest = source;
    }
    let deepest = deepest.to_string();
    let text = match deepest.rsplit_once(" (os error ") {
        Some((text, _)) => text,
        None => &deepest,
    };
    // Lowercase the first letter so that the text can be embedded in a message, unless it starts an acronym.
    let mut characters = text.chars();
    match characters.next() {
        Some(first) if characters.clone().next().is_some_and(char::is_lowercase) => {
            first.to_lowercase().chain(characters).collect()
        }
        _ => text.to_owned(),
    }
}

fn details(bytes: &[u8], types: Option<&DescriptorPool>) -> Vec<String> {
    if bytes.is_empty() {
        return Vec::new();
    }
    let Ok(status) = tonic_types::Status::decode(bytes) else {
        return vec![format!("details: {} bytes (not a valid google.rpc.Status)", bytes.len())];
    };
    let mut pool = types.cloned().unwrap_or_else(DescriptorPool::global);
    // This fails if the pool already contains the server's own copy of these files, which works just as well.
    let _ = pool.decode_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET);
    let rendered = status.details.into_iter().map(|detail| {
        let name = detail.type_url.rsplit('/').next().unwrap_or_default();
        if name == "outpost.v1.Refusal"
            && let Ok(refusal) = Refusal::decode(&*detail.value)
        {
            let value = if refusal.json.is_empty() { "(too large to be sent)" } else { &refusal.json };
            return format!("refusal: {value}");
        }
        let json = pool
            .get_message_by_name(name)
            .and_then(|descriptor| Mapping::new(&descriptor).write(&detail.value, WriteOptions::default()).ok());
        match json {
            Some(text) => format!("{name}: {}", text.json),
            None => format!("{name}: {} bytes", detail.value.len()),
        }
    });
    rendered.collect()
}

#[cfg(test)]
mod tests {
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;

    #[test]
    fn error_shows_code_message_metadata_and_details() {
        let details = ErrorDetails::with_bad_request_violation("review.rating", "must be 1 to 5");
        let mut status = Status::with_error_details(Code::InvalidArgument, "bad review", details);
        status.metadata_mut().insert("x-request-id", "42".parse().unwrap());
        status.metadata_mut().insert("content-type", "application/grpc".parse().unwrap());
        assert_eq!(
            ServerError::new(&status, None).to_string(),
            "INVALID_ARGUMENT: bad review\n  x-request-id: 42\n  google.rpc.BadRequest: \
             {\"fieldViolations\":[{\"field\":\"review.rating\",\"description\":\"must be 1 to 5\"}]}"
        );
    }

    #[test]
    fn control_characters_in_a_message_are_escaped() {
        let response = ServerError::new(&Status::not_found("no \u{1b}[31mred\u{7} thing"), None);
        assert_eq!(response.to_string(), "NOT_FOUND: no \\u{1b}[31mred\\u{7} thing");
    }
}
