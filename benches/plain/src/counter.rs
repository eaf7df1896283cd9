//! A counter in PostgreSQL, and its gRPC service.

use sqlx::PgPool;
use tokio::sync::broadcast;
use tonic::{Request, Response, Status};

use crate::v1::{Count, Name, counter_server};

#[derive(Clone)]
pub struct Counter {
    pool: PgPool,
    pub changes: broadcast::Sender<Count>,
}

impl Counter {
    pub async fn connect(url: &str) -> sqlx::Result<Self> {
        let pool = PgPool::connect(url).await?;
        let create = "CREATE TABLE IF NOT EXISTS counts (name text PRIMARY KEY, value bigint NOT NULL)";
        sqlx::query(create).execute(&pool).await?;
        Ok(Self { pool, changes: broadcast::Sender::new(16) })
    }

    pub async fn read(&self, name: &str) -> sqlx::Result<Count> {
        let query = sqlx::query_scalar("SELECT value FROM counts WHERE name = $1").bind(name);
        Ok(Count { value: query.fetch_optional(&self.pool).await?.unwrap_or(0) })
    }

    pub async fn increment(&self, name: &str) -> sqlx::Result<Count> {
        let mut count = self.read(name).await?;
        count.value = count.value.saturating_add(1);
        let upsert = "INSERT INTO counts VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = $2";
        sqlx::query(upsert).bind(name).bind(count.value).execute(&self.pool).await?;
        let _ = self.changes.send(count);
        Ok(count)
    }
}

fn unavailable(error: sqlx::Error) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl counter_server::Counter for Counter {
    async fn get(&self, request: Request<Name>) -> Result<Response<Count>, Status> {
        self.read(&request.get_ref().name).await.map(Response::new).map_err(unavailable)
    }

    async fn add(&self, request: Request<Name>) -> Result<Response<Count>, Status> {
        self.increment(&request.get_ref().name).await.map(Response::new).map_err(unavailable)
    }
}
