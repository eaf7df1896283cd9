//! Checks the messages that modules receive.

use tonic::Status;

/// The longest id, in bytes. It bounds what a caller can make a module remember.
const MAX_ID_BYTES: usize = 128;

/// Checks an id: 1 to 128 characters, of `A-Z a-z 0-9 . _ @ -`.
pub(crate) fn id(field: &str, value: &str) -> Result<(), Status> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    if value.is_empty() || value.len() > MAX_ID_BYTES || !value.bytes().all(allowed) {
        return Err(Status::invalid_argument(format!(
            "{field} must be 1 to {MAX_ID_BYTES} characters of A-Z a-z 0-9 . _ @ -"
        )));
    }
    Ok(())
}

/// Returns a field that protobuf treats as optional, and the shop as required.
pub(crate) fn present<T>(field: &str, value: Option<T>) -> Result<T, Status> {
    value.ok_or_else(|| Status::invalid_argument(format!("{field} is missing")))
}

/// Returns a field of another module's answer. A missing field is the fault of that module, not of the caller.
pub(crate) fn required<T>(field: &str, value: Option<T>) -> Result<T, Status> {
    value.ok_or_else(|| Status::internal(format!("{field} is missing in another module's answer")))
}

/// Returns the length of a list in an answer: 20 unless the caller sets one, and at most 100.
pub(crate) fn limit(wanted: Option<u32>) -> usize {
    wanted.map_or(20, |wanted| wanted.min(100) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_short_and_plain() {
        assert!(id("user_id", "ada@example.org").is_ok());
        for bad in ["", "a b", "a/b", "zoë", &"x".repeat(129)] {
            assert!(id("user_id", bad).is_err(), "{bad}");
        }
    }
}
