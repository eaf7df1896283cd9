//! Keeps the last answers of an entity's `DEDUPE` methods. Pure.
//!
//! An instance has answers for all of its keys, but only in memory. These here are saved in the same write as their calls'
//! changes. So an id is known exactly if its effect is there: after a crash, and after a save whose outcome nobody knows.
//!
//! A store of the module's own keeps the last few with their entity. The node's store has a table for all of them, so there an
//! entity holds an answer only until its save.

use prost::Message;

use crate::store::batch::{Answer, CallDigest};

/// The most answers of an entity. Each save of the entity writes them all.
const MAX_ANSWERS: usize = 64;
/// The largest response that is kept with its entity, in bytes. A larger one leaves only its id.
pub(super) const MAX_IN_ENTITY: usize = 256;
/// The largest response that the node's store keeps, in bytes.
pub(super) const MAX_IN_NODE_STORE: usize = 256 << 10;
/// The age at which the next answer drops an answer, in milliseconds.
const MAX_AGE_MS: u64 = 3_600_000;

pub(super) fn digest(method: &str, call_id: &[u8], client: &str) -> CallDigest {
    let mut hasher = blake3::Hasher::new();
    // Neither a method nor an id has a space.
    hasher.update(method.as_bytes()).update(b" ").update(call_id).update(b" ").update(client.as_bytes());
    let mut digest = CallDigest::default();
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// The answers of one entity, the oldest first. Snapshots and stores have this encoding, so its tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Answers {
    #[prost(message, repeated, tag = "1")]
    answers: Vec<KeptAnswer>,
}

#[derive(Clone, PartialEq, Message)]
struct KeptAnswer {
    #[prost(bytes, tag = "1")]
    call: Vec<u8>,
    /// The time of the call in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    at_ms: u64,
    /// The encoded response. Absent if it is too large, or if the method has failed after a change.
    #[prost(bytes, optional, tag = "3")]
    response: Option<Vec<u8>>,
}

impl Answers {
    pub(super) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Returns about how many bytes the answers take.
    pub(super) fn size(&self) -> usize {
        self.answers.len() * size_of::<KeptAnswer>() + self.encoded_len()
    }

    pub(super) fn find(&self, call: CallDigest) -> Option<Answer> {
        let kept = self.answers.iter().find(|answer| answer.call == call)?;
        Some(Answer { call, response: kept.response.clone() })
    }

    pub(super) fn into_last(mut self) -> Option<Answer> {
        let KeptAnswer { call, response, .. } = self.answers.pop()?;
        Some(Answer { call: call.try_into().ok()?, response })
    }

    /// Notes that a call has changed the entity.
    pub(super) fn keep(&mut self, call: CallDigest, response: Option<Vec<u8>>, now_ms: u64) {
        self.answers.retain(|answer| now_ms.saturating_sub(answer.at_ms) < MAX_AGE_MS);
        if self.answers.len() >= MAX_ANSWERS {
            self.answers.remove(0);
        }
        self.answers.push(KeptAnswer { call: call.to_vec(), at_ms: now_ms, response });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(number: usize) -> CallDigest {
        digest("Add", number.to_string().as_bytes(), "")
    }

    #[test]
    fn answers_are_bounded_in_number_and_age() {
        let mut answers = Answers::default();
        for number in 0..=MAX_ANSWERS {
            answers.keep(call(number), Some(vec![1]), 0);
        }
        assert_eq!(answers.find(call(0)), None);
        assert!(answers.find(call(1)).unwrap().response.is_some());
        assert_eq!(answers.find(digest("Add", b"1", "another client")), None);
        answers.keep(call(0), None, MAX_AGE_MS);
        assert_eq!(answers.answers.len(), 1);
    }
}
