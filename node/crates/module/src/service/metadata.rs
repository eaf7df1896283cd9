//! The [`CallMetadata`] parameter of a Rust method.

use http::HeaderMap;
use outpost_call::context::{headers, idempotency};
use outpost_store::delivery::DeliveryId;
use prost::Message as _;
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

    /// Returns the number of this attempt, starting at 1, or `None` if the call is not a job.
    ///
    /// This is the count that `Queue::max_attempts` limits, so it leaves out attempts that ended with `retry_after`.
    ///
    /// # Examples
    ///
    /// ```
    /// fn choose_provider(metadata: &outpost::CallMetadata) -> &'static str {
    ///     if metadata.attempt() > Some(3) { "backup" } else { "primary" }
    /// }
    /// ```
    #[must_use]
    pub fn attempt(&self) -> Option<u32> {
        let delivery = delivery_id(&self.0)?;
        (!delivery.job.is_empty()).then_some(delivery.attempt)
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

/// Returns the stored call that a request delivers, if any.
pub fn delivery_id(metadata: &MetadataMap) -> Option<DeliveryId> {
    DeliveryId::decode(metadata.get_bin(headers::DELIVERY_ID)?.to_bytes().ok()?).ok()
}
