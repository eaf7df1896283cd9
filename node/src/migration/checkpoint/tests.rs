use std::future::pending;

use object_store::{
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use outpost_proto::id::{Incarnation, NodeId};
use parking_lot::Mutex;

use super::*;
use crate::{
    host::dedupe::cache::DedupeLimits,
    module::{Ownership, StartError, StateFactory},
    state::snapshot::{SerdeState, Snapshot, SnapshotReader, SnapshotWriter},
    supervision::Supervisor,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A string state that fails to restore if its value is `unreadable`, and hangs in `snapshot` if its value is
/// `endless`.
#[derive(Default)]
struct TestState(SerdeState<String>);

impl Snapshot for TestState {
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
    let backend = url.map_or_else(|| Ok(<dyn CheckpointStore>::in_memory()), <dyn CheckpointStore>::at)?;
    Ok(Checkpoints::new(backend, "c1".to_owned(), 1 << 20, TIMEOUT))
}

fn cart() -> ModuleName {
    ModuleName::parse("cart").unwrap()
}

fn replies() -> Arc<Dedupe> {
    Dedupe::new(cart(), DedupeLimits { entries: 10, bytes: 1 << 10 }, 1 << 10)
}

fn owner(checkpoints: &Checkpoints, epoch: u64) -> CheckpointWriter {
    let ownership = Ownership::default();
    ownership.set(Epoch(epoch));
    CheckpointWriter {
        checkpoints: checkpoints.clone(),
        shard: cart(),
        state: StateFactory::of::<TestState>().make(),
        make_state: StateFactory::of::<TestState>(),
        replies: replies(),
        ownership,
        supervisor: Supervisor::detached(cart()),
        stored: Mutex::default(),
    }
}

fn set(owner: &CheckpointWriter, text: &str) {
    text.clone_into(&mut owner.state.state::<TestState>().unwrap().0.write());
}

async fn write(owner: &CheckpointWriter, text: &str) -> Result<(), String> {
    set(owner, text);
    owner.write_if_changed().await.map_err(|error| error.to_string())
}

/// Fails over at epoch 20 from an owner that has held the module since epoch `since`. Returns the restored state and
/// the loss message.
async fn fail_over(checkpoints: &Checkpoints, since: u64) -> Result<(String, Option<String>), String> {
    let process = Incarnation { node: NodeId::parse("a").unwrap(), generation: 1 };
    let recovery = RecoveryParams {
        shard: cart(),
        range: HashRange::ALL,
        epoch: Epoch(20),
        is_confirmed: false,
        last_owner: Some(LastOwner { process, since: Epoch(since) }),
        stored_at: None,
        state: StateFactory::of::<TestState>().make(),
        replies: replies(),
    };
    let loss = checkpoints.recover(&recovery).await.map_err(|error| error.to_string())?;
    let text = recovery.state.state::<TestState>().unwrap().0.read().clone();
    Ok((text, loss))
}

async fn restored(checkpoints: &Checkpoints) -> String {
    fail_over(checkpoints, 1).await.unwrap().0
}

#[tokio::test]
async fn newest_checkpoint_of_newest_owner_is_restored() {
    let checkpoints = open(None).unwrap();
    assert_eq!(restored(&checkpoints).await, "");
    let former = owner(&checkpoints, 9);
    write(&former, "one").await.unwrap();
    write(&former, "two").await.unwrap();
    assert_eq!(restored(&checkpoints).await, "two");
    let names = checkpoints.list(&cart()).await.unwrap();
    write(&former, "two").await.unwrap();
    assert_eq!(checkpoints.list(&cart()).await.unwrap(), names, "unchanged state should not be written again");
    write(&owner(&checkpoints, 10), "of the next owner").await.unwrap();
    write(&former, "of the former owner").await.unwrap();
    assert_eq!(restored(&checkpoints).await, "of the next owner");
    assert_eq!(
        checkpoints.list(&cart()).await.unwrap().len(),
        RETAINED_CHECKPOINTS,
        "older checkpoints should be deleted"
    );
}

#[tokio::test]
async fn corrupt_checkpoint_is_skipped_and_loss_is_reported() {
    let checkpoints = open(None).unwrap();
    let owner = owner(&checkpoints, 1);
    write(&owner, "one").await.unwrap();
    set(&owner, "two");
    owner.write_final(Epoch(1), false, TIMEOUT).await;
    let names = checkpoints.list(&cart()).await.unwrap();
    let newest = names[0].file();
    let dir = checkpoints.of(&cart());
    let whole = checkpoints.backend.read(&dir, &newest).await.unwrap().0;
    for damaged in [whole.slice(1..), whole.slice(..whole.len() - 1), Bytes::new()] {
        checkpoints.backend.write(&dir, &newest, vec![damaged]).await.unwrap();
        let (text, loss) = fail_over(&checkpoints, 1).await.unwrap();
        assert_eq!(text, "one");
        assert!(loss.unwrap().starts_with("changes made since the last checkpoint on a were lost"));
    }
    checkpoints.backend.write(&dir, &newest, vec![whole.clone()]).await.unwrap();
    assert_eq!(fail_over(&checkpoints, 1).await.unwrap(), ("two".to_owned(), None));
    for name in names {
        checkpoints.backend.write(&dir, &name.file(), vec![whole.slice(1..)]).await.unwrap();
    }
    let error = fail_over(&checkpoints, 1).await.unwrap_err();
    assert!(error.contains("all 2 checkpoints of module `cart` are corrupt"), "{error}");
}

#[tokio::test]
async fn only_a_final_checkpoint_of_the_last_owner_loses_nothing() {
    let checkpoints = open(None).unwrap();
    let loss = async |since| fail_over(&checkpoints, since).await.unwrap().1.unwrap_or_default();
    assert!(loss(3).await.ends_with("resuming with empty state"));
    owner(&checkpoints, 3).write_final(Epoch(3), false, TIMEOUT).await;
    assert_eq!(loss(3).await, "");
    assert!(loss(4).await.contains("resuming from an earlier checkpoint"));
    owner(&checkpoints, 4).write_final(Epoch(4), true, TIMEOUT).await;
    assert!(loss(4).await.starts_with("changes made since"), "the move target may have served calls");
}

#[tokio::test]
async fn unreadable_state_does_not_displace_good_checkpoint() {
    let checkpoints = open(None).unwrap();
    let owner = owner(&checkpoints, 1);
    write(&owner, "good").await.unwrap();
    let error = write(&owner, "unreadable").await.unwrap_err();
    assert_eq!(error, "verifying the snapshot with the module's `restore` hook failed: no such word");
    owner.write_final(Epoch(1), false, TIMEOUT).await;
    assert_eq!(owner.supervisor.losses(), 1);
    assert_eq!(restored(&checkpoints).await, "good");
}

#[tokio::test(start_paused = true)]
async fn unresponsive_store_or_hook_times_out() {
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let checkpoints = Checkpoints {
        backend: Arc::new(backend::objects::ObjectFiles { store: Arc::clone(&store) as _, root: "".into() }),
        ..open(None).unwrap()
    };
    let owner = owner(&checkpoints, 1);
    let late = |step: &str| format!("{step} timed out after 30s (`checkpoints.timeout`)");
    write(&owner, "one").await.unwrap();
    assert_eq!(write(&owner, "endless").await, Err(late("the module's `snapshot` hook")));
    store.config_mut(|config| config.wait_put_per_call = 2 * TIMEOUT);
    set(&owner, "one");
    owner.write_final(Epoch(1), false, TIMEOUT / 2).await;
    assert_eq!(owner.supervisor.losses(), 0, "all changes were already stored");
    assert_eq!(write(&owner, "two").await, Err(late("writing the checkpoint")));
    store.config_mut(|config| config.wait_get_per_call = 2 * TIMEOUT);
    assert_eq!(fail_over(&checkpoints, 1).await, Err(late("reading the checkpoint")));
    store.config_mut(|config| config.wait_list_per_call = 2 * TIMEOUT);
    assert_eq!(fail_over(&checkpoints, 1).await, Err(late("listing checkpoints")));
}

#[tokio::test]
async fn checkpoint_from_future_epoch_is_rejected() {
    let checkpoints = open(None).unwrap();
    // Epoch 20 covers a copied data directory, which would pick the same next epoch as the original.
    for epoch in [20, 21] {
        write(&owner(&checkpoints, epoch), "foreign").await.unwrap();
        let error = fail_over(&checkpoints, 1).await.unwrap_err();
        assert!(error.ends_with(&format!("`cluster.epoch_offset = {epoch}`")), "{error}");
    }
}

#[test]
fn file_store_uses_fsync() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(Some(&format!("file://{}", dir.path().display()))).unwrap().backend;
    assert!(format!("{store:?}").contains("fsync: true"), "{store:?}");
}

#[test]
fn unsupported_url_error_hides_the_password() {
    let error = open(Some("ftp://user:secret@example.org/x")).unwrap_err().to_string();
    assert!(error.contains("ftp://example.org/x") && !error.contains("secret"), "{error}");
}
