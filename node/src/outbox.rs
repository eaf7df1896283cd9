//! Holds the parts of a call that is saved now and made later: a reminder, a one-way call, or an event.
//!
//! ```text
//! method ─▶ change + entries ═ one commit ═▶ lanes ─▶ call ─┬─ a durable entity: its commit deletes the entry
//!                                              ▲            ├─ any other method: the sender deletes it
//!                                              └─ the store └─ an error: attempts, and at last parked
//! ```
//!
//! A reminder has a name, and its entity may cancel it. So it stays in the entity, and shares only the call and its attempts.
//!
//! **Invariant:** an entry exists exactly if its change does. It is delivered at least once, in order for its key, or it is
//! parked and shown (INV-13).

pub(crate) mod attempts;
pub(crate) mod call;
pub(crate) mod cron;
pub(crate) mod lanes;
