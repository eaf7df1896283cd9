use std::future::pending;

use object_store::{
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use outpost_proto::id::{Incarnation, NodeId};
use parking_lot::Mutex;

use super::*;
use crate::{
    host::dedupe::book::Bounds,
    module::{Ownership, StartError, StateMaker},
    state::snapshot::{SerdeState, Snapshot, SnapshotReader, SnapshotWriter},
    supervision::Supervisor,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A text that can't be read if it is `unreadable`, and whose snapshot never ends if it is `endless`.
#[derive(Default)]
struct Text(SerdeState<String>);

impl Snapshot for Text {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        if *self.0.read() == "endless" {
            pending::<()>().await;
        }
        self.0.snapshot(out).await
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        self.0.restore(from).await?;
        if *self.0.read() == "unreadable" { Err("no such word".into()) } else { Ok(()) }
    }
}

fn open(url: Option<&str>) -> Result<Checkpoints, StartError> {
    let backend = url.map_or_else(|| Ok(CheckpointStore::in_memory()), CheckpointStore::at)?;
    Ok(Checkpoints::new(backend, watch::channel("c1".to_owned()).1, 1 << 20, TIMEOUT))
}

fn cart() -> ModuleName {
    ModuleName::parse("cart").unwrap()
}

fn replies() -> Arc<Dedupe> {
    Dedupe::new(cart(), Bounds { entries: 10, bytes: 1 << 10 }, 1 << 10)
}

fn owner(checkpoints: &Checkpoints, epoch: u64) -> Writer {
    let ownership = Ownership::default();
    ownership.set(Epoch(epoch));
    Writer {
        checkpoints: checkpoints.clone(),
        shard: cart(),
        state: StateMaker::of::<Text>().make(),
        make_state: StateMaker::of::<Text>(),
        replies: replies(),
        ownership,
        supervisor: Supervisor::detached(cart()),
        stored: Mutex::default(),
    }
}

fn set(owner: &Writer, text: &str) {
    text.clone_into(&mut owner.state.state::<Text>().unwrap().0.write());
}

async fn write(owner: &Writer, text: &str) -> Result<(), String> {
    set(owner, text);
    owner.write_if_changed().await.map_err(|error| error.to_string())
}

/// Takes over at epoch 20 from an owner that had the module `since` an epoch. Returns the state and the loss.
async fn take_over(checkpoints: &Checkpoints, since: u64) -> Result<(String, Option<String>), String> {
    let who = Incarnation { node: NodeId::parse("a").unwrap(), generation: 1 };
    let recovery = Recovery {
        shard: cart(),
        range: HashRange::ALL,
        epoch: Epoch(20),
        is_confirmed: false,
        last_owner: Some(LastOwner { who, since: Epoch(since) }),
        stored_at: None,
        state: StateMaker::of::<Text>().make(),
        replies: replies(),
    };
    let loss = checkpoints.recover(&recovery).await.map_err(|error| error.to_string())?;
    let text = recovery.state.state::<Text>().unwrap().0.read().clone();
    Ok((text, loss))
}

async fn restored(checkpoints: &Checkpoints) -> String {
    take_over(checkpoints, 1).await.unwrap().0
}

#[tokio::test]
async fn the_newest_checkpoint_of_the_newest_owner_is_taken() {
    let checkpoints = open(None).unwrap();
    assert_eq!(restored(&checkpoints).await, "");
    let former = owner(&checkpoints, 9);
    write(&former, "one").await.unwrap();
    write(&former, "two").await.unwrap();
    assert_eq!(restored(&checkpoints).await, "two");
    let names = checkpoints.list(&cart()).await.unwrap();
    write(&former, "two").await.unwrap();
    assert_eq!(checkpoints.list(&cart()).await.unwrap(), names, "nothing has changed");
    write(&owner(&checkpoints, 10), "of the next owner").await.unwrap();
    write(&former, "of the former owner").await.unwrap();
    assert_eq!(restored(&checkpoints).await, "of the next owner");
    assert_eq!(checkpoints.list(&cart()).await.unwrap().len(), KEPT, "older ones are deleted");
}

#[tokio::test]
async fn damaged_checkpoint_is_skipped_and_the_loss_is_told() {
    let checkpoints = open(None).unwrap();
    let owner = owner(&checkpoints, 1);
    write(&owner, "one").await.unwrap();
    set(&owner, "two");
    owner.write_last(Epoch(1), false, TIMEOUT).await;
    let names = checkpoints.list(&cart()).await.unwrap();
    let newest = names[0].file();
    let dir = checkpoints.of(&cart());
    let whole = checkpoints.backend.read(&dir, &newest).await.unwrap().0;
    for damaged in [whole.slice(1..), whole.slice(..whole.len() - 1), Bytes::new()] {
        checkpoints.backend.write(&dir, &newest, vec![damaged]).await.unwrap();
        let (text, loss) = take_over(&checkpoints, 1).await.unwrap();
        assert_eq!(text, "one");
        assert!(loss.unwrap().starts_with("what came after the last checkpoint of a is lost"));
    }
    checkpoints.backend.write(&dir, &newest, vec![whole.clone()]).await.unwrap();
    assert_eq!(take_over(&checkpoints, 1).await.unwrap(), ("two".to_owned(), None));
    for name in names {
        checkpoints.backend.write(&dir, &name.file(), vec![whole.slice(1..)]).await.unwrap();
    }
    let refused = take_over(&checkpoints, 1).await.unwrap_err();
    assert!(refused.contains("none of the 2 checkpoints of module `cart`"), "{refused}");
}

#[tokio::test]
async fn only_a_final_checkpoint_of_the_last_owner_loses_nothing() {
    let checkpoints = open(None).unwrap();
    let loss = async |since| take_over(&checkpoints, since).await.unwrap().1.unwrap_or_default();
    assert!(loss(3).await.ends_with("it goes on from nothing"));
    owner(&checkpoints, 3).write_last(Epoch(3), false, TIMEOUT).await;
    assert_eq!(loss(3).await, "");
    assert!(loss(4).await.contains("it goes on from an earlier checkpoint"));
    owner(&checkpoints, 4).write_last(Epoch(4), true, TIMEOUT).await;
    assert!(loss(4).await.starts_with("what came after"), "the target of the move may have served");
}

#[tokio::test]
async fn unreadable_state_pushes_no_checkpoint_out() {
    let checkpoints = open(None).unwrap();
    let owner = owner(&checkpoints, 1);
    write(&owner, "good").await.unwrap();
    let error = write(&owner, "unreadable").await.unwrap_err();
    assert_eq!(error, "the module's `restore` of what it has written has failed: no such word");
    owner.write_last(Epoch(1), false, TIMEOUT).await;
    assert_eq!(owner.supervisor.losses(), 1);
    assert_eq!(restored(&checkpoints).await, "good");
}

#[tokio::test(start_paused = true)]
async fn store_or_hook_that_never_answers_is_an_error() {
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let checkpoints = Checkpoints {
        backend: CheckpointStore::Objects { store: Arc::clone(&store) as _, root: "".into() },
        ..open(None).unwrap()
    };
    let owner = owner(&checkpoints, 1);
    let late = |step: &str| format!("{step} has not ended within 30s (checkpoints.timeout)");
    write(&owner, "one").await.unwrap();
    assert_eq!(write(&owner, "endless").await, Err(late("the module's `snapshot`")));
    store.config_mut(|config| config.wait_put_per_call = 2 * TIMEOUT);
    set(&owner, "one");
    owner.write_last(Epoch(1), false, TIMEOUT / 2).await;
    assert_eq!(owner.supervisor.losses(), 0, "the store has each change");
    assert_eq!(write(&owner, "two").await, Err(late("a write to the store")));
    store.config_mut(|config| config.wait_get_per_call = 2 * TIMEOUT);
    assert_eq!(take_over(&checkpoints, 1).await, Err(late("a read of the store")));
    store.config_mut(|config| config.wait_list_per_call = 2 * TIMEOUT);
    assert_eq!(take_over(&checkpoints, 1).await, Err(late("a list of the store")));
}

#[tokio::test]
async fn checkpoint_from_beyond_the_log_is_refused() {
    let checkpoints = open(None).unwrap();
    // A copy of a data directory takes the same next epoch as the original.
    for epoch in [20, 21] {
        write(&owner(&checkpoints, epoch), "foreign").await.unwrap();
        let refused = take_over(&checkpoints, 1).await.unwrap_err();
        assert!(refused.ends_with(&format!("cluster.epoch_offset = {epoch}")), "{refused}");
    }
}

#[test]
fn dir_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(Some(&format!("file://{}", dir.path().display()))).unwrap().backend;
    assert!(format!("{store:?}").contains("fsync: true"), "{store:?}");
}

#[test]
fn unsupported_url_error_hides_the_password() {
    let error = open(Some("ftp://user:secret@example.org/x")).unwrap_err().to_string();
    assert!(error.contains("ftp://example.org/x") && !error.contains("secret"), "{error}");
}
