//! The [`Transaction`] that a message is committed with, which belongs to an entity or to the application's SQL.

use outpost_proto::shard::Key;
use tonic::Status;

use crate::{
    call::Call,
    messages::{DbTransaction, Messages},
};

/// A transaction that jobs, events and one-way calls can be committed with, which is a `Tx` or a durable `Entity`.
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

#[diagnostic::do_not_recommend]
impl<T: DbTransaction> Transaction for T {
    fn sender(&mut self) -> CallSender<'_> {
        let (messages, key) = self.messages();
        CallSender::Sql(messages, key)
    }
}
