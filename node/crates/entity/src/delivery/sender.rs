//! The [`Transaction`] that a message is committed with, which belongs to an entity or to the application's SQL.

use outpost_module::messages::{DbTransaction, Messages};
use outpost_proto::shard::Key;
use tonic::Status;

use super::call::Call;
use crate::value::{DetachedEntity, Entity};

/// Maximum total size of the requests sent by one entity transaction, in bytes.
///
/// Writes are group-committed, so one large transaction delays all other writes on the node.
const MAX_SENT_BYTES: usize = 4 << 20;
/// Per-request overhead counted toward [`MAX_SENT_BYTES`], in bytes.
const ENTRY_OVERHEAD: usize = 256;

/// A transaction that jobs, events and one-way calls can be committed with, which is a `Tx` or a durable [`Entity`].
///
/// # Examples
///
/// ```
/// use outpost::{Status, Topic, Transaction};
///
/// fn greet(greetings: &Topic<String>, transaction: &mut impl Transaction) -> Result<(), Status> {
///     greetings.publish(transaction, &"hello".to_owned())
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transaction that can send messages",
    note = "pass the method's `&mut Entity`, or the `&mut Tx` from `outpost::Db::begin`",
    note = "for a transaction of another library, use `outpost::sql::Messages`"
)]
pub trait Transaction {
    #[doc(hidden)]
    fn sender(&mut self) -> CallSender<'_>;
}

pub enum CallSender<'a> {
    Entity(&'a mut dyn EntityOutbox),
    /// The messages of a SQL transaction, and the key that orders the next ones.
    Sql(&'a mut Messages, Option<&'a Key>),
}

pub trait EntityOutbox {
    /// Adds calls to the entity's transaction, unless they would make it too large.
    fn add_calls(&mut self, calls: Vec<Call>) -> Result<(), Status>;
}

impl<T> EntityOutbox for Entity<T> {
    fn add_calls(&mut self, calls: Vec<Call>) -> Result<(), Status> {
        let requests = self.sent_bytes() + calls.iter().map(|call| call.request.len()).sum::<usize>();
        let bytes = requests + ENTRY_OVERHEAD * (self.sent().len() + calls.len());
        if bytes > MAX_SENT_BYTES {
            return Err(Status::resource_exhausted(format!(
                "events and calls in this transaction total {bytes} bytes, which exceeds the limit of {MAX_SENT_BYTES}"
            )));
        }
        self.send(calls);
        Ok(())
    }
}

impl<T> Transaction for Entity<T> {
    fn sender(&mut self) -> CallSender<'_> {
        CallSender::Entity(self)
    }
}

impl<T> Transaction for DetachedEntity<T> {
    fn sender(&mut self) -> CallSender<'_> {
        CallSender::Entity(&mut **self)
    }
}

#[diagnostic::do_not_recommend]
impl<T: DbTransaction> Transaction for T {
    fn sender(&mut self) -> CallSender<'_> {
        let (messages, key) = self.messages();
        CallSender::Sql(messages, key)
    }
}
