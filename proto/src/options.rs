//! Reads the options of `outpost/v1/options.proto` from descriptors.
//!
//! prost drops options that it does not know. So this file declares the few messages of `google/protobuf/descriptor.proto`
//! that lead to Outpost's options, and those options in them.

use std::collections::HashMap;

use prost::{DecodeError, Message};
use prost_types::method_options::IdempotencyLevel;

use crate::v1::Delivery;

#[derive(Message)]
struct FileSet {
    #[prost(message, repeated, tag = "1")]
    file: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "6")]
    service: Vec<Service>,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    method: Vec<Method>,
}

#[derive(Message)]
struct Method {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "4")]
    options: Option<MethodOptions>,
    #[prost(bool, tag = "5")]
    client_streaming: bool,
    #[prost(bool, tag = "6")]
    server_streaming: bool,
}

#[derive(Message)]
struct MethodOptions {
    #[prost(enumeration = "IdempotencyLevel", tag = "34")]
    idempotency_level: i32,
    #[prost(enumeration = "Delivery", optional, tag = "52117")]
    delivery: Option<i32>,
    #[prost(bool, tag = "52123")]
    internal: bool,
}

impl MethodOptions {
    /// Returns the delivery that Outpost's option names, or else the one that protobuf's own option implies.
    fn declared_delivery(&self) -> Delivery {
        let is_idempotent = self.idempotency_level() != IdempotencyLevel::IdempotencyUnknown;
        if self.delivery.is_none() && is_idempotent { Delivery::Idempotent } else { self.delivery() }
    }
}

/// The delivery of a method's calls: what happens to a call whose answer was lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MethodDelivery {
    /// The option's value. A stream that asks for `DEDUPE` has `ONCE`.
    pub delivery: Delivery,
    /// Whether the method takes one request and gives one response.
    pub unary: bool,
    /// Whether the method takes one request, whatever it gives.
    pub single_request: bool,
    /// Whether the calls of clients are refused.
    pub internal: bool,
}

/// Returns the delivery of each method of a service, by path: `/shop.v1.Cart/Add`. `descriptors` is an encoded
/// `FileDescriptorSet`, which may hold other services too.
///
/// # Errors
/// Bytes that are no such set.
pub fn deliveries(descriptors: &[u8], service: &str) -> Result<HashMap<String, MethodDelivery>, DecodeError> {
    let mut found = HashMap::new();
    for file in FileSet::decode(descriptors)?.file {
        for declared in &file.service {
            let full_name = match file.package.as_str() {
                "" => declared.name.clone(),
                package => format!("{package}.{}", declared.name),
            };
            if full_name != service {
                continue;
            }
            for method in &declared.method {
                let unary = !method.client_streaming && !method.server_streaming;
                let delivery = method.options.as_ref().map(MethodOptions::declared_delivery).unwrap_or_default();
                // The answers of streams can't be kept. `outpost-build` refuses this option for them, but other compilers
                // do not.
                let delivery = if delivery == Delivery::Dedupe && !unary { Delivery::Once } else { delivery };
                let internal = method.options.as_ref().is_some_and(|options| options.internal);
                found.insert(
                    format!("/{full_name}/{}", method.name),
                    MethodDelivery { delivery, unary, single_request: !method.client_streaming, internal },
                );
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn method(name: &str, delivery: Delivery, server_streaming: bool) -> Method {
        let options = Some(MethodOptions { delivery: Some(delivery.into()), ..MethodOptions::default() });
        Method { name: name.to_owned(), options, client_streaming: false, server_streaming }
    }

    #[test]
    fn delivery_is_once_without_option_or_for_dedupe_streams() {
        let methods = vec![
            Method { name: "Plain".to_owned(), ..Method::default() },
            method("Once", Delivery::Once, false),
            method("Idempotent", Delivery::Idempotent, true),
            method("Dedupe", Delivery::Dedupe, false),
            method("Impossible", Delivery::Dedupe, true),
        ];
        let service = |name: &str, method| Service { name: name.to_owned(), method };
        let services =
            vec![service("Cart", methods), service("Other", vec![method("Dedupe", Delivery::Dedupe, false)])];
        let set = FileSet { file: vec![File { package: "shop".to_owned(), service: services }] };
        let found = deliveries(&set.encode_to_vec(), "shop.Cart").unwrap();
        let once = |unary| MethodDelivery { delivery: Delivery::Once, unary, single_request: true, internal: false };
        let expected = [
            ("/shop.Cart/Plain".to_owned(), once(true)),
            ("/shop.Cart/Once".to_owned(), once(true)),
            ("/shop.Cart/Impossible".to_owned(), once(false)),
            ("/shop.Cart/Idempotent".to_owned(), MethodDelivery { delivery: Delivery::Idempotent, ..once(false) }),
            ("/shop.Cart/Dedupe".to_owned(), MethodDelivery { delivery: Delivery::Dedupe, ..once(true) }),
        ];
        assert_eq!(found, HashMap::from(expected));
        assert!(deliveries(b"\xff\xff", "shop.Cart").is_err());
    }

    #[test]
    fn standard_option_counts_unless_ours_says_otherwise() {
        let of = |level: IdempotencyLevel, delivery: Option<Delivery>| {
            MethodOptions { idempotency_level: level.into(), delivery: delivery.map(i32::from), internal: false }
                .declared_delivery()
        };
        assert_eq!(of(IdempotencyLevel::IdempotencyUnknown, None), Delivery::Once);
        assert_eq!(of(IdempotencyLevel::Idempotent, None), Delivery::Idempotent);
        assert_eq!(of(IdempotencyLevel::NoSideEffects, None), Delivery::Idempotent);
        assert_eq!(of(IdempotencyLevel::Idempotent, Some(Delivery::Once)), Delivery::Once);
        assert_eq!(of(IdempotencyLevel::Idempotent, Some(Delivery::Dedupe)), Delivery::Dedupe);
    }

    /// The option's number is written twice: in this file, and in the file that applications import.
    #[test]
    fn option_number_matches_the_published_file() {
        let file = include_str!("../proto/outpost/v1/options.proto");
        assert!(file.contains("Delivery delivery = 52117;"));
    }
}
