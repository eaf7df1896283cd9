//! Tracks the entries that the keys of one hash have sent to one module. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use outpost_proto::id::Timestamp;

use super::Tick;
use crate::{
    delivery::attempts,
    store::{entry::Entry, outbox::EntryPage},
};

/// The bytes of new entries that an inbox takes. Each change of a bucket looks at all of them.
const MAX_INBOX: usize = 16 << 10;
/// The delay before a failed read is retried.
const READ_RETRY: Duration = Duration::from_secs(1);
/// The delay before a new dead letter is read again. The commit of its last attempt may still arrive, and delete it.
const RECHECK: Duration = Duration::from_secs(30);

type Stream = Vec<u8>;

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// The entries that are delivered from memory.
    inbox: Vec<Arc<Entry>>,
    /// The time since which the inbox has waited for its turn.
    since: Tick,
    /// The streams that have a batch, each with the time of its first entry.
    running: BTreeMap<Stream, Timestamp>,
    /// The streams that need a scan after their batch, since the store has more of them.
    unfinished: BTreeSet<Stream>,
    scan: Option<Scan>,
    next_scan: Option<Tick>,
    /// The time of one more scan, which the latest dead letter has asked for.
    recheck: Option<Tick>,
    /// The time of the oldest entry that waits for the next scan.
    oldest_stored: Option<Timestamp>,
    pub(super) dead_letters: u64,
    /// Whether the last batch has failed.
    pub(super) is_troubled: bool,
    /// The numbers of the entries whose save is in progress.
    pub(super) unsaved: Vec<i64>,
}

/// A pass over the streams in the store.
#[derive(Debug, Default)]
struct Scan {
    /// The last stream of the previous page.
    after: Stream,
    /// `None` while a page is being read.
    next_page: Option<Tick>,
    dead_letters: u64,
    /// The value that [`Bucket::oldest_stored`] had when the scan began.
    oldest: Option<Timestamp>,
}

/// The start of a page, and the state of its bucket when the read began.
#[derive(Debug)]
pub(in crate::delivery::events) struct Cursor {
    pub(in crate::delivery::events) after: Stream,
    /// The streams whose entries may be out of date in the page.
    running: BTreeSet<Stream>,
    next_number: i64,
    unsaved: Vec<i64>,
}

/// The state of a stream after its batch has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::delivery::events) enum Rest {
    Nothing,
    /// An entry is retried after this delay.
    Retry(Duration),
    DeadLetter,
}

