//! Runs a page's request through its router once.

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use outpost_call::{
    context::{
        CallContext,
        reads::{ReadId, ReadLog, id_of},
    },
    web::router::Body,
};
use outpost_core::{BoxError, debug_fields};
use outpost_module::supervision::RouteCounters;
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::timeout};
use tonic::Status;

use crate::{
    client,
    extractor::{PageNotes, RenderNotes},
    node::LiveModule,
    replay::PageRequest,
};

/// Time limit for a render, from the moment that it has a permit.
const RENDER_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a page, in bytes.
const MAX_HTML_BYTES: usize = 4 << 20;

type Respond = dyn Fn(Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BoxError>> + Send + Sync;

/// The router of one instance of a web module.
pub(crate) struct Renderer {
    pub(crate) module: Arc<LiveModule>,
    pub(crate) respond: Box<Respond>,
}

debug_fields!(Renderer {});

/// The result of a successful render.
pub(crate) struct Rendered {
    /// The HTML, as a server-sent event.
    pub(crate) event: Bytes,
    pub(crate) digest: ReadId,
    pub(crate) cookies: Vec<HeaderValue>,
    pub(crate) reads: Arc<ReadLog>,
    pub(crate) notes: PageNotes,
    pub(crate) counters: Arc<RouteCounters>,
}

/// The response of a render that has not produced a live page.
pub(crate) type NoPage = Box<Response<Body>>;

impl Renderer {
    /// Renders a page. This method is cancel safe.
    ///
    /// The render is a task of its own, so that a client that stops reading cannot make it hold on to its permit.
    pub(crate) async fn render(self: &Arc<Self>, request: &PageRequest, notes: PageNotes) -> Result<Rendered, NoPage> {
        let notes = Arc::new(RenderNotes { reads: ReadLog::new(), page: Mutex::new(notes) });
        let path = request.path().to_owned();
        let client = request.client();
        let mut request = request.build();
        request.extensions_mut().insert(Arc::clone(&notes));
        let renderer = Arc::clone(self);
        let mut task = JoinSet::new();
        task.spawn(CallContext::current().around(async move {
            let route = renderer.module.routes.find(&path);
            let _permits = renderer.module.node.permits.acquire(path.clone(), client, route).await;
            let html =
                timeout(RENDER_TIMEOUT, AssertUnwindSafe(renderer.read_html(request, &notes)).catch_unwind()).await;
            let failed = |error: BoxError| {
                tracing::warn!(path, error, "failed to render a live page");
                Err(empty(StatusCode::INTERNAL_SERVER_ERROR))
            };
            let html = match html {
                Ok(Ok(html)) => html.unwrap_or_else(failed),
                Ok(Err(panic)) => {
                    drop(renderer.finish(failed("the handler panicked".into()), &notes));
                    resume_unwind(panic)
                }
                Err(_) => failed(format!("the handler took more than {RENDER_TIMEOUT:?}").into()),
            };
            renderer.finish(html, &notes)
        }));
        match task.join_next().await.expect("the set has a task") {
            Ok(result) => result,
            // The module's supervisor counts the panic like that of any other handler.
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(_) => Err(empty(StatusCode::SERVICE_UNAVAILABLE)),
        }
    }

    async fn read_html(
        &self,
        request: Request<Body>,
        notes: &RenderNotes,
    ) -> Result<Result<Response<Bytes>, NoPage>, BoxError> {
        let response = Arc::clone(&notes.reads).around((self.respond)(request)).await?;
        if !response.status().is_success() {
            return Ok(Err(Box::new(response)));
        }
        let is_html =
            response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        if !is_html || notes.page.lock().route.is_none() {
            return Ok(Err(empty(StatusCode::NO_CONTENT)));
        }
        let (head, body) = response.into_parts();
        let Ok(body) = Arc::clone(&notes.reads).around(Limited::new(body, MAX_HTML_BYTES).collect()).await else {
            return Err(format!("the HTML exceeds the limit of {MAX_HTML_BYTES} bytes; split it into pages").into());
        };
        if body.trailers().is_some_and(|trailers| trailers.contains_key(Status::GRPC_STATUS)) {
            return Err("the response body has failed".into());
        }
        Ok(Ok(Response::from_parts(head, body.to_bytes())))
    }

    fn finish(&self, html: Result<Response<Bytes>, NoPage>, notes: &RenderNotes) -> Result<Rendered, NoPage> {
        let mut page = notes.take_page();
        page.previous.clear();
        let Some(route) = &page.route else { return Err(html.err().unwrap_or_else(|| empty(StatusCode::NO_CONTENT))) };
        let counters = self.module.routes.get(route);
        counters.renders.fetch_add(1, Relaxed);
        if html.as_ref().is_err_and(|response| response.status().is_server_error()) {
            counters.failures.fetch_add(1, Relaxed);
        }
        let html = html?;
        Ok(Rendered {
            event: client::event(&String::from_utf8_lossy(html.body())),
            digest: id_of(&[html.body()]),
            cookies: html.headers().get_all(header::SET_COOKIE).iter().cloned().collect(),
            reads: Arc::clone(&notes.reads),
            notes: page,
            counters,
        })
    }
}

pub(crate) fn empty(status: StatusCode) -> NoPage {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    Box::new(response)
}
