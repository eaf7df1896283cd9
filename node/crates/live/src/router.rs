//! Wraps the router of every web module, and picks out the requests of live pages.
//!
//! Because this is outside of the application's middleware, no render can skip any of that.

use std::{fmt, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderValue, Method, Request, Response, header};
use outpost_call::web::router::{Body, WebService};
use outpost_core::BoxError;
use outpost_module::SharedValues;
use tokio::time::{Instant, sleep_until};

use crate::{
    client::{self, ACTION_HEADER, RESUME, SCRIPT_PATH, VERSION, VERSION_HEADER},
    extractor::PageNotes,
    node::LiveModule,
    page::LivePage,
    render::{Rendered, Renderer},
    replay::{PageRequest, split_query},
    shared::SharedPages,
    stream::response,
};

/// How long a page that has lost its connection and has members waits for the other members to reconnect. Up to the same
/// time is added at random, which spreads out the renders.
const REJOIN_DELAY: Duration = Duration::from_millis(750);

#[derive(Clone)]
pub struct LiveRouter<S> {
    router: S,
    /// `None` if the router was built without a node.
    pages: Option<Arc<RouterPages>>,
}

impl<S> fmt::Debug for LiveRouter<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveRouter").finish_non_exhaustive()
    }
}

struct RouterPages {
    renderer: Arc<Renderer>,
    shared: Arc<SharedPages>,
}

impl<S: WebService> LiveRouter<S> {
    /// Wraps the router of the module whose services are being built.
    pub fn new(router: S) -> Self {
        let module = SharedValues::current().and_then(|shared| shared.get::<LiveModule>());
        let pages = module.map(|module| {
            let router = router.clone();
            let respond = Box::new(move |request| router.clone().respond(request).boxed());
            Arc::new(RouterPages { renderer: Arc::new(Renderer { module, respond }), shared: Arc::default() })
        });
        Self { router, pages }
    }
}

impl<S: WebService> WebService for LiveRouter<S> {
    async fn respond(self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let is_get = request.method() == Method::GET;
        if is_get && request.uri().path().ends_with(SCRIPT_PATH) {
            return Ok(client::script(request.headers()));
        }
        if is_get
            && request.uri().query().and_then(split_query).is_some()
            && let Some(pages) = self.pages
        {
            return Box::pin(pages.open(request)).await;
        }
        let is_action = !is_get && request.headers().contains_key(ACTION_HEADER);
        let mut response = self.router.respond(request).await?;
        if is_action {
            client::reveal_redirect(&mut response);
        }
        Ok(response)
    }
}

impl RouterPages {
    /// Responds with a page's stream, or with whatever its router returns instead of the page.
    async fn open(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (head, _) = request.into_parts();
        let (query, mode) = head.uri.query().and_then(split_query).unwrap_or_default();
        let request = PageRequest::of_stream(&head, query)?;
        let mut response = match self.renderer.render(&request, PageNotes::default()).await {
            Ok(mut first) => {
                let cookies = mem::take(&mut first.cookies);
                let counters = Arc::clone(&first.counters);
                let mut response = response(self.events(request, first, mode == RESUME).await, counters);
                response.headers_mut().extend(cookies.into_iter().map(|cookie| (header::SET_COOKIE, cookie)));
                response
            }
            Err(mut response) => {
                response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
                *response
            }
        };
        response.headers_mut().insert(VERSION_HEADER, VERSION.clone());
        Ok(response)
    }

    async fn events(&self, request: PageRequest, first: Rendered, is_resumed: bool) -> BoxStream<'static, Bytes> {
        let waits_for_members = is_resumed && !first.notes.memberships.is_empty();
        let starts_at = waits_for_members.then(|| Instant::now() + REJOIN_DELAY.mul_f64(1.0 + rand::random::<f64>()));

        if first.notes.is_shared
            && let Some(viewer) = self.shared.view(&self.renderer, &request).await
        {
            let state = (viewer, first.notes.memberships, starts_at);
            let events = stream::unfold(state, async |(mut viewer, memberships, starts_at)| {
                if let Some(starts_at) = starts_at {
                    Box::pin(sleep_until(starts_at)).await;
                }
                Some((viewer.next().await?, (viewer, memberships, None)))
            });
            return events.boxed();
        }

        let mut page = LivePage::new(Arc::clone(&self.renderer), request, false);
        let mut event = page.accept(first);
        if let Some(starts_at) = starts_at {
            page.start_over_at(starts_at);
            event = None;
        }
        let later = stream::unfold(Box::new(page), async |mut page| Some((page.next().await?, page)));
        stream::iter(event).chain(later).boxed()
    }
}
