//! Compares a web module with the same router running under `axum::serve`. Both servers are single-threaded.

pub(crate) mod sockets;

use std::{fmt::Write as _, net::SocketAddr, sync::Arc};

use axum::{Router, extract::Path, response::Html, routing::get, serve::ListenerExt as _};
use outpost::{App, BoxError, ConfigSources, Module};
use outpost_tests::{
    live,
    measure::{Process, drive, runtime},
};
use tokio::{net::TcpListener, sync::Mutex};

use crate::{
    http_client::Client,
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{Sample, median_of, progress, ratio, rotation},
    served,
};

const CONNECTIONS: usize = 32;
/// Request headers that all major browsers send.
const BROWSER: &str = "user-agent: Mozilla/5.0 (X11; Linux x86_64)\r\naccept: text/html,*/*;q=0.8\r\n\
    accept-language: en-US,en;q=0.5\r\naccept-encoding: gzip, deflate, br\r\ncookie: session=0123456789abcdef\r\n";

/// Returns a router that serves a page of about 1 KB.
fn router() -> Router {
    let page = async |Path(id): Path<u32>| {
        let mut page = format!("<!doctype html><title>Order {id}</title><table>");
        for line in 0..20 {
            let _ = write!(page, "<tr><td>Enamel Mug<td>{line}<td>{} cents</tr>", line * 1250);
        }
        Html(page)
    };
    Router::new().route("/orders/{id}", get(page))
}

/// Runs a server. `setup` is either `axum` or `node STORE_URL`.
pub(crate) fn serve(setup: &str) {
    runtime(1).block_on(async {
        let Some(store) = setup.strip_prefix("node ") else {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind listener");
            println!("{}", listener.local_addr().expect("failed to get local address"));
            let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
            return axum::serve(listener, router().merge(sockets::router()))
                .await
                .expect("server exited with an error");
        };
        let sources = ConfigSources::on_free_ports()
            .set("ingress.max_sockets", "20000")
            .set("node.name", &format!("n{}", std::process::id()))
            .set("store.url", store);
        let pages = Module::web("pages", async || Ok::<_, BoxError>(router())).at("/orders");
        let node = App::new("web", "1").add(pages).add(live::site()).start(&sources).await;
        served::announce(node.expect("failed to start node")).await;
    });
}

pub(crate) fn pages(plan: &Plan, report: &mut Report) {
    report.section("pages", "a small HTML page served by a web module vs. plain axum");
    let servers = ["web axum", "web node sqlite::memory:"].map(|server| Process::serving(server, None));
    let mut rounds = [const { Vec::new() }; 2];
    for round in 0..plan.rounds {
        progress("pages", round, plan.rounds);
        for turn in rotation(servers.len(), round) {
            let (process, addresses) = &servers[turn];
            rounds[turn].push(runtime(1).block_on(measure(process, addresses[0], plan)));
        }
    }
    let row = |(server, own): (&str, &Vec<Sample>)| {
        let rate = |it: &Sample| it.loaded.rate;
        let cpu = tenths(median_of(own, |it| it.server));
        vec![server.into(), whole(median_of(own, rate)), hundredths(ratio(own, &rounds[0], rate)), cpu]
    };
    let rows = ["axum", "Outpost"].into_iter().zip(&rounds).map(row).collect();
    let columns = ["server", "req/s", "vs. axum", "CPU per request (µs)"];
    report.table(&format!("{CONNECTIONS} HTTP/1.1 connections"), &columns, rows);
}

async fn measure(process: &Process, address: SocketAddr, plan: &Plan) -> Sample {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut client = Client::connect(address, "GET /orders/17", BROWSER, "").await;
        assert!(client.ask().await.expect("call failed").starts_with(b"<!doctype html><title>Order 17"));
        clients.push(Arc::new(Mutex::new(client)));
    }
    let get = move |which: usize| {
        let client = Arc::clone(&clients[which]);
        async move {
            client.lock().await.ask().await.expect("call failed");
        }
    };
    Sample::of(process.0.id(), drive(CONNECTIONS, plan.time, get)).await
}
