//! A fake database for durable modules that uses fencing tokens to reject writes from stale owners.
//!
//! ```text
//! owner at epoch 4 ─ write(4, ..) ─▶ Database, fence 5 ─▶ rejected and recorded
//! owner at epoch 5 ─ raise(5) ─────▶ returns all stored data
//! ```

use std::{
    collections::{BTreeMap, HashSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Endpoint, Server},
};

use crate::store::v1::{
    Content, RaiseRequest, WriteRequest, WriteResponse,
    database_client::DatabaseClient,
    database_server::{self, DatabaseServer},
};

/// Timeout for database requests.
const LIMIT: Duration = Duration::from_secs(2);

/// A running database, which shuts down when dropped.
#[derive(Debug)]
pub struct Database {
    address: SocketAddr,
    kept: Arc<Mutex<Tables>>,
    _server: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Tables {
    fence: u64,
    ids: Vec<String>,
    known: HashSet<String>,
    repeated: Vec<String>,
    registers: BTreeMap<String, i64>,
    refused: Vec<u64>,
}

impl Tables {
    fn pass(&mut self, fence: u64) -> Result<(), Status> {
        if fence < self.fence {
            self.refused.push(fence);
            let text = format!("stale fencing token {fence} (current token: {})", self.fence);
            return Err(Status::failed_precondition(text));
        }
        self.fence = fence;
        Ok(())
    }
}

struct Service(Arc<Mutex<Tables>>);

#[tonic::async_trait]
impl database_server::Database for Service {
    async fn raise(&self, request: Request<RaiseRequest>) -> Result<Response<Content>, Status> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.pass(request.into_inner().fence)?;
        let registers = kept.registers.clone().into_iter().collect();
        Ok(Response::new(Content { ids: kept.ids.clone(), repeated: kept.repeated.clone(), registers }))
    }

    async fn write(&self, request: Request<WriteRequest>) -> Result<Response<WriteResponse>, Status> {
        let WriteRequest { fence, content } = request.into_inner();
        let Content { ids, registers, .. } = content.unwrap_or_default();
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.pass(fence)?;
        for id in ids {
            if kept.known.insert(id.clone()) { kept.ids.push(id) } else { kept.repeated.push(id) }
        }
        kept.registers.extend(registers);
        Ok(Response::new(WriteResponse { length: kept.ids.len() as u64 }))
    }
}

impl Database {
    /// Starts an empty database on a free port at the given IP address.
    ///
    /// # Panics
    /// Panics if no port is available.
    pub async fn at(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, 0)).await.expect("failed to bind");
        let address = listener.local_addr().expect("listener is bound");
        let kept = Arc::<Mutex<Tables>>::default();
        let service = DatabaseServer::new(Service(Arc::clone(&kept)));
        let mut server = JoinSet::new();
        server.spawn(async move {
            let served = Server::builder().serve_with_incoming(service, TcpListenerStream::new(listener));
            served.await.expect("database server failed");
        });
        Self { address, kept, _server: server }
    }

    /// Returns the address of the database.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the fencing tokens of all rejected writes.
    #[must_use]
    pub fn refused(&self) -> Vec<u64> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).refused.clone()
    }
}

/// Parses the address of a database.
///
/// # Errors
/// Returns an error if `address` is invalid.
pub fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::try_from(format!("http://{address}"))?.connect_timeout(LIMIT).timeout(LIMIT))
}

/// The database client used by a module.
#[derive(Debug, Clone)]
pub struct Writer(DatabaseClient<Channel>);

impl Writer {
    /// Creates a client that connects on first use.
    #[must_use]
    pub fn to(database: &Endpoint) -> Self {
        Self(DatabaseClient::new(database.connect_lazy()).max_decoding_message_size(usize::MAX))
    }

    /// Fences off earlier owners and returns everything they wrote.
    ///
    /// # Errors
    /// Returns an error if a newer owner exists or the database is unreachable.
    pub async fn raise(&self, fence: u64) -> Result<Content, Status> {
        Ok(self.0.clone().raise(RaiseRequest { fence }).await?.into_inner())
    }

    /// Adds entries and sets registers. Returns the length of the list.
    ///
    /// # Errors
    /// Returns `ABORTED` if a newer owner exists, in which case nothing was written, or `UNAVAILABLE` if the outcome is
    /// unknown.
    pub async fn write(&self, fence: u64, content: Content) -> Result<u64, Status> {
        let written = self.0.clone().write(WriteRequest { fence, content: Some(content) }).await;
        match written {
            Ok(written) => Ok(written.into_inner().length),
            Err(status) if status.code() == Code::FailedPrecondition => Err(Status::aborted(status.message())),
            Err(status) => Err(Status::unavailable(format!("database error: {status}"))),
        }
    }
}