pub(super) fn least<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl Bucket {
    /// Returns whether the store may have entries that are neither in the inbox nor running.
    fn is_behind(&self) -> bool {
        self.next_scan.is_some() || self.scan.is_some() || self.dead_letters > 0 || !self.unfinished.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_behind() && self.inbox.is_empty() && self.running.is_empty() && self.unsaved.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.inbox.iter().map(|entry| entry.size()).sum()
    }

    /// Returns the first entry in the inbox whose stream has no batch.
    fn first_ready(&self) -> Option<&Arc<Entry>> {
        self.inbox.iter().find(|entry| !self.running.contains_key(&entry.id.stream))
    }

    /// Returns the time of the bucket's next work.
    pub(super) fn due(&self) -> Option<Tick> {
        if self.first_ready().is_some() {
            return Some(self.since);
        }
        match &self.scan {
            Some(scan) => scan.next_page,
            None => self.next_scan,
        }
    }

    /// Returns the time of the oldest entry that is not behind a dead letter.
    pub(super) fn oldest(&self) -> Option<Timestamp> {
        let in_memory = self.inbox.iter().map(|entry| entry.sent_at).chain(self.running.values().copied());
        in_memory.chain(self.oldest_stored).chain(self.scan.as_ref().and_then(|scan| scan.oldest)).min()
    }

    pub(super) fn scan_at(&mut self, at: Tick, oldest: Option<Timestamp>) {
        self.next_scan = least(self.next_scan, Some(at));
        self.oldest_stored = least(self.oldest_stored, oldest);
    }

    /// Leaves all entries to the store, since somebody else may have changed them.
    pub(super) fn forget(&mut self, now: Tick) {
        self.inbox = Vec::new();
        // A stream whose batch will now never start must not wait for its end.
        self.unfinished.clear();
        self.dead_letters = 0;
        self.scan_at(now, None);
    }

    /// Takes an entry whose save has ended.
    pub(super) fn add(&mut self, entry: Arc<Entry>, may_keep: bool, now: Tick) {
        self.unsaved.retain(|number| *number != entry.id.number);
        if may_keep && !self.is_behind() && self.bytes() < MAX_INBOX {
            if self.inbox.is_empty() {
                self.since = now;
            }
            self.inbox.push(entry);
        } else {
            self.leave_to_store(&entry, now);
        }
    }

    /// Asks for a scan as soon as it could deliver an entry.
    fn leave_to_store(&mut self, entry: &Entry, now: Tick) {
        if self.running.contains_key(&entry.id.stream) {
            self.unfinished.insert(entry.id.stream.clone());
        } else {
            self.scan_at(now, Some(entry.sent_at));
        }
    }

    /// Takes the entries of the next stream from the inbox, if one is ready.
    pub(super) fn begin_batch(&mut self, now: Tick) -> Option<Vec<Arc<Entry>>> {
        let first = Arc::clone(self.first_ready()?);
        let entries = self.inbox.extract_if(.., |entry| entry.id.stream == first.id.stream).collect();
        self.running.insert(first.id.stream.clone(), first.sent_at);
        if self.first_ready().is_none() {
            self.since = now;
        }
        Some(entries)
    }

    pub(super) fn end_batch(&mut self, stream: &[u8], rest: Rest, now: Tick) {
        let oldest = self.running.remove(stream);
        let is_unfinished = self.unfinished.remove(stream);
        self.is_troubled = matches!(rest, Rest::Retry(_));
        if rest != Rest::Nothing {
            self.inbox.retain(|entry| entry.id.stream != stream);
        }
        match rest {
            Rest::Nothing if is_unfinished => self.scan_at(now, oldest),
            Rest::Nothing => {}
            Rest::Retry(delay) => self.scan_at(now + delay, oldest),
            Rest::DeadLetter => {
                // A scan that is in progress may or may not count it. The next one has the right number.
                self.dead_letters += 1;
                self.recheck = Some(now + RECHECK);
                self.scan_at(now, None);
            }
        }
    }

    /// Starts or continues a scan that was `due`.
    pub(super) fn begin_read(&mut self, due: Tick, next_number: i64) -> Cursor {
        // These entries all wait for a batch of their stream, and the scan finds them again.
        self.inbox = Vec::new();
        // The page goes before buckets that have waited for less time. Otherwise each bucket would hold a page.
        self.since = due;
        if self.scan.is_none() {
            self.next_scan = None;
        }
        let scan = self.scan.get_or_insert_with(|| Scan { oldest: self.oldest_stored.take(), ..Scan::default() });
        scan.next_page = None;
        let running = self.running.keys().cloned().collect();
        Cursor { after: scan.after.clone(), running, next_number, unsaved: self.unsaved.clone() }
    }

    pub(super) fn read_failed(&mut self, now: Tick) {
        if let Some(scan) = &mut self.scan {
            scan.next_page = Some(now + READ_RETRY);
        }
    }

    /// Moves the streams of a page that are due into the inbox.
    pub(super) fn take_page(&mut self, cursor: &Cursor, page: EntryPage, now: Tick, time: Timestamp) {
        let Some(mut scan) = self.scan.take() else { return };
        let cut_stream = if page.is_cut { page.entries.last().map(|last| last.id.stream.clone()) } else { None };
        // An entry whose save had not ended is added when it does.
        let mut entries: Vec<Arc<Entry>> = page.entries.into_iter().map(Arc::new).collect();
        entries.retain(|entry| entry.id.number < cursor.next_number && !cursor.unsaved.contains(&entry.id.number));

        for stream in entries.chunk_by(|one, other| one.id.stream == other.id.stream) {
            let first = &stream[0];
            let delay = attempts::time_to_retry(&first.attempts(), time);
            if cursor.running.contains(&first.id.stream) {
                self.leave_to_store(first, now);
            } else if first.is_dead_letter {
                scan.dead_letters += 1;
            } else if !delay.is_zero() {
                self.scan_at(now + delay, Some(first.sent_at));
            } else {
                self.inbox.extend_from_slice(stream);
                if cut_stream.as_ref() == Some(&first.id.stream) {
                    self.unfinished.insert(first.id.stream.clone());
                }
            }
        }
        if let Some(after) = cut_stream {
            self.scan = Some(Scan { after, next_page: Some(now), ..scan });
            return;
        }
        self.dead_letters = scan.dead_letters;
        match self.recheck {
            Some(at) if at > now && self.dead_letters > 0 => self.scan_at(at, None),
            _ => self.recheck = None,
        }
    }
}
