//! Renders a page once for all of its viewers on a node.
//!
//! The viewers own the task that renders it, so that ends when the last of them is dropped.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use outpost_call::context::CallContext;
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};

use crate::{page::LivePage, render::Renderer, replay::PageRequest};

/// The shared pages of a router, by URL.
#[derive(Debug, Default)]
pub(crate) struct SharedPages(Mutex<HashMap<Vec<u8>, Weak<SharedPage>>>);

#[derive(Debug)]
struct SharedPage {
    pages: Arc<SharedPages>,
    url: Vec<u8>,
    /// The latest event, which is empty before the first render. The channel closes when a render fails.
    latest: watch::Receiver<Bytes>,
    _task: JoinSet<()>,
}

#[derive(Debug)]
pub(crate) struct SharedViewer {
    latest: watch::Receiver<Bytes>,
    _page: Arc<SharedPage>,
}

impl SharedPages {
    /// Joins the viewers of a URL. Returns `None` if an anonymous request doesn't produce a shared page.
    ///
    /// This method is cancel safe.
    pub(crate) async fn view(
        self: &Arc<Self>,
        renderer: &Arc<Renderer>,
        request: &PageRequest,
    ) -> Option<SharedViewer> {
        let page = self.find_or_start(renderer, request);
        let mut latest = page.latest.clone();
        latest.wait_for(|event| !event.is_empty()).await.ok()?;
        latest.mark_changed();
        Some(SharedViewer { latest, _page: page })
    }

    fn find_or_start(self: &Arc<Self>, renderer: &Arc<Renderer>, request: &PageRequest) -> Arc<SharedPage> {
        let url = request.url();
        // Dropping a page takes the lock, so this has to outlive the guard.
        let existing;
        let mut pages = self.0.lock();
        existing = pages.get(&url).and_then(Weak::upgrade);
        if let Some(page) = &existing
            && page.latest.has_changed().is_ok()
        {
            return Arc::clone(page);
        }
        let (events, latest) = watch::channel(Bytes::new());
        let mut page = LivePage::new(Arc::clone(renderer), request.anonymous(), true);
        let mut task = JoinSet::new();
        // Without its baggage, the call has no client.
        task.spawn(CallContext::current().with_baggage(None).around(async move {
            while let Some(event) = page.next().await {
                events.send_replace(event);
            }
        }));
        let page = Arc::new(SharedPage { pages: Arc::clone(self), url: url.clone(), latest, _task: task });
        pages.insert(url, Arc::downgrade(&page));
        page
    }
}

impl Drop for SharedPage {
    fn drop(&mut self) {
        let mut pages = self.pages.0.lock();
        // A new viewer may have replaced the entry already.
        if pages.get(&self.url).is_some_and(|page| page.strong_count() == 0) {
            pages.remove(&self.url);
        }
    }
}

impl SharedViewer {
    /// Returns the latest event once it differs from the previous one, or `None` after a render has failed.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        self.latest.changed().await.ok()?;
        Some(self.latest.borrow_and_update().clone())
    }
}
