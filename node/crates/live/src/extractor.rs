//! The [`Live`] extractor.

use std::{convert::Infallible, mem, sync::Arc, time::Duration};

use axum::extract::{FromRequestParts, MatchedPath};
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use outpost_call::context::{reads::ReadLog, wire::Event};
use outpost_module::Broadcast;
use outpost_proto::shard::AsKey;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::Status;

use crate::presence::{Presence, PresenceGuard};

/// An axum extractor that makes a `GET` route a live page.
///
/// If the page loads `/outpost-live.js`, its handler runs again whenever its data changes, and the browser shows the new
/// HTML. Each of these renders passes through the router's middleware, with the viewer's cookies.
///
/// The page depends on the entities, `Queries` and [`Presence`] that the handler or its middleware reads. For anything
/// else, such as a table, call [`depends_on`](Live::depends_on).
///
/// # Examples
///
/// ```
/// use axum::{extract::State, response::Html};
/// use outpost::{prelude::*, web::Live};
///
/// #[derive(Clone, Dependencies)]
/// struct Site {
///     db: Db,
///     changes: Broadcast<()>,
/// }
///
/// async fn orders(live: Live, State(site): State<Site>) -> web::Result<Html<String>> {
///     live.depends_on(&site.changes, "orders");
///     let count: i64 = sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(&site.db).await?;
///     Ok(Html(format!(r#"<!doctype html><script src="/outpost-live.js" defer></script><p>{count} orders"#)))
/// }
/// # let _: axum::routing::MethodRouter<Site> = axum::routing::get(orders);
/// ```
#[derive(Debug, Clone)]
pub struct Live {
    /// `None` in an ordinary request, such as the one that loads the page.
    render: Option<Arc<RenderNotes>>,
}

/// The reads and page settings that the handler of one render has recorded.
#[derive(Debug)]
pub(crate) struct RenderNotes {
    pub(crate) reads: Arc<ReadLog>,
    pub(crate) page: Mutex<PageNotes>,
}

#[derive(Debug, Default)]
pub(crate) struct PageNotes {
    /// The route's pattern, once [`Live`] has been extracted.
    pub(crate) route: Option<String>,
    pub(crate) is_shared: bool,
    /// Whether the render is for all viewers of a shared page, and so for no member.
    pub(crate) is_anonymous: bool,
    /// The memberships of the previous render that this one has not renewed.
    pub(crate) previous: Vec<PresenceGuard>,
    pub(crate) memberships: Vec<PresenceGuard>,
}

impl RenderNotes {
    pub(crate) fn take_page(&self) -> PageNotes {
        mem::take(&mut self.page.lock())
    }
}

impl<S: Sync> FromRequestParts<S> for Live {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let render = request.extensions.get::<Arc<RenderNotes>>().cloned();
        if let Some(render) = &render {
            let route = request.extensions.get().map_or("(fallback)", MatchedPath::as_str);
            render.page.lock().route = Some(route.to_owned());
        }
        Ok(Self { render })
    }
}

impl Live {
    /// Renders the page again after each message for `key`, and whenever one may have been lost.
    ///
    /// It makes no difference whether the handler calls this before or after it reads the data.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::{Broadcast, Status, Tx, web::Live};
    /// # fn both(live: Live, changes: Broadcast<()>, tx: &mut Tx, id: i64) -> Result<(), Status> {
    /// // In the page's handler:
    /// live.depends_on(&changes, &format!("ticket/{id}"));
    /// // In the transaction that changes the ticket:
    /// changes.send_in(tx, &format!("ticket/{id}"), ())?;
    /// # Ok(()) }
    /// ```
    pub fn depends_on<M: Event>(&self, changes: &Broadcast<M>, key: &(impl AsKey + ?Sized)) {
        if let Some(render) = &self.render {
            changes.record_read(key, &render.reads);
        }
    }

    /// Renders the page again after each `period`, for as long as its handler keeps calling this.
    ///
    /// Use it for anything that changes with time alone, such as a countdown. The period is kept between 50 milliseconds
    /// and five minutes.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// fn seconds_left(live: &outpost::web::Live, starts_at: SystemTime) -> u64 {
    ///     let Ok(left) = starts_at.duration_since(SystemTime::now()) else { return 0 };
    ///     live.refresh_every(Duration::from_secs(1));
    ///     left.as_secs()
    /// }
    /// ```
    pub fn refresh_every(&self, period: Duration) {
        let Some(render) = &self.render else { return };
        let period = period.clamp(Duration::from_millis(50), Duration::from_mins(5));
        render.reads.add(&[b"timer", &period.as_millis().to_be_bytes()], move || {
            let mut ticks = interval_at(Instant::now() + period, period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            stream::poll_fn(move |cx| ticks.poll_tick(cx).map(|_| Some(()))).boxed()
        });
    }

    /// Makes the viewer a member of `key` for as long as the page is open, and its handler keeps calling this.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::{Presence, Status, web::Live};
    /// # async fn page(live: Live, viewers: Presence<String>) -> Result<(), Status> {
    /// live.join(&viewers, "ticket/17", "user-4", &"Ada".to_owned())?;
    /// let names = viewers.members("ticket/17").await.into_values();
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Presence::join`].
    pub fn join<T: Event>(
        &self,
        presence: &Presence<T>,
        key: &(impl AsKey + ?Sized),
        member: &str,
        value: &T,
    ) -> Result<(), Status> {
        let Some(render) = &self.render else {
            presence.join(key, member, value)?.keep_until_connected();
            return Ok(());
        };
        let mut page = render.page.lock();
        if page.is_anonymous {
            return Ok(());
        }
        let guard = presence.rejoin(&mut page.previous, key, member, value)?;
        page.memberships.push(guard);
        Ok(())
    }

    /// Renders the page once for all of its viewers on a node.
    ///
    /// That render receives only the URL, without any cookies or other headers, so it cannot reveal one viewer's data to
    /// another. If the page isn't available to such a request, each viewer keeps its own render.
    ///
    /// # Examples
    ///
    /// ```
    /// # use axum::response::Html;
    /// # use outpost::web::Live;
    /// async fn scoreboard(live: Live) -> Html<String> {
    ///     live.share();
    ///     // ...
    /// #   Html(String::new())
    /// }
    /// ```
    pub fn share(&self) {
        if let Some(render) = &self.render {
            render.page.lock().is_shared = true;
        }
    }
}
