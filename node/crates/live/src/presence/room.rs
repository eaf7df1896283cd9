//! Exchanges the members of each key that is in use on this node with the other nodes.

use std::{
    collections::HashMap,
    future::poll_fn,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use outpost_call::context::reads::Changes;
use outpost_core::machine::clock;
use outpost_module::broadcast::{
    hub::{BroadcastHub, TopicSubscriber},
    inbox::Retention,
    watcher::typed,
};
use outpost_proto::shard::Key;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tonic::Status;

use super::roster::{Departure, MAX_LIST_BYTES, MemberList, Members, Roster};

/// Interval at which a node repeats its members, so that they don't expire elsewhere.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Minimum interval between two updates of a room.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// The keys that have members or readers on this node.
#[derive(Debug)]
pub(crate) struct Rooms {
    hub: Arc<BroadcastHub>,
    runtime: Handle,
    /// A random ID of this process.
    sender: u64,
    open: Mutex<HashMap<Key, Arc<Room>>>,
    tasks: Mutex<JoinSet<()>>,
    is_stopping: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Room {
    pub(super) key: Key,
    rooms: Weak<Rooms>,
    opened_at: Instant,
    roster: Mutex<Roster>,
    /// Whether `members` may lack a change to the roster.
    is_stale: AtomicBool,
    /// `None` until the other nodes have reported their members.
    members: watch::Sender<Option<Arc<Members>>>,
    on_local_change: Notify,
}

impl Rooms {
    pub(crate) fn new(hub: Arc<BroadcastHub>, runtime: Handle) -> Arc<Self> {
        Arc::new(Self {
            hub,
            runtime,
            sender: rand::random(),
            open: Mutex::default(),
            tasks: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    pub(crate) fn begin_shutdown(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub(super) fn open(self: &Arc<Self>, key: Key) -> Arc<Room> {
        let mut open = self.open.lock();
        if let Some(room) = open.get(&key) {
            return Arc::clone(room);
        }
        let room = Arc::new(Room {
            key: key.clone(),
            rooms: Arc::downgrade(self),
            opened_at: Instant::now(),
            roster: Mutex::default(),
            is_stale: AtomicBool::new(false),
            members: watch::Sender::new(None),
            on_local_change: Notify::new(),
        });
        open.insert(key, Arc::clone(&room));
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(Arc::clone(&room).run(Arc::clone(&self.hub), self.sender), &self.runtime);
        room
    }
}

impl Room {
    pub(super) fn is_stopping(&self) -> bool {
        self.rooms.upgrade().is_some_and(|rooms| rooms.is_stopping.load(Relaxed))
    }

    pub(super) fn join(&self, member: &str, value: Bytes) -> Result<u64, Status> {
        self.edit(|roster| roster.join(member, value, wall_us())).ok_or_else(|| {
            Status::resource_exhausted(format!(
                "the members of this presence key exceed the limit of {MAX_LIST_BYTES} bytes on this node"
            ))
        })
    }

    pub(super) fn has(&self, number: u64, member: &str, value: &[u8]) -> bool {
        self.roster.lock().has(number, member, value)
    }

    pub(super) fn leave(&self, number: u64, departure: Departure) {
        self.edit(|roster| roster.leave(self.opened_at.elapsed(), number, departure, wall_us()));
    }

    fn edit<T>(&self, edit: impl FnOnce(&mut Roster) -> T) -> T {
        let mut roster = self.roster.lock();
        self.is_stale.store(true, Relaxed);
        self.on_local_change.notify_one();
        edit(&mut roster)
    }

    /// Returns the members, including those that have just joined on this node. This method is cancel safe.
    pub(super) async fn members(&self) -> Arc<Members> {
        // The channel cannot close, because the room has its sender.
        let _ = self.members.subscribe().wait_for(Option::is_some).await;
        let mut roster = self.roster.lock();
        if self.is_stale.load(Relaxed) {
            self.publish(&mut roster);
        }
        self.members.borrow().clone().unwrap_or_default()
    }

    /// Returns a stream of the members, which keeps the room open.
    pub(super) fn watch(self: Arc<Self>) -> impl Stream<Item = Arc<Members>> {
        let mut members = self.members.subscribe();
        members.mark_changed();
        self.stream(members)
    }

    /// Returns a stream that yields after each change to the members, and keeps the room open.
    pub(super) fn changes(self: Arc<Self>) -> Changes {
        let members = self.members.subscribe();
        self.stream(members).map(drop).boxed()
    }

    fn stream(self: Arc<Self>, members: watch::Receiver<Option<Arc<Members>>>) -> impl Stream<Item = Arc<Members>> {
        stream::unfold((self, members), async |(room, mut members)| {
            loop {
                members.changed().await.ok()?;
                let latest = members.borrow_and_update().clone();
                if let Some(latest) = latest {
                    return Some((latest, (room, members)));
                }
            }
        })
    }

    /// Brings `members` up to date with the roster.
    fn publish(&self, roster: &mut Roster) {
        self.is_stale.store(false, Relaxed);
        roster.prune(self.opened_at.elapsed());
        let latest = roster.members();
        self.members.send_if_modified(|members| {
            let has_changed = members.as_deref() != Some(&latest);
            if has_changed {
                *members = Some(Arc::new(latest));
            }
            has_changed
        });
    }

    /// Sends and receives member lists until the room is unused.
    async fn run(self: Arc<Self>, hub: Arc<BroadcastHub>, sender: u64) {
        let topic = hub.open::<MemberList>();
        let subscriber = hub.subscribe(&topic, self.key.clone(), Retention::All);
        // Each peer sends its list before it confirms the subscription.
        hub.sync().await;
        let mut sent = MemberList { sender, entries: Vec::new() };
        let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            while self.receive(&subscriber).now_or_never().is_some() {}
            let (entries, deadline) = {
                let mut roster = self.roster.lock();
                self.publish(&mut roster);
                (roster.local_entries(), roster.next_deadline())
            };
            let is_due = Instant::now() >= heartbeat_at;
            if entries != sent.entries || (is_due && !entries.is_empty()) {
                sent.entries = entries;
                topic.send_retained(&self.key, sent.encode_to_vec().into());
            }
            if is_due {
                if sent.entries.is_empty() && self.close_if_unused() {
                    return;
                }
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }

            sleep(UPDATE_INTERVAL).await;
            let deadline = deadline.and_then(|deadline| self.opened_at.checked_add(deadline));
            tokio::select! {
                () = self.receive(&subscriber) => {}
                () = self.on_local_change.notified() => {}
                () = sleep_until(deadline.map_or(heartbeat_at, |deadline| deadline.min(heartbeat_at))) => {}
            }
        }
    }

    /// Waits for another node's list, and adds it to the roster. This method is cancel safe.
    async fn receive(&self, subscriber: &TopicSubscriber) {
        // A gap needs no attention, since every list is complete and is repeated.
        if let Ok(list) = poll_fn(|cx| subscriber.poll(cx)).await.and_then(typed::<MemberList>) {
            self.roster.lock().receive(self.opened_at.elapsed(), Arc::unwrap_or_clone(list));
        }
    }

    fn close_if_unused(self: &Arc<Self>) -> bool {
        let Some(rooms) = self.rooms.upgrade() else { return true };
        let mut open = rooms.open.lock();
        // The two references are those of the map and of this task. Any new one would have to come from the map.
        let is_unused = Arc::strong_count(self) == 2 && self.roster.lock().local_entries().is_empty();
        if is_unused {
            open.remove(&self.key);
        }
        is_unused
    }
}

fn wall_us() -> u64 {
    clock::wall().0 * 1000
}
