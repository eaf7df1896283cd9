//! The `dashboard` command, which serves a web UI on localhost and queries the cluster with the operator's credentials.
//!
//! ```text
//! browser ─ key ─▶ 127.0.0.1 ─▶ api ─ the operator's certificate or token ─▶ admin API of one node
//! ```
//!
//! **Invariant:** the cluster is only queried on behalf of requests that present the random key generated at startup.
//! This keeps out other local users and other websites, and means that the dashboard puts no load on the cluster while
//! no page is visible.

mod api;
mod entities;
mod indent;
mod jobs;
mod pages;
mod parameters;
mod queues;

use std::{
    convert::Infallible,
    io::{self, Write as _},
    net::Ipv4Addr,
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt as _;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Bytes, Frame},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use outpost_proto::admin::v1::{change_deliveries_request::Action, change_job_request::Action as JobAction};
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tokio::{net::TcpListener, task::JoinSet};

use crate::{admin::Admin, args::dashboard::DashboardArgs, error::CliError, output::Output};
use api::DashboardApi;
use parameters::QueryParameters;

type Body = UnsyncBoxBody<Bytes, Infallible>;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const ASSETS: [(&str, &str, &str); 12] = [
    ("/", "text/html; charset=utf-8", include_str!("dashboard/assets/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("dashboard/assets/style.css")),
    ("/app.js", SCRIPT, include_str!("dashboard/assets/app.js")),
    ("/api.js", SCRIPT, include_str!("dashboard/assets/api.js")),
    ("/view.js", SCRIPT, include_str!("dashboard/assets/view.js")),
    ("/cluster.js", SCRIPT, include_str!("dashboard/assets/cluster.js")),
    ("/entities.js", SCRIPT, include_str!("dashboard/assets/entities.js")),
    ("/graph.js", SCRIPT, include_str!("dashboard/assets/graph.js")),
    ("/jobs.js", SCRIPT, include_str!("dashboard/assets/jobs.js")),
    ("/module.js", SCRIPT, include_str!("dashboard/assets/module.js")),
    ("/move.js", SCRIPT, include_str!("dashboard/assets/move.js")),
    ("/queues.js", SCRIPT, include_str!("dashboard/assets/queues.js")),
];

/// Delay before retrying after `accept` fails, for example because the process ran out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

struct DashboardServer {
    api: DashboardApi,
    /// The bearer token that API requests must present.
    key: String,
}

pub(crate) async fn run(args: &DashboardArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    // Make one request up front so that a wrong address or token is reported in the terminal rather than in the
    // browser.
    admin.describe().await?;
    let listen_error = |error| {
        CliError::InvalidInput(format!(
            "failed to listen on 127.0.0.1:{}: {error}; use --port to choose another port",
            args.port
        ))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    // The key goes in the URL fragment, which browsers do not send to the server.
    let key = format!("{:032x}", rand::random::<u128>());
    let url = format!("http://{address}/#key={key}");
    out.print(&url).await?;
    // Dropping the redirect file deletes it, so we hold on to it until the command exits.
    let _redirect = (!args.no_open).then(|| open_browser(&url));
    let _ = writeln!(
        io::stderr(),
        "Open this URL in a browser. Anyone who has it can act with your permissions. Press Ctrl-C to stop."
    );
    let server = Arc::new(DashboardServer { api: DashboardApi::new(admin), key });
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        // Reap finished connections so that the set doesn't grow without bound.
        while connections.try_join_next().is_some() {}
        let server = Arc::clone(&server);
        connections.spawn(async move {
            let service = service_fn(|request: http::Request<_>| server.handle(request.into_parts().0));
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await
        });
    }
}

/// Opens `url` in the default browser by way of a temporary redirect page.
///
/// The URL contains the key, so it must not be passed on a command line, where other users could see it. The temporary
/// file is only readable by the current user.
fn open_browser(url: &str) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::NamedTempFile::with_suffix(".html")?;
    write!(file, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\">")?;
    open::that_detached(file.path()).map(|()| file)
}

impl DashboardServer {
    async fn handle(&self, request: Parts) -> Result<Response<Body>, Infallible> {
        let path = request.uri.path();
        let token =
            request.headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        Ok(match ASSETS.iter().find(|asset| asset.0 == path) {
            // Static assets contain no cluster data, and the browser has to load them before a script can send the key.
            Some((_, kind, text)) => respond(StatusCode::OK, kind, full_body(text)),
            // Compare in constant time so that response times don't leak the key.
            None if token.unwrap_or_default().ct_eq(self.key.as_bytes()).into() => {
                let parameters = QueryParameters::parse(request.uri.query().unwrap_or_default());
                let result = self.ask(request.method.as_str(), path, &parameters).await;
                result.unwrap_or_else(|error| respond(StatusCode::BAD_GATEWAY, TEXT, full_body(error)))
            }
            None => respond(
                StatusCode::UNAUTHORIZED,
                TEXT,
                full_body("missing or invalid key; open the URL printed by `outpost dashboard`"),
            ),
        })
    }

    async fn ask(&self, method: &str, path: &str, parameters: &QueryParameters) -> Result<Response<Body>, CliError> {
        let json = match (method, path.trim_start_matches("/api/").split('/').collect::<Vec<_>>().as_slice()) {
            ("GET", ["cluster"]) => pages::cluster(&*self.api.snapshot().await?),
            ("GET", ["graph"]) => pages::graph(&*self.api.snapshot().await?, &self.api.admin.describe().await?),
            ("GET", ["module", module]) => {
                pages::module(&*self.api.snapshot().await?, &self.api.explain(module).await?)
            }
            ("GET", ["entities"]) => entities::modules(&self.api.admin).await?,
            ("GET", ["entities", module]) => entities::list(&self.api.admin, module, parameters).await?,
            ("GET", ["entity", module]) => entities::entity(&self.api.admin, module, parameters).await?,
            ("GET", ["measure", module]) => entities::measure(&self.api.admin, module, parameters).await?,
            ("GET", ["queues"]) => queues::page(&self.api.admin, parameters).await?,
            ("POST", ["queues", "pause"]) => queues::set_paused(&self.api.admin, parameters, true).await?,
            ("POST", ["queues", "resume"]) => queues::set_paused(&self.api.admin, parameters, false).await?,
            ("POST", ["queues", "retry"]) => queues::change(&self.api.admin, parameters, Action::Retry).await?,
            ("POST", ["queues", "discard"]) => queues::change(&self.api.admin, parameters, Action::Discard).await?,
            ("GET", ["jobs"]) => jobs::page(&self.api.admin, parameters).await?,
            ("POST", ["jobs", "retry"]) => jobs::change(&self.api.admin, parameters, JobAction::Retry).await?,
            ("POST", ["jobs", "cancel"]) => jobs::change(&self.api.admin, parameters, JobAction::Cancel).await?,
            ("GET", ["plan", module, node]) => self.api.plan(module, node).await?,
            ("POST", ["move", module, node]) => json!(self.api.start_move(module, node, None).await?),
            ("POST", ["move", module, node, index]) if let Ok(index) = index.parse() => {
                json!(self.api.start_move(module, node, Some(index)).await?)
            }
            ("GET", ["events"]) => {
                let lines = self.api.events().await?.map(|event| Ok(Frame::data(format!("{}\n", json!(event)).into())));
                return Ok(respond(StatusCode::OK, "application/x-ndjson", StreamBody::new(lines).boxed_unsync()));
            }
            _ => return Ok(respond(StatusCode::NOT_FOUND, TEXT, full_body("not found"))),
        };
        Ok(respond(StatusCode::OK, "application/json", full_body(json)))
    }
}

fn full_body(text: impl ToString) -> Body {
    Full::from(text.to_string()).boxed_unsync()
}

fn respond(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, "default-src 'self'; img-src data:; frame-ancestors 'none'"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
