//! Keeps the page of a query up to date for all of its watchers on a node.
//!
//! ```text
//! notices ─▶ one task per distinct query: read, at most 10 times per second ─▶ latest page ─▶ watchers
//! ```
//!
//! The watchers own the task, so it ends when the last of them is dropped.

use std::{
    any::{Any, TypeId},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use outpost_core::util::Backoff;
use outpost_store::range_read::RangeRead;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tonic::Status;

use super::{
    filter::RowFilter,
    notices::ChangeListener,
    page::{Page, RowDecoder},
    plan::{EncodedPage, QueryPlan},
};
use crate::{error::QueryError, model::EntityModel};

/// Minimum interval between two reads of the same query.
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// Additional interval after a read that has skipped as many rows as it may.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Backoff between reads while the store is unreachable.
pub(super) const STORE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The result of a read.
struct LatestPage<I> {
    /// Number of watchers that had joined when the read started.
    joined: u64,
    result: Result<Arc<Page<I>>, QueryError>,
}

struct LiveQuery<I> {
    model: Arc<EntityModel>,
    key: Vec<u8>,
    /// Number of watchers that have ever joined.
    joined: watch::Sender<u64>,
    latest: watch::Receiver<Option<LatestPage<I>>>,
    _task: JoinSet<()>,
}

pub(crate) fn watch<I: Send + Sync + 'static>(
    plan: QueryPlan,
    decoder: RowDecoder<I>,
) -> BoxStream<'static, Result<Arc<Page<I>>, Status>> {
    let Some(model) = plan.model.clone() else { return stream::once(ready(Err(QueryError::NoStore.into()))).boxed() };
    let query = LiveQuery::share(model, plan, decoder);
    let mut number = 0;
    query.joined.send_modify(|joined| {
        *joined += 1;
        number = *joined;
    });
    let watcher = PageWatcher { latest: query.latest.clone(), _query: query, number, last: None };
    stream::try_unfold(watcher, |mut watcher| async move { Ok(Some((watcher.next().await?, watcher))) }).boxed()
}

impl<I: Send + Sync + 'static> LiveQuery<I> {
    /// Returns the node's live query for `plan`, starting it if necessary.
    fn share(model: Arc<EntityModel>, mut plan: QueryPlan, decoder: RowDecoder<I>) -> Arc<Self> {
        plan.pending.clear();
        plan.has_stored_rows = true;
        let RangeRead { from, to, limit, .. } = &plan.read;
        let filters: Vec<usize> = plan.filters.iter().map(RowFilter::id).collect();
        // The key must include everything that affects the page, including how its rows are decoded.
        let decoding = (TypeId::of::<I>(), plan.versions_id);
        let variant = format!("{decoding:?} {from:?} {to:?} {filters:?} {limit} {} {}", plan.token, plan.end_token);
        let key = [plan.identity(), variant.into_bytes()].concat();
        let mut queries = model.live_queries.lock();
        if let Some(Ok(query)) = queries.get(&key).and_then(Weak::upgrade).map(Arc::downcast) {
            return query;
        }
        let joined = watch::Sender::new(0);
        let (pages, latest) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(refresh(Arc::clone(&model), plan, decoder, joined.subscribe(), pages));
        let query = Arc::new(Self { model: Arc::clone(&model), key: key.clone(), joined, latest, _task: task });
        let erased: Arc<dyn Any + Send + Sync> = Arc::clone(&query) as _;
        queries.insert(key, Arc::downgrade(&erased));
        query
    }
}

impl<I> Drop for LiveQuery<I> {
    fn drop(&mut self) {
        let mut queries = self.model.live_queries.lock();
        // A new watcher may have replaced the entry already.
        if queries.get(&self.key).is_some_and(|query| query.strong_count() == 0) {
            queries.remove(&self.key);
        }
    }
}

/// Reads the page whenever it may have changed or a watcher has joined. Never returns.
async fn refresh<I>(
    model: Arc<EntityModel>,
    plan: QueryPlan,
    decoder: RowDecoder<I>,
    mut joins: watch::Receiver<u64>,
    pages: watch::Sender<Option<LatestPage<I>>>,
) {
    let listener = ChangeListener::new(model.hub(), &plan.read, &plan.prefix);
    model.hub().sync().await;
    let mut previous: Option<(EncodedPage, Arc<Page<I>>)> = None;
    let mut failures = 0;
    loop {
        let started_at = Instant::now();
        let joined = *joins.borrow_and_update();
        listener.clear();
        let result = match plan.fetch().await {
            Err(QueryError::Store { .. }) => {
                failures += 1;
                sleep(STORE_BACKOFF.jittered(failures)).await;
                continue;
            }
            // The cleanup sends no notice, so poll until it has removed enough entries.
            Err(QueryError::CleanupPending { .. }) => {
                sleep_until(started_at + FULL_SCAN_INTERVAL).await;
                continue;
            }
            Err(error) => Err(error),
            Ok(encoded) => match previous.take() {
                Some((old, page)) if old.rows == encoded.rows && old.next_token == encoded.next_token => {
                    Ok((encoded, page))
                }
                _ => Page::decode(&plan, &decoder, &encoded).map(|page| (encoded, Arc::new(page))),
            },
        };
        failures = 0;
        let page = result.as_ref().map(|(_, page)| Arc::clone(page)).map_err(QueryError::clone);
        pages.send_replace(Some(LatestPage { joined, result: page }));
        previous = result.ok();
        tokio::select! {
            _ = joins.changed() => {}
            () = wait_for_change(&listener, previous.as_ref().map(|(encoded, _)| encoded)) => {}
        }
        let usage = previous.as_ref().map_or(0.0, |(encoded, _)| encoded.skipped.usage());
        sleep_until(started_at + READ_INTERVAL + FULL_SCAN_INTERVAL.mul_f64(usage)).await;
    }
}

/// Waits for a notice that can affect `page`.
async fn wait_for_change(listener: &ChangeListener, page: Option<&EncodedPage>) {
    while let Some(notice) = listener.recv().await {
        if page.is_none_or(|page| notice.affects(&page.covered, &page.owners)) {
            return;
        }
    }
}

struct PageWatcher<I> {
    _query: Arc<LiveQuery<I>>,
    latest: watch::Receiver<Option<LatestPage<I>>>,
    /// The position of this watcher among all that have joined.
    number: u64,
    last: Option<Arc<Page<I>>>,
}

impl<I> PageWatcher<I> {
    async fn next(&mut self) -> Result<Arc<Page<I>>, Status> {
        loop {
            // Skip reads that started before we joined, so that the first page is as fresh as that of a plain query.
            if let Some(latest) = &*self.latest.borrow_and_update()
                && latest.joined >= self.number
            {
                let page = latest.result.clone()?;
                if self.last.as_ref().is_none_or(|last| !Arc::ptr_eq(last, &page)) {
                    self.last = Some(Arc::clone(&page));
                    return Ok(page);
                }
            }
            self.latest.changed().await.map_err(|_| Status::unavailable("the node is shutting down"))?;
        }
    }
}
