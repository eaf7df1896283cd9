use std::thread;

use tempfile::TempDir;

use super::*;

/// The stores of a new owner and of a former one, on the same file.
struct Owners {
    former: Store,
    new: Store,
    folder: TempDir,
}

const FORMER: u64 = 4;
const NEW: u64 = 5;

fn owners() -> Owners {
    let folder = tempfile::tempdir().unwrap();
    let open = || Store::open(&folder.path().join("ledger.db")).unwrap();
    let former = open();
    let new = open();
    former.raise(&at(FORMER)).unwrap();
    Owners { former, new, folder }
}

fn entry(id: &str) -> Entry {
    Entry { id: id.to_owned(), account: "ada".to_owned(), amount: 10 }
}

fn at(epoch: u64) -> Fence {
    Fence::detached("ledger", "blue", epoch).unwrap()
}

#[track_caller]
fn assert_replaced(answer: Result<impl std::fmt::Debug, StoreError>) {
    let is_replaced = matches!(answer, Err(StoreError::Fenced(FenceError::Replaced { ours: FORMER, stored: NEW, .. })));
    assert!(is_replaced, "{answer:?}");
}

#[test]
fn repeated_entry_id_books_once_with_the_same_answer() {
    let Owners { former: store, new: _, folder: _folder } = owners();
    assert_eq!(store.post(&at(FORMER), &entry("1")).unwrap(), 10);
    assert_eq!(store.post(&at(FORMER), &entry("2")).unwrap(), 20);
    assert_eq!(store.post(&at(FORMER), &entry("1")).unwrap(), 10);
    let other = Entry { amount: 11, ..entry("1") };
    assert!(matches!(store.post(&at(FORMER), &other), Err(StoreError::Taken)));
    let too_much = Entry { amount: i64::MAX, ..entry("3") };
    assert!(matches!(store.post(&at(FORMER), &too_much), Err(StoreError::TooMuch)));
    assert_eq!((store.balance("ada").unwrap(), store.balance("bob").unwrap()), (20, 0));
    assert_eq!(store.ids("ada").unwrap(), ["1", "2"]);
}

#[test]
fn new_owner_keeps_entries_and_fences_former_owner() {
    let Owners { former, new, folder: _folder } = owners();
    former.post(&at(FORMER), &entry("1")).unwrap();
    new.raise(&at(NEW)).unwrap();
    assert_replaced(former.post(&at(FORMER), &entry("2")));
    assert_replaced(former.raise(&at(FORMER)));
    assert_eq!(new.post(&at(NEW), &entry("3")).unwrap(), 20);
    assert_eq!(new.ids("ada").unwrap(), ["1", "3"]);
}

#[test]
fn owner_books_nothing_before_raising_its_fence() {
    let Owners { former: _, new, folder: _folder } = owners();
    assert!(matches!(new.post(&at(NEW), &entry("1")), Err(StoreError::Fenced(FenceError::Behind { ours: NEW, .. }))));
    let folder = tempfile::tempdir().unwrap();
    let empty = Store::open(&folder.path().join("ledger.db")).unwrap();
    assert!(matches!(empty.post(&at(NEW), &entry("1")), Err(StoreError::Fenced(FenceError::Behind { ours: NEW, .. }))));
}

#[test]
fn raising_the_same_fence_twice_is_harmless() {
    let Owners { former, new: _, folder: _folder } = owners();
    former.raise(&at(FORMER)).unwrap();
    former.post(&at(FORMER), &entry("1")).unwrap();
}

/// The former owner has checked the fence, and is about to write.
#[test]
fn fence_waits_for_a_running_transaction() {
    let Owners { former, new, folder: _folder } = owners();
    let mut connection = former.lock();
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate).unwrap();
    check(&transaction, &at(FORMER)).unwrap();
    new.lock().busy_timeout(Duration::ZERO).unwrap();
    let error = new.raise(&at(NEW)).unwrap_err();
    let busy = Some(rusqlite::ErrorCode::DatabaseBusy);
    assert!(matches!(&error, StoreError::Database(error) if error.sqlite_error_code() == busy), "{error:?}");
    book(&transaction, &entry("1")).unwrap();
    transaction.commit().unwrap();
    drop(connection);
    // With a busy timeout, the call would have waited until now.
    new.raise(&at(NEW)).unwrap();
    assert_eq!(new.ids("ada").unwrap(), ["1"]);
    assert_replaced(former.post(&at(FORMER), &entry("2")));
}

/// The former owner's write waits for the database while the new one has it.
#[test]
fn transaction_delayed_past_a_new_fence_books_nothing() {
    let Owners { former, new, folder: _folder } = owners();
    let mut connection = new.lock();
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate).unwrap();
    transaction.execute_batch(&at(NEW).raise(Dialect::Sqlite)).unwrap();
    thread::scope(|scope| {
        let late = scope.spawn(|| former.post(&at(FORMER), &entry("1")));
        transaction.commit().unwrap();
        assert_replaced(late.join().unwrap());
    });
    drop(connection);
    assert_eq!(new.ids("ada").unwrap(), Vec::<String>::new());
}

/// Several owners race, and each believes to be the only one.
#[test]
fn racing_owners_lose_no_acknowledged_entry() {
    const OWNERS: u64 = 8;
    let folder = tempfile::tempdir().unwrap();
    let told: Vec<(u64, String)> = thread::scope(|scope| {
        let owner = |epoch: u64| {
            let path = folder.path().join("ledger.db");
            move || {
                let store = Store::open(&path).unwrap();
                let mut told = Vec::new();
                if store.raise(&at(epoch)).is_err() {
                    return told;
                }
                for number in 0..50 {
                    let id = format!("{epoch}-{number}");
                    match store.post(&at(epoch), &entry(&id)) {
                        Ok(_) => told.push((epoch, id)),
                        Err(StoreError::Fenced(_)) => break,
                        Err(other) => panic!("{other:?}"),
                    }
                }
                told
            }
        };
        let owners: Vec<_> = (1..=OWNERS).map(|epoch| scope.spawn(owner(epoch))).collect();
        owners.into_iter().flat_map(|owner| owner.join().unwrap()).collect()
    });
    let store = Store::open(&folder.path().join("ledger.db")).unwrap();
    let booked = store.ids("ada").unwrap();
    let mut expected: Vec<String> = told.iter().map(|(_, id)| id.clone()).collect();
    let epochs: Vec<u64> = booked.iter().map(|id| id.split('-').next().unwrap().parse().unwrap()).collect();
    assert!(epochs.is_sorted(), "an owner booked after a later one: {epochs:?}");
    expected.sort();
    let mut there = booked;
    there.sort();
    assert_eq!(there, expected);
    assert_eq!(there.iter().filter(|id| id.starts_with("8-")).count(), 50, "nobody stops the last one");
}
