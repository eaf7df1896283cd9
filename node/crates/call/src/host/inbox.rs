//! Forwards operator commands from the admin API to one of the module's tasks, because the admin API must never run
//! module code.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// The result of an operator command. On success, contains the number of affected items.
pub type CommandResult = Result<u64, CommandError>;

/// Error returned when an operator command fails. The message is shown to the operator.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The module rejected one of the entities in the command, so a retry would fail again.
    #[error("{0}")]
    Unreadable(String),
    /// The shard was temporarily unable to execute the command. The command can be retried.
    #[error("{0}")]
    Failed(String),
}

impl CommandError {
    /// Creates the error for a command that was interrupted.
    pub fn interrupted() -> Self {
        Self::Failed(
            "the command was interrupted because the shard is moving or restarting, or the module panicked".to_owned(),
        )
    }
}

/// A queue of pending operator commands.
#[derive(Debug)]
pub struct CommandQueue<A> {
    waiting: Mutex<VecDeque<(A, oneshot::Sender<CommandResult>)>>,
    added: Notify,
}

impl<A> Default for CommandQueue<A> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), added: Notify::new() }
    }
}

impl<A> CommandQueue<A> {
    /// Enqueues a command. Dropping the returned receiver cancels the command if it has not started yet.
    pub fn add(&self, command: A) -> oneshot::Receiver<CommandResult> {
        let (done, result) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        // Prune cancelled commands, so that the queue does not grow while no task is serving it.
        waiting.retain(|(_, done)| !done.is_closed());
        waiting.push_back((command, done));
        self.added.notify_one();
        result
    }

    /// Executes commands sequentially as they arrive. This method never returns.
    pub async fn serve<F: Future<Output = CommandResult>>(&self, execute: impl Fn(A) -> F) {
        loop {
            let next = self.waiting.lock().pop_front();
            match next {
                // Ignore send errors, since the operator may disconnect while the command is running.
                Some((command, done)) if !done.is_closed() => drop(done.send(execute(command).await)),
                Some(_) => {}
                None => self.added.notified().await,
            }
        }
    }
}
