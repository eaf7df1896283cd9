//! A stand-in for a Kubernetes Service that balances new connections across the ready nodes.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// A running load balancer. Dropping it closes all connections.
#[derive(Debug)]
pub struct Service {
    /// The address for clients.
    pub address: SocketAddr,
    ready: Arc<Mutex<Vec<SocketAddr>>>,
    _tasks: JoinSet<()>,
}

impl Service {
    /// Starts a load balancer in front of the given nodes.
    ///
    /// # Panics
    /// Panics if no port is available.
    pub async fn before(nodes: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
        let address = listener.local_addr().expect("listener is bound");
        let ready = Arc::new(Mutex::new(nodes));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, Arc::clone(&ready)));
        Self { address, ready, _tasks: tasks }
    }

    /// Routes new connections to `nodes`. Existing connections are not affected.
    pub fn leads_to(&self, nodes: Vec<SocketAddr>) {
        *self.ready.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }
}

async fn serve(listener: TcpListener, ready: Arc<Mutex<Vec<SocketAddr>>>) {
    let mut open = JoinSet::new();
    for turn in 0.. {
        let Ok((mut client, _)) = listener.accept().await else { return };
        let node = {
            let ready = ready.lock().unwrap_or_else(PoisonError::into_inner);
            ready[turn % ready.len()]
        };
        open.spawn(async move {
            if let Ok(mut server) = TcpStream::connect(node).await {
                // The client and the server handle the error themselves.
                let _ = copy_bidirectional(&mut client, &mut server).await;
            }
        });
    }
}
