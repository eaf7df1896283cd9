//! The [`CallMetadata`] parameter of a Rust method.

use http::HeaderMap;
use outpost_call::context::idempotency;
use tonic::metadata::MetadataMap;

/// The headers of the call that a method is serving.
///
/// To receive them, add a `&CallMetadata` parameter to a method of a Rust service. It is not one of the method's
/// arguments, so callers don't pass it.
///
/// # Examples
///
/// ```
/// use outpost::CallMetadata;
///
/// struct Payments;
///
/// #[outpost::service]
/// impl Payments {
///     pub async fn charge(&self, metadata: &CallMetadata, cents: u64) {
///         println!("charging {cents} cents with the key {:?}", metadata.idempotency_key());
///     }
/// }
/// ```
#[derive(Debug, Clone, Default)]
pub struct CallMetadata(MetadataMap);

impl CallMetadata {
    /// Returns the call's `Idempotency-Key`, if it has a valid one.
    ///
    /// Every job, event and one-way call has a key that stays the same across its attempts. Pass it to external systems
    /// so that they can deduplicate side effects.
    #[must_use]
    pub fn idempotency_key(&self) -> Option<String> {
        idempotency::key(self.0.as_ref()).ok()?
    }

    /// Returns the first value of a header, or `None` if it is missing or not visible ASCII.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.as_ref().get(name)?.to_str().ok()
    }
}

impl From<MetadataMap> for CallMetadata {
    fn from(metadata: MetadataMap) -> Self {
        Self(metadata)
    }
}

impl AsRef<HeaderMap> for CallMetadata {
    fn as_ref(&self) -> &HeaderMap {
        self.0.as_ref()
    }
}
