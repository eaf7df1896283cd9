//! Renders one page again whenever it may have changed (INV-31).
//!
//! A page only learns what it depends on by rendering. After it has subscribed to something new, it therefore waits until
//! all nodes know about that, and renders once more to confirm that it has missed nothing in between.

use std::{future::poll_fn, mem, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use outpost_call::context::reads::{Changes, ReadId, ReadLog};
use outpost_core::util::Backoff;
use tokio::time::{Instant, sleep_until};

use crate::{
    extractor::PageNotes,
    presence::PresenceGuard,
    render::{Rendered, Renderer},
    replay::PageRequest,
};

/// Minimum interval between two renders for one viewer. Changes that arrive in the meantime share the next one.
const VIEWER_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum interval between two renders of a shared page, which cost each viewer much less.
const SHARED_INTERVAL: Duration = Duration::from_millis(3);
/// The rate to which a large page is slowed down, in bytes per second.
const BYTES_PER_SECOND: f64 = 256.0 * 1024.0;
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// Backoff for a page that has new dependencies in every render, although none of them has changed.
const CONFIRM_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(30));

pub(crate) struct LivePage {
    renderer: Arc<Renderer>,
    request: PageRequest,
    is_anonymous: bool,
    subscriptions: Vec<(ReadId, Changes)>,
    memberships: Vec<PresenceGuard>,
    /// The hash of the HTML that was returned last.
    digest: Option<ReadId>,
    /// Number of renders in a row that have found a new dependency.
    unconfirmed: u32,
    next_render_at: Instant,
}

impl LivePage {
    pub(crate) fn new(renderer: Arc<Renderer>, request: PageRequest, is_anonymous: bool) -> Self {
        Self {
            renderer,
            request,
            is_anonymous,
            subscriptions: Vec::new(),
            memberships: Vec::new(),
            digest: None,
            unconfirmed: 0,
            next_render_at: Instant::now(),
        }
    }

    /// Subscribes to the dependencies of a render, and returns its event unless the HTML is unchanged.
    pub(crate) fn accept(&mut self, rendered: Rendered) -> Option<Bytes> {
        let has_new_dependency = self.subscribe(&rendered.reads);
        self.unconfirmed = if has_new_dependency { self.unconfirmed + 1 } else { 0 };
        self.memberships = rendered.notes.memberships;
        let shortest = if self.is_anonymous { SHARED_INTERVAL } else { VIEWER_INTERVAL };
        let to_send = Duration::from_secs_f64(rendered.event.len() as f64 / BYTES_PER_SECOND);
        self.next_render_at += to_send.clamp(shortest, MAX_INTERVAL);
        (self.digest.replace(rendered.digest) != Some(rendered.digest)).then_some(rendered.event)
    }

    fn subscribe(&mut self, reads: &ReadLog) -> bool {
        let mut reads = reads.take();
        self.subscriptions.retain(|(id, _)| reads.swap_remove(id).is_some());
        self.subscriptions.reserve_exact(reads.len());
        let has_new_dependency = !reads.is_empty();
        for (id, subscribe) in reads {
            self.subscriptions.push((id, subscribe()));
        }
        has_new_dependency
    }

    /// Makes the next render start at `at`, and return its HTML even if that is unchanged.
    pub(crate) fn start_over_at(&mut self, at: Instant) {
        self.next_render_at = at;
        self.digest = None;
    }

    /// Waits until the HTML differs, and returns its event. Returns `None` once a render has not produced a live page.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.digest.is_some() && self.unconfirmed == 0 {
                self.changed().await;
            }
            // Box the future, so that it doesn't increase the size of an idle page.
            let rendered = Box::pin(self.render()).await?;
            if let Some(event) = self.accept(rendered) {
                return Some(event);
            }
        }
    }

    fn changed(&mut self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            let has_changed = self.subscriptions.iter_mut().any(|(_, changes)| changes.poll_next_unpin(cx).is_ready());
            if has_changed { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    async fn render(&mut self) -> Option<Rendered> {
        if self.unconfirmed > 0 {
            self.renderer.module.node.hub.sync().await;
            let confirm_at = Instant::now() + CONFIRM_BACKOFF.delay(self.unconfirmed);
            if self.digest.is_some() {
                tokio::select! {
                    () = sleep_until(confirm_at) => {}
                    () = self.changed() => self.unconfirmed = 0,
                }
            }
        }
        if Instant::now() < self.next_render_at {
            sleep_until(self.next_render_at).await;
        }
        self.next_render_at = Instant::now();
        // The render is going to see the changes that have been announced so far.
        for (_, changes) in &mut self.subscriptions {
            while changes.next().now_or_never().flatten().is_some() {}
        }
        let previous = mem::take(&mut self.memberships);
        let notes = PageNotes { is_anonymous: self.is_anonymous, previous, ..PageNotes::default() };
        let rendered = self.renderer.render(&self.request, notes).await.ok()?;
        (rendered.notes.is_shared || !self.is_anonymous).then_some(rendered)
    }
}
