//! Finds the delivery of a method, which says what happens to a call whose answer was lost. Checks the ids of calls.

use std::collections::HashMap;

use arc_swap::ArcSwapOption;
use http::{HeaderMap, HeaderValue};
use outpost_proto::{
    options::{self, MethodDelivery},
    v1::Delivery,
};

use super::{
    descriptors,
    error::CallError,
    headers::CALL_ID,
    web::{self, Exchange},
};

/// The most bytes of an id.
const MAX_ID: usize = 64;

/// The delivery of the methods of one service. A method that is not known here may be a stream, and is delivered once.
///
/// If a module's registration gives descriptors, they are read before the first call.
#[derive(Default)]
pub(crate) struct Deliveries(ArcSwapOption<HashMap<String, MethodDelivery, foldhash::fast::FixedState>>);

impl Deliveries {
    /// Returns the deliveries of a service, as far as the program itself knows them.
    pub(crate) fn known(service: &str) -> Self {
        let deliveries = Self::default();
        if web::is_service(service) {
            let methods = Exchange::ALL.map(|exchange| {
                let single_request = exchange == Exchange::Request;
                (exchange.path(service), MethodDelivery { single_request, ..MethodDelivery::default() })
            });
            deliveries.0.store(Some(std::sync::Arc::new(methods.into_iter().collect())));
        } else if let Some(descriptors) = descriptors::of(service) {
            deliveries.learn(service, descriptors);
        }
        deliveries
    }

    /// Returns the delivery of a method, by its path.
    #[inline]
    pub(crate) fn of(&self, path: &str) -> MethodDelivery {
        self.0.load().as_ref().and_then(|methods| methods.get(path).copied()).unwrap_or_default()
    }

    pub(crate) fn knows(&self, path: &str) -> bool {
        self.0.load().as_ref().is_some_and(|methods| methods.contains_key(path))
    }

    /// Returns the paths of the known methods.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.0.load().iter().flat_map(|methods| methods.keys().cloned()).collect()
    }

    /// Returns whether instances keep the answers of some method.
    pub(crate) fn needs_dedupe_cache(&self) -> bool {
        self.0.load().iter().flat_map(|methods| methods.values()).any(|method| method.delivery == Delivery::Dedupe)
    }

    /// Makes one method the only one that is known.
    #[cfg(test)]
    pub(crate) fn declare(&self, path: &str, method: MethodDelivery) {
        self.0.store(Some(std::sync::Arc::new(HashMap::from_iter([(path.to_owned(), method)]))));
    }

    /// Reads the deliveries from the encoded descriptors of the service.
    pub(crate) fn learn(&self, service: &str, descriptors: &[u8]) {
        match options::deliveries(descriptors, service) {
            Ok(methods) => {
                self.0.store((!methods.is_empty()).then(|| std::sync::Arc::new(methods.into_iter().collect())))
            }
            Err(error) => {
                tracing::warn!(service, %error, "the service's descriptors can't be read: no call is retried")
            }
        }
    }
}

debug_fields!(Deliveries {});

/// Checks the id of a request. Adds an id if the request has none and one is `needed`.
///
/// # Errors
/// The id is not valid. It is not replaced, since the caller's own retry would then be another call.
pub(crate) fn identify(headers: &mut HeaderMap, needed: bool) -> Result<(), CallError> {
    let mut given = headers.get_all(CALL_ID).iter().map(HeaderValue::as_bytes);
    match (given.next(), given.next()) {
        (None, _) if needed => {
            let id = format!("{:032x}", rand::random::<u128>());
            headers.insert(CALL_ID, HeaderValue::try_from(id).expect("hexadecimal digits are a header's value"));
            Ok(())
        }
        (None, _) => Ok(()),
        (Some(id), None) if is_valid(id) => Ok(()),
        (Some(_), _) => Err(CallError::InvalidCallId { max: MAX_ID }),
    }
}

/// Returns the id of a request.
pub(crate) fn call_id(headers: &HeaderMap) -> Option<&str> {
    headers.get(CALL_ID)?.to_str().ok()
}

pub(crate) fn is_valid(id: &[u8]) -> bool {
    (1..=MAX_ID).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identified(ids: &[&str], needed: bool) -> Result<Option<String>, CallError> {
        let mut headers = HeaderMap::new();
        for id in ids {
            headers.append(CALL_ID, HeaderValue::from_str(id).unwrap());
        }
        identify(&mut headers, needed)?;
        Ok(call_id(&headers).map(str::to_owned))
    }

    #[test]
    fn call_id_is_generated_only_if_needed_and_missing() {
        assert_eq!(identified(&[], false).unwrap(), None);
        let one = identified(&[], true).unwrap().unwrap();
        let two = identified(&[], true).unwrap().unwrap();
        assert!(one != two && one.len() == 32, "{one} {two}");
        assert_eq!(identified(&["mine"], true).unwrap().as_deref(), Some("mine"));
        assert_eq!(identified(&["mine"], false).unwrap().as_deref(), Some("mine"));
    }

    #[test]
    fn invalid_call_id_is_refused_and_not_replaced() {
        let long = "x".repeat(MAX_ID + 1);
        for bad in [&["one", "two"][..], &[""], &["two words"], &[long.as_str()], &["tab\t"]] {
            for needed in [true, false] {
                assert!(matches!(identified(bad, needed), Err(CallError::InvalidCallId { .. })), "{bad:?}");
            }
        }
        assert!(identified(&[&long[1..]], true).is_ok());
    }
}
