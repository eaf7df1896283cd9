//! Tracks a bucket of outbox entries that have the same lane and key hash. This module performs no I/O.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use indexmap::{IndexMap, IndexSet};
use outpost_jobs::delivery::retries;
use outpost_proto::{delivery::Attempts, id::Timestamp};
use outpost_store::{delivery::DeliveryId, entry::OutboxEntry, outbox_pages::EntryPage};

/// Maximum size of an inbox, in bytes. This is kept small because every bucket update iterates over the whole inbox.
const MAX_INBOX_BYTES: usize = 16 << 10;
/// Delay before retrying a failed page read.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay before checking whether a new dead letter or a claimed entry still exists.
///
/// The receiver's commit for the last attempt may still be in flight, and will delete the entry if it succeeds.
const RECHECK_DELAY: Duration = Duration::from_secs(30);

/// A monotonic time within one instance of a shard.
pub(in crate::delivery::events) type ShardTime = Duration;
type OutboxStreamId = Vec<u8>;

/// The number of dead letters for each method path.
#[derive(Debug, Default)]
pub(super) struct DeadLetters(BTreeMap<String, u64>);

impl DeadLetters {
    pub(super) fn add(&mut self, method: &str, count: u64) {
        if count > 0 {
            *self.0.entry(method.to_owned()).or_default() += count;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(method, count)| (method.as_str(), *count))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the time until an entry with the given history has to be attempted, or expires.
pub(in crate::delivery::events) fn time_to_attempt(
    entry: &OutboxEntry,
    history: &Attempts,
    time: Timestamp,
) -> Duration {
    let start = entry.not_before.map_or(Duration::ZERO, |start| start.saturating_duration_since(time));
    retries::time_to_retry(history, time).max(start).min(time_to_expiry(entry, time))
}

/// Returns the time until an entry expires, or [`Duration::MAX`] if it has no deadline.
pub(in crate::delivery::events) fn time_to_expiry(entry: &OutboxEntry, time: Timestamp) -> Duration {
    entry.id.deadline().map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(time))
}

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// Entries buffered in memory and waiting to be delivered.
    inbox: Vec<Arc<OutboxEntry>>,
    /// Time at which the inbox started waiting, which determines its position in the lane's queue.
    since: ShardTime,
    /// Streams with a batch in flight.
    running: IndexMap<OutboxStreamId, RunningBatch>,
    /// Streams that have more entries in the store and must be rescanned when their batch completes.
    unfinished: IndexSet<OutboxStreamId>,
    scan: Option<BucketScan>,
    next_scan: Option<ShardTime>,
    /// When to rescan the store to check that the most recent dead letter still exists.
    recheck: Option<ShardTime>,
    /// Send time of the oldest entry that is waiting for the next scan.
    oldest_stored: Option<Timestamp>,
    pub(super) dead_letters: DeadLetters,
    /// Whether the most recent batch failed and is waiting to be retried.
    pub(super) has_failed: bool,
    /// Sequence numbers of the entries whose commit is still in flight.
    pub(super) unsaved: Vec<i64>,
}

#[derive(Debug)]
struct RunningBatch {
    /// Time at which the first entry was due.
    due_at: Timestamp,
    /// Time at which the first entry that counts as lag was due.
    lagging_since: Option<Timestamp>,
}

/// State of a paginated scan over the bucket's stored entries.
#[derive(Debug, Default)]
struct BucketScan {
    /// Last stream returned by the previous page.
    after: OutboxStreamId,
    /// Time at which to read the next page, or `None` while a read is in flight.
    next_page: Option<ShardTime>,
    dead_letters: DeadLetters,
    /// Value of [`Bucket::oldest_stored`] when the scan started.
    oldest: Option<Timestamp>,
}

/// The start position of a page read, along with a snapshot of the bucket's state when the read was issued.
#[derive(Debug)]
pub(in crate::delivery::events) struct BucketCursor {
    pub(in crate::delivery::events) after: OutboxStreamId,
    /// Streams that had a batch in flight when the read was issued. The page may contain stale entries for these
    /// streams.
    running: IndexSet<OutboxStreamId>,
    next_number: i64,
    unsaved: Vec<i64>,
}

/// The state of a stream after one of its batches completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::delivery::events) enum StreamStatus {
    /// Every entry in the batch was delivered.
    Drained,
    /// The stream is blocked on an entry that will be retried after the given delay.
    Retry(Duration),
    /// The stream is blocked by a dead letter.
    DeadLetter,
}

