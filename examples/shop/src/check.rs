//! Validation helpers shared by the shop's modules.

use tonic::Status;

/// Maximum length of an ID in bytes. This limits how much memory a caller can make a module use.
const MAX_ID_BYTES: usize = 128;

/// Checks that an ID is 1 to 128 characters long and only contains `A-Z a-z 0-9 . _ @ -`.
pub(crate) fn id(field: &str, value: &str) -> Result<(), Status> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte);
    if value.is_empty() || value.len() > MAX_ID_BYTES || !value.bytes().all(allowed) {
        return Err(Status::invalid_argument(format!(
            "`{field}` must be 1 to {MAX_ID_BYTES} characters long and only contain `A-Z a-z 0-9 . _ @ -`"
        )));
    }
    Ok(())
}

/// Unwraps a required request field, returning `INVALID_ARGUMENT` if it is not set.
pub(crate) fn required<T>(field: &str, value: Option<T>) -> Result<T, Status> {
    value.ok_or_else(|| Status::invalid_argument(format!("`{field}` is required")))
}

/// Unwraps a required field of another module's response.
///
/// A missing field is a bug in that module rather than the caller's fault, so the error is `INTERNAL`.
pub(crate) fn required_in_response<T>(field: &str, value: Option<T>) -> Result<T, Status> {
    value.ok_or_else(|| Status::internal(format!("upstream response is missing the `{field}` field")))
}

/// Returns the page size for a list request, which defaults to 20 and is capped at 100.
pub(crate) fn limit(requested: Option<u32>) -> usize {
    requested.map_or(20, |requested| requested.min(100) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_rejects_invalid_length_and_characters() {
        assert!(id("user_id", "ada@example.org").is_ok());
        for bad in ["", "a b", "a/b", "zoë", &"x".repeat(129)] {
            assert!(id("user_id", bad).is_err(), "{bad}");
        }
    }
}
