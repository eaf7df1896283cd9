//! Per-method delivery modes and call ID validation.
//!
//! A method's delivery mode determines whether a call is retried when its response is lost.

use std::{collections::HashMap, sync::OnceLock};

use arc_swap::ArcSwapOption;
use http::{HeaderMap, HeaderValue};
use outpost_core::debug_fields;
use outpost_proto::options::{self, MethodDelivery};

use super::{descriptors, error::CallError, headers::CALL_ID, idempotency::IDEMPOTENCY_KEY};
use crate::web::{self, WebMethod, mount::Mount};

/// Maximum length of a call ID, in bytes.
const MAX_CALL_ID_LEN: usize = 64;

/// The delivery modes of a service's methods.
///
/// An unknown method might be streaming, so it defaults to at-most-once delivery. Descriptors supplied when the module
/// is registered are loaded before the first call.
#[derive(Default)]
pub struct DeliveryModes {
    methods: ArcSwapOption<HashMap<String, MethodDelivery, foldhash::fast::FixedState>>,
    pub recorded_keys: OnceLock<RecordedKeys>,
}

/// The parts of a module that record idempotency keys, so that a call which has one can be retried.
#[derive(Debug, Clone, Default)]
pub struct RecordedKeys {
    /// The paths of methods.
    pub methods: Vec<String>,
    pub routes: Vec<Mount>,
}

impl DeliveryModes {
    /// Builds the table for a service from the descriptors compiled into the program.
    pub(crate) fn known(service: &str) -> Self {
        let deliveries = Self::default();
        if web::is_service(service) {
            let methods = WebMethod::ALL.map(|method| {
                let single_request = method == WebMethod::Request;
                (method.path(service), MethodDelivery { single_request, ..MethodDelivery::default() })
            });
            deliveries.methods.store(Some(std::sync::Arc::new(methods.into_iter().collect())));
        } else if let Some(descriptors) = descriptors::of(service) {
            deliveries.load_descriptors(service, descriptors);
        }
        deliveries
    }

    /// Returns the delivery mode of the method at `path`.
    #[inline]
    pub fn of(&self, path: &str) -> MethodDelivery {
        self.methods.load().as_ref().and_then(|methods| methods.get(path).copied()).unwrap_or_default()
    }

    /// Returns the delivery mode of one call, which can be idempotent although its method is not.
    #[inline]
    pub(crate) fn of_call(&self, path: &str, headers: &HeaderMap) -> MethodDelivery {
        let mut method = self.of(path);
        method.idempotent |= !headers.is_empty() && self.is_safe_to_retry(path, headers);
        method
    }

    fn is_safe_to_retry(&self, path: &str, headers: &HeaderMap) -> bool {
        let Some(recorded) = self.recorded_keys.get() else { return false };
        if !web::is_method(path) {
            return !recorded.methods.is_empty()
                && headers.contains_key(IDEMPOTENCY_KEY)
                && recorded.methods.iter().any(|method| method == path);
        }
        let Some((verb, target)) = web::request_line(headers) else { return false };
        let is_recorded =
            headers.contains_key(IDEMPOTENCY_KEY) && recorded.routes.iter().any(|route| route.matches("", target));
        WebMethod::of(path) == Some(WebMethod::Request) && (is_recorded || verb == "GET" || verb == "HEAD")
    }

    pub fn contains(&self, path: &str) -> bool {
        self.methods.load().as_ref().is_some_and(|methods| methods.contains_key(path))
    }

    /// Returns the paths of all known methods.
    pub fn paths(&self) -> Vec<String> {
        self.methods.load().iter().flat_map(|methods| methods.keys().cloned()).collect()
    }

    /// Replaces the table with a single method.
    #[cfg(any(test, feature = "testing"))]
    pub fn declare(&self, path: &str, method: MethodDelivery) {
        self.methods.store(Some(std::sync::Arc::new(HashMap::from_iter([(path.to_owned(), method)]))));
    }

    /// Loads the delivery modes from the service's encoded descriptors.
    pub fn load_descriptors(&self, service: &str, descriptors: &[u8]) {
        match options::deliveries(descriptors, service) {
            Ok(methods) => {
                self.methods.store((!methods.is_empty()).then(|| std::sync::Arc::new(methods.into_iter().collect())))
            }
            Err(error) => {
                tracing::warn!(service, %error, "failed to decode service descriptors; calls to this service will not be retried")
            }
        }
    }
}

debug_fields!(DeliveryModes {});

/// Validates the request's call ID, if it has one.
///
/// # Errors
/// Returns an error if the ID is invalid. Ignoring it would be unsafe, because a retry would then be treated as a new
/// call.
pub(crate) fn check_call_id(headers: &HeaderMap) -> Result<(), CallError> {
    let mut given = headers.get_all(CALL_ID).iter().map(HeaderValue::as_bytes);
    match (given.next(), given.next()) {
        (None, _) => Ok(()),
        (Some(id), None) if is_valid(id) => Ok(()),
        (Some(_), _) => Err(CallError::InvalidCallId { max: MAX_CALL_ID_LEN }),
    }
}

/// Returns the request's call ID, if it has one.
pub fn call_id(headers: &HeaderMap) -> Option<&str> {
    headers.get(CALL_ID)?.to_str().ok()
}

pub(crate) fn is_valid(id: &[u8]) -> bool {
    (1..=MAX_CALL_ID_LEN).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identified(ids: &[&str]) -> Result<Option<String>, CallError> {
        let mut headers = HeaderMap::new();
        for id in ids {
            headers.append(CALL_ID, HeaderValue::from_str(id).unwrap());
        }
        check_call_id(&headers)?;
        Ok(call_id(&headers).map(str::to_owned))
    }

    #[test]
    fn call_id_is_optional() {
        assert_eq!(identified(&[]).unwrap(), None);
        assert_eq!(identified(&["mine"]).unwrap().as_deref(), Some("mine"));
    }

    #[test]
    fn invalid_call_id_is_rejected() {
        let long = "x".repeat(MAX_CALL_ID_LEN + 1);
        for bad in [&["one", "two"][..], &[""], &["two words"], &[long.as_str()], &["tab\t"]] {
            assert!(matches!(identified(bad), Err(CallError::InvalidCallId { .. })), "{bad:?}");
        }
        assert!(identified(&[&long[1..]]).is_ok());
    }
}
