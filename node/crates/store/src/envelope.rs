//! The encoding of an outbox entry's `request` column.
//!
//! Most entries store only their request. An entry with more to store wraps the request in an [`Envelope`], which
//! starts with a field number that protobuf reserves, so that the first bytes of the column tell the two apart.

use bytes::Bytes;
use outpost_proto::v1::Reply;
use prost::Message;

/// The encoded key of [`Envelope::reply_to`]. Fields are written in order, so a call with a reply starts with this.
pub(crate) const REPLY_TO_KEY: [u8; 3] = [0xd2, 0xe1, 0x09];
/// The encoded key of [`Envelope::request`], which every other envelope starts with.
const REQUEST_KEY: [u8; 3] = [0xe2, 0xe1, 0x09];

/// The tags must never change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Envelope {
    #[prost(string, tag = "19994")]
    pub(crate) reply_to: String,
    /// Only set for calls that have a reply method.
    #[prost(uint64, optional, tag = "19995")]
    pub(crate) transactional_since: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "19996")]
    pub(crate) request: Option<Bytes>,
    #[prost(uint64, optional, tag = "19997")]
    pub(crate) not_before_ms: Option<u64>,
    /// The outcome of the call. The store appends this field when it turns the call into its reply.
    #[prost(message, optional, tag = "19999")]
    pub(crate) reply: Option<Reply>,
    /// Only set for calls that have a reply method.
    #[prost(fixed64, optional, tag = "20000")]
    pub(crate) sender_identity: Option<u64>,
}

impl Envelope {
    pub(crate) fn read(column: Bytes) -> Self {
        if (column.starts_with(&REPLY_TO_KEY) || column.starts_with(&REQUEST_KEY))
            && let Ok(envelope) = Self::decode(column.clone())
        {
            return envelope;
        }
        Self { request: Some(column), ..Self::default() }
    }

    pub(crate) fn into_column(self) -> Bytes {
        if self.reply_to.is_empty() && self.not_before_ms.is_none() {
            return self.request.unwrap_or_default();
        }
        self.encode_to_vec().into()
    }

    /// Returns the bytes that add `reply` to an encoded envelope.
    pub(crate) fn reply_suffix(reply: &Reply) -> Vec<u8> {
        Self { reply: Some(reply.clone()), ..Self::default() }.encode_to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_is_told_apart_from_a_plain_request() {
        for request in ["", "\x08\x01"] {
            let plain = Envelope { request: Some(request.into()), ..Envelope::default() };
            assert_eq!(plain.clone().into_column(), request);
            let delayed = Envelope { not_before_ms: Some(0), ..plain.clone() };
            let with_reply = Envelope { reply_to: "/a.B/C".to_owned(), ..plain.clone() };
            assert!(with_reply.clone().into_column().starts_with(&REPLY_TO_KEY));
            for envelope in [plain, delayed, with_reply] {
                assert_eq!(Envelope::read(envelope.clone().into_column()), envelope);
            }
        }
    }

    #[test]
    fn reply_can_be_appended() {
        let call = Envelope { reply_to: "/a.B/C".to_owned(), request: Some("x".into()), ..Envelope::default() };
        let reply = Reply { method: "/a.D/E".to_owned(), ..Reply::default() };
        let column = [&call.clone().into_column()[..], &Envelope::reply_suffix(&reply)].concat();
        assert_eq!(Envelope::read(column.into()), Envelope { reply: Some(reply), ..call });
    }
}
