//! `dashboard`: serves pages on this machine, and asks the cluster for them as the operator.
//!
//! ```text
//! browser ─ key ─▶ 127.0.0.1 ─▶ api ─ the operator's certificate or token ─▶ admin API of one node
//! ```
//!
//! **Invariant:** the cluster is asked only for a request that has the key of this run. So other users of the machine and
//! other web sites get nothing, and a dashboard without a visible page costs nothing.

mod api;
mod pages;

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
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tokio::{net::TcpListener, task::JoinSet};

use crate::{admin::Admin, args::dashboard::DashboardArgs, error::CliError, output::Output};
use api::Api;

type Body = UnsyncBoxBody<Bytes, Infallible>;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const ASSETS: [(&str, &str, &str); 9] = [
    ("/", "text/html; charset=utf-8", include_str!("dashboard/assets/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("dashboard/assets/style.css")),
    ("/app.js", SCRIPT, include_str!("dashboard/assets/app.js")),
    ("/api.js", SCRIPT, include_str!("dashboard/assets/api.js")),
    ("/view.js", SCRIPT, include_str!("dashboard/assets/view.js")),
    ("/cluster.js", SCRIPT, include_str!("dashboard/assets/cluster.js")),
    ("/graph.js", SCRIPT, include_str!("dashboard/assets/graph.js")),
    ("/module.js", SCRIPT, include_str!("dashboard/assets/module.js")),
    ("/move.js", SCRIPT, include_str!("dashboard/assets/move.js")),
];

/// The pause after a connection could not be accepted, for lack of file descriptors, say.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Site {
    api: Api,
    key: String,
}

pub(crate) async fn run(args: &DashboardArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    // A wrong address or token shows here, and not first in the browser.
    admin.describe().await?;
    let refused =
        |error| CliError::Refusal(format!("can't listen on 127.0.0.1:{}: {error}; choose another --port", args.port));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await.map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    let key = format!("{:032x}", rand::random::<u128>());
    let url = format!("http://{address}/#key={key}");
    out.print(&url).await?;
    let _redirect = (!args.no_open).then(|| open_browser(&url));
    let _ = writeln!(
        io::stderr(),
        "Open this address in a browser. It gives your rights to whoever has it. Ctrl-C ends the dashboard."
    );
    let site = Arc::new(Site { api: Api::new(admin), key });
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        let site = Arc::clone(&site);
        connections.spawn(async move {
            let service = service_fn(|request: http::Request<_>| site.handle(request.into_parts().0));
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await
        });
    }
}

/// Opens a file that leads to the address, and that only this user can read. Everybody could read a command line.
fn open_browser(url: &str) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::NamedTempFile::with_suffix(".html")?;
    write!(file, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\">")?;
    open::that_detached(file.path()).map(|()| file)
}

impl Site {
    async fn handle(&self, request: Parts) -> Result<Response<Body>, Infallible> {
        let path = request.uri.path();
        let shown =
            request.headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        Ok(match ASSETS.iter().find(|asset| asset.0 == path) {
            Some((_, kind, text)) => respond(StatusCode::OK, kind, whole(text)),
            None if shown.unwrap_or_default().ct_eq(self.key.as_bytes()).into() => {
                let asked = self.ask(request.method.as_str(), path).await;
                asked.unwrap_or_else(|error| respond(StatusCode::BAD_GATEWAY, TEXT, whole(error)))
            }
            None => {
                respond(StatusCode::UNAUTHORIZED, TEXT, whole("open the address that `outpost dashboard` has printed"))
            }
        })
    }

    async fn ask(&self, method: &str, path: &str) -> Result<Response<Body>, CliError> {
        let json = match (method, path.trim_start_matches("/api/").split('/').collect::<Vec<_>>().as_slice()) {
            ("GET", ["cluster"]) => pages::cluster(&*self.api.snapshot().await?),
            ("GET", ["graph"]) => pages::graph(&*self.api.snapshot().await?, &self.api.admin.describe().await?),
            ("GET", ["module", module]) => {
                pages::module(&*self.api.snapshot().await?, &self.api.explain(module).await?)
            }
            ("GET", ["plan", module, node]) => self.api.plan(module, node).await?,
            ("POST", ["move", module, node]) => json!(self.api.start_move(module, node, None).await?),
            ("POST", ["move", module, node, index]) if let Ok(index) = index.parse() => {
                json!(self.api.start_move(module, node, Some(index)).await?)
            }
            ("GET", ["events"]) => {
                let lines = self.api.events().await?.map(|event| Ok(Frame::data(format!("{}\n", json!(event)).into())));
                return Ok(respond(StatusCode::OK, "application/x-ndjson", StreamBody::new(lines).boxed_unsync()));
            }
            _ => return Ok(respond(StatusCode::NOT_FOUND, TEXT, whole("there is no such page"))),
        };
        Ok(respond(StatusCode::OK, "application/json", whole(json)))
    }
}

fn whole(text: impl ToString) -> Body {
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
