//! Selects the variant of the JSON mapping that Outpost stores and sends between nodes.
//!
//! It uses two options of the mapping, so any reader understands it:
//!
//! - Enums are numbers, because a version that doesn't have a value cannot preserve its name.
//! - Default values are present, so that SQL finds a 0 rather than `NULL`.
//!
//! serde cannot pass an option from a serializer to a nested value, so the choice is thread-local.

use std::cell::Cell;

thread_local! {
    static IS_STORED_FORM: Cell<bool> = const { Cell::new(false) };
}

struct Restore(bool);

impl Drop for Restore {
    #[inline]
    fn drop(&mut self) {
        IS_STORED_FORM.set(self.0);
    }
}

/// Runs a function that serializes or deserializes a stored value.
#[inline]
pub fn in_stored_form<R>(function: impl FnOnce() -> R) -> R {
    let _restore = Restore(IS_STORED_FORM.replace(true));
    function()
}

#[inline]
pub(super) fn is_stored_form() -> bool {
    IS_STORED_FORM.get()
}
