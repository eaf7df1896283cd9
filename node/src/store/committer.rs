//! Makes one attempt to commit a group of writes, and finds out why a store refuses a batch.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::{
    batch::{Batch, Committed, FencingToken, Mark, Position, Seat, Write},
    condition::Condition,
    database::Database,
    engine::{StoreError, Value},
    queue::Results,
};
use crate::machine::ClusterClock;

/// The node as a writer of its store. Only one attempt may run at a time.
#[derive(Debug)]
pub(super) struct Committer {
    database: Arc<Database>,
    condition: watch::Sender<Condition>,
    clock: ClusterClock,
    /// The name of the node's row in the store.
    pub(super) writer: String,
    numbers: Mutex<Numbers>,
}

#[derive(Debug)]
struct Numbers {
    /// The position of the last attempt.
    sent: Position,
    /// The last batch that the store has confirmed, to this process or to an earlier one.
    confirmed: Option<Mark>,
    /// Whether the node has compared the store with `confirmed`, and no batch was out of its order since.
    is_enrolled: bool,
}

impl Committer {
    pub(super) fn new(
        database: Arc<Database>,
        condition: watch::Sender<Condition>,
        clock: ClusterClock,
        first: Mark,
        confirmed: Option<Mark>,
    ) -> Self {
        let numbers = Mutex::new(Numbers { sent: first.position, confirmed, is_enrolled: false });
        Self { database, condition, clock, writer: first.writer, numbers }
    }

    /// Returns the last batch that the store has confirmed, unless the node has yet to find out which store it has.
    pub(super) fn confirmed(&self) -> Option<Mark> {
        let numbers = self.numbers.lock();
        if numbers.is_enrolled { numbers.confirmed.clone() } else { None }
    }

    /// Checks that an instance has raised its fence in the store as it is now.
    pub(super) fn check(&self, fencing_token: &FencingToken) -> Result<(), StoreError> {
        if fencing_token.era != self.condition.borrow().era {
            return Err(StoreError::Refused("it was restored or replaced".to_owned()));
        }
        Ok(())
    }

    /// The result of a write says whether the store has applied it. It leaves out a change whose entry has gone.
    pub(super) async fn attempt(&self, writes: Vec<Write>) -> Results<bool> {
        let confirmed = match self.confirmed() {
            Some(confirmed) => confirmed,
            // No write is to blame for a failure here.
            None => self.enroll().await.map_err(|error| StoreError::Away(error.to_string()))?,
        };
        let position = self.next_position();
        let mut batch = Batch {
            writer: self.writer.clone(),
            least: confirmed.position,
            position,
            now: self.clock.now(),
            ..Batch::default()
        };
        let mut seats = Vec::with_capacity(writes.len());
        for write in &writes {
            seats.push(self.add_to_batch(&mut batch, write));
        }
        let changes = batch.changes.len();
        let began = Instant::now();
        let committed = self.database.bounded(self.database.engine.commit(Arc::new(batch))).await?;
        let Some(committed) = committed else {
            self.distrust();
            return Err(StoreError::Away("it lacks the node's last batch".to_owned()));
        };
        self.database.stats.commits.count(began.elapsed());
        self.database.stats.count_batch(changes);
        self.numbers.lock().confirmed = Some(Mark { position, ..confirmed });
        Ok(seats.into_iter().map(|seat| is_applied(seat?, &committed)).collect())
    }

    /// Adds a write to a batch. Returns `None` for a write that only asks for a batch.
    fn add_to_batch(&self, batch: &mut Batch, write: &Write) -> Result<Option<Seat>, StoreError> {
        let Some(fencing_token) = &write.fencing_token else { return Ok(None) };
        self.check(fencing_token)?;
        Ok(Some(batch.add(fencing_token, write)))
    }

    /// Notes that the store is not as the node has left it. The next attempt finds out what it is.
    pub(super) fn distrust(&self) {
        self.numbers.lock().is_enrolled = false;
    }

    fn next_position(&self) -> Position {
        let mut numbers = self.numbers.lock();
        numbers.sent.batch += 1;
        numbers.sent
    }

    /// Finds out which store this is, and whether it has lost a batch. Returns the node's last batch there.
    async fn enroll(&self) -> Result<Mark, StoreError> {
        let store = self.database.identify().await?;
        self.condition.send_modify(|condition| condition.identified(&store));
        let stored = Mark { store, writer: self.writer.clone(), position: self.stored_position().await? };
        let mut numbers = self.numbers.lock();
        if stored.position > numbers.sent {
            let text = format!(
                "a newer process writes as {}; if it runs on a copy of this node's data directory, stop it, and \
                 restart this node",
                self.writer
            );
            return Err(StoreError::Refused(text));
        }
        let previous = numbers.confirmed.replace(stored.clone());
        if previous.is_some_and(|confirmed| confirmed.is_lost_in(&stored)) {
            self.condition.send_modify(Condition::went_back);
        }
        numbers.is_enrolled = true;
        Ok(stored)
    }

    async fn stored_position(&self) -> Result<Position, StoreError> {
        const READ: &str = "SELECT generation, batch FROM outpost_writers WHERE writer = $1";
        const ADD: &str = "INSERT INTO outpost_writers VALUES ($1, 0, 0) ON CONFLICT DO NOTHING";
        let writer = Value::from(self.writer.as_str());
        if let Some(mut row) = self.database.query(READ, vec![writer.clone()]).await?.pop() {
            return Ok(Position { generation: row.number(), batch: row.number() });
        }
        self.database.update(ADD, vec![writer]).await?;
        Ok(Position::default())
    }
}

/// Returns whether a committed batch has applied the write in `seat`.
fn is_applied(seat: Option<Seat>, committed: &Committed) -> Result<bool, StoreError> {
    match seat {
        Some(seat) if !committed.held[seat.fencing_token] => Err(StoreError::Fenced),
        Some(Seat { change: Some(change), .. }) => Ok(!committed.repeats.contains(&change)),
        _ => Ok(true),
    }
}
