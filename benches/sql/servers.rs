//! The servers that run in this executable: an Outpost application, and the same routes with plain axum and sqlx.

use std::{env, process::ExitCode};

use axum::{Router, extract::State, routing::post};
use outpost::prelude::*;
use sqlx::{PgPool, postgres::PgPoolOptions};
use tokio::net::TcpListener;

const READ_PRODUCT: &str = "SELECT name FROM products WHERE id = $1";
const INSERT_ORDER: &str = "INSERT INTO orders DEFAULT VALUES RETURNING id";

struct Billing;

#[outpost::service]
impl Billing {
    pub async fn invoice(&self, tx: &mut Tx, order: i64) -> outpost::Result<()> {
        sqlx::query("INSERT INTO invoices (order_id) VALUES ($1)").bind(order).execute(&mut **tx).await?;
        Ok(())
    }
}

#[derive(Clone, Dependencies)]
struct Site {
    db: Db,
    jobs: JobQueue<BillingHandle>,
}

async fn query(pool: State<PgPool>) -> web::Result<String> {
    Ok(sqlx::query_scalar(READ_PRODUCT).bind(1).fetch_one(&*pool).await?)
}

async fn query_on_db(site: State<Site>) -> web::Result<String> {
    Ok(sqlx::query_scalar(READ_PRODUCT).bind(1).fetch_one(&site.db).await?)
}

async fn rows(pool: State<PgPool>) -> web::Result<String> {
    let rows: Vec<(i32, String)> =
        sqlx::query_as("SELECT n, repeat('x', 100) FROM generate_series(1, 1000) n").fetch_all(&*pool).await?;
    Ok(rows.len().to_string())
}

async fn transaction(pool: State<PgPool>) -> web::Result<&'static str> {
    let mut tx = pool.begin().await?;
    for _ in 0..10 {
        sqlx::query(READ_PRODUCT).bind(1).fetch_one(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok("ok")
}

/// The routes that both servers have in common.
fn reads() -> Router<PgPool> {
    Router::new().route("/query", post(query)).route("/rows", post(rows)).route("/transaction", post(transaction))
}

/// Inserts an order, and enqueues as many jobs as the body says.
async fn order(site: State<Site>, jobs: String) -> web::Result<&'static str> {
    let mut tx = site.db.begin().await?;
    let id = sqlx::query_scalar(INSERT_ORDER).fetch_one(&mut *tx).await?;
    for _ in 0..jobs.parse::<u32>()? {
        site.jobs.enqueue_in(&mut tx, BillingCall::invoice(id))?;
    }
    tx.commit().await?;
    Ok("ok")
}

async fn plain_order(pool: State<PgPool>) -> web::Result<&'static str> {
    let mut tx = pool.begin().await?;
    sqlx::query(INSERT_ORDER).fetch_one(&mut *tx).await?;
    tx.commit().await?;
    Ok("ok")
}

pub(crate) fn outpost() -> ExitCode {
    let site = async |site: Site| {
        let router = reads().with_state(site.db.pool().clone());
        Ok::<_, BoxError>(router.route("/db", post(query_on_db)).route("/order", post(order)).with_state(site))
    };
    App::new("bench", "1.0.0").add(Module::web("site", site)).add(Module::service("billing", || Billing)).main()
}

#[tokio::main]
pub(crate) async fn plain() -> Result<(), BoxError> {
    let pool = PgPoolOptions::new().max_connections(env::var("POOL")?.parse()?);
    let pool = pool.connect(&env::var("DATABASE_URL")?).await?;
    let router = reads().route("/db", post(query)).route("/order", post(plain_order)).with_state(pool);
    Ok(axum::serve(TcpListener::bind(env::var("LISTEN")?).await?, router).await?)
}