pub(super) fn min_option<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl Bucket {
    /// Returns `true` if the store may contain entries that are neither buffered nor in flight.
    fn is_behind(&self) -> bool {
        self.next_scan.is_some() || self.scan.is_some() || !self.dead_letters.is_empty() || !self.unfinished.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_behind() && self.inbox.is_empty() && self.running.is_empty() && self.unsaved.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.inbox.iter().map(|entry| entry.size()).sum()
    }

    /// Returns the first buffered entry whose stream has no batch in flight.
    fn first_ready(&self) -> Option<&Arc<OutboxEntry>> {
        self.inbox.iter().find(|entry| !self.running.contains_key(&entry.id.stream))
    }

    /// Returns the time at which the bucket next has work to do.
    pub(super) fn due(&self) -> Option<ShardTime> {
        if self.first_ready().is_some() {
            return Some(self.since);
        }
        match &self.scan {
            Some(scan) => scan.next_page,
            None => self.next_scan,
        }
    }

    /// Returns the send time of the oldest entry that is not blocked by a dead letter.
    pub(super) fn oldest(&self) -> Option<Timestamp> {
        let running = self.running.values().filter_map(|batch| batch.lagging_since);
        let in_memory = self.inbox.iter().map(|entry| entry.due_at()).chain(running);
        in_memory.chain(self.oldest_stored).chain(self.scan.as_ref().and_then(|scan| scan.oldest)).min()
    }

    pub(super) fn scan_at(&mut self, at: ShardTime, oldest: Option<Timestamp>) {
        self.next_scan = min_option(self.next_scan, Some(at));
        self.oldest_stored = min_option(self.oldest_stored, oldest);
    }

    /// Discards the buffered entries and schedules a rescan, in case the stored entries have been modified.
    pub(super) fn invalidate(&mut self, now: ShardTime) {
        self.dead_letters = DeadLetters::default();
        self.reload(now);
    }

    /// Reads the buffered entries from the store again, without losing the bucket's place in its lane.
    pub(super) fn reload(&mut self, now: ShardTime) {
        let due = self.due().map_or(now, |due| due.min(now));
        self.inbox = Vec::new();
        // Clearing the inbox drops batches that haven't started yet, so stop waiting for them to complete.
        self.unfinished.clear();
        self.scan_at(due, None);
    }

    /// Adds an entry whose commit has finished, buffering it in memory if possible.
    pub(super) fn add(&mut self, entry: &Arc<OutboxEntry>, can_buffer: bool, now: ShardTime, time: Timestamp) {
        self.unsaved.retain(|number| *number != entry.id.number);
        let delay = time_to_attempt(entry, &Attempts::default(), time);
        if !delay.is_zero() {
            return self.scan_at(now + delay, Some(entry.due_at()));
        }
        // If the bucket is behind, the store may hold earlier entries of this stream that the new one must not
        // overtake.
        if can_buffer && !self.is_behind() && self.bytes() < MAX_INBOX_BYTES {
            if self.inbox.is_empty() {
                self.since = now;
            }
            self.inbox.push(Arc::clone(entry));
        } else {
            self.defer_to_store(entry, now);
        }
    }

    /// Schedules a scan for the earliest point at which `entry` could be delivered.
    fn defer_to_store(&mut self, entry: &OutboxEntry, now: ShardTime) {
        if self.running.contains_key(&entry.id.stream) {
            self.unfinished.insert(entry.id.stream.clone());
        } else {
            self.scan_at(now, Some(entry.due_at()));
        }
    }

    /// Removes and returns the buffered entries of the next ready stream, if there is one.
    pub(super) fn begin_batch(&mut self, now: ShardTime) -> Option<Vec<Arc<OutboxEntry>>> {
        let first = Arc::clone(self.first_ready()?);
        let entries = self.inbox.extract_if(.., |entry| entry.id.stream == first.id.stream).collect();
        let due_at = first.due_at();
        self.running.insert(first.id.stream.clone(), RunningBatch { due_at, lagging_since: Some(due_at) });
        if self.first_ready().is_none() {
            self.since = now;
        }
        Some(entries)
    }

    /// Sets the time from which the lag of a running batch is measured.
    pub(super) fn set_lagging(&mut self, id: &DeliveryId, since: Option<Timestamp>) {
        if let Some(batch) = self.running.get_mut(&id.stream) {
            batch.lagging_since = since;
        }
    }

    /// Completes a batch. `last` is the entry that `status` applies to.
    pub(super) fn end_batch(&mut self, last: &DeliveryId, status: StreamStatus, now: ShardTime) {
        let stream = &last.stream;
        let oldest = self.running.swap_remove(stream).map(|batch| batch.due_at);
        let is_unfinished = self.unfinished.swap_remove(stream);
        self.has_failed = matches!(status, StreamStatus::Retry(_));
        if status != StreamStatus::Drained {
            // Later entries must not overtake the blocked one. A scan will reload them.
            self.inbox.retain(|entry| entry.id.stream != *stream);
        }
        match status {
            StreamStatus::Drained if is_unfinished => self.scan_at(now, oldest),
            StreamStatus::Drained => {}
            StreamStatus::Retry(delay) => self.scan_at(now + delay, oldest),
            StreamStatus::DeadLetter => {
                // A scan in progress may or may not see this dead letter. The next scan will correct the count.
                self.dead_letters.add(&last.method, 1);
                self.recheck = Some(now + RECHECK_DELAY);
                self.scan_at(now, None);
            }
        }
    }

    /// Starts or resumes the scan that was scheduled for `due`, and returns the cursor for its next page.
    pub(super) fn begin_read(&mut self, due: ShardTime, next_number: i64) -> BucketCursor {
        // Any entries still buffered are blocked behind an in-flight batch. They can be dropped, since the scan will
        // find them again.
        self.inbox = Vec::new();
        // Keep our place in the queue so that the page is delivered before other buckets start reading. Otherwise,
        // every bucket could end up holding a page in memory.
        self.since = due;
        if self.scan.is_none() {
            self.next_scan = None;
        }
        let scan =
            self.scan.get_or_insert_with(|| BucketScan { oldest: self.oldest_stored.take(), ..BucketScan::default() });
        scan.next_page = None;
        let running = self.running.keys().cloned().collect();
        BucketCursor { after: scan.after.clone(), running, next_number, unsaved: self.unsaved.clone() }
    }

    pub(super) fn read_failed(&mut self, now: ShardTime) {
        if let Some(scan) = &mut self.scan {
            scan.next_page = Some(now + READ_RETRY_DELAY);
        }
    }

    /// Processes a page read from the store, moving the streams that are ready for delivery into the inbox.
    pub(super) fn apply_page(&mut self, cursor: &BucketCursor, page: EntryPage, now: ShardTime, time: Timestamp) {
        let Some(mut scan) = self.scan.take() else { return };
        let truncated_stream =
            if page.is_truncated { page.entries.last().map(|last| last.id.stream.clone()) } else { None };
        // Skip entries that hadn't finished committing when the read started. They are handled by `add`.
        let mut entries: Vec<Arc<OutboxEntry>> = page.entries.into_iter().map(Arc::new).collect();
        entries.retain(|entry| entry.id.number < cursor.next_number && !cursor.unsaved.contains(&entry.id.number));

        for stream in entries.chunk_by(|one, other| one.id.stream == other.id.stream) {
            // Streams are delivered in order, so the first entry determines whether the whole stream can proceed.
            let first = &stream[0];
            let history = first.attempts();
            let delay = time_to_attempt(first, &history, time);
            if cursor.running.contains(&first.id.stream) {
                // A batch was in flight during the read and may have delivered these entries already.
                self.defer_to_store(first, now);
            } else if first.is_dead_letter {
                scan.dead_letters.add(&first.id.method, 1);
            } else if first.is_claimed {
                // The bucket is reloaded as soon as the claim ends. Until then, only the calls behind it lag.
                self.scan_at(now + RECHECK_DELAY, stream.get(1).map(|next| next.due_at()));
            } else if !delay.is_zero() {
                // Like a delayed call, a deferred one doesn't lag until it is due.
                let due_at = if retries::is_deferred(&history) { time.saturating_add(delay) } else { first.due_at() };
                self.scan_at(now + delay, Some(due_at));
            } else {
                self.inbox.extend_from_slice(stream);
                if truncated_stream.as_ref() == Some(&first.id.stream) {
                    self.unfinished.insert(first.id.stream.clone());
                }
            }
        }
        if let Some(after) = truncated_stream {
            self.scan = Some(BucketScan { after, next_page: Some(now), ..scan });
            return;
        }
        self.dead_letters = scan.dead_letters;
        match self.recheck {
            Some(at) if at > now && !self.dead_letters.is_empty() => self.scan_at(at, None),
            _ => self.recheck = None,
        }
    }
}
