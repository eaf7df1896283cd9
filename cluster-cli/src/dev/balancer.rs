//! A round-robin TCP load balancer that gives the cluster a stable address across node restarts, much like a Kubernetes
//! Service.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

/// How long a client connection waits for a backend to become available.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before retrying when `accept` fails or no backend is reachable.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Addresses of the nodes that are currently accepting connections.
pub(super) type Backends = watch::Receiver<Vec<SocketAddr>>;

/// Accepts and proxies connections until the future is dropped.
pub(super) async fn serve(listener: TcpListener, backends: Backends) {
    let mut connections = JoinSet::new();
    for turn in 0.. {
        match listener.accept().await {
            Ok((client, _)) => drop(connections.spawn(relay(client, turn, backends.clone()))),
            Err(_) => sleep(RETRY_DELAY).await,
        }
        // Reap finished connections so that the set doesn't grow without bound.
        while connections.try_join_next().is_some() {}
    }
}

async fn relay(mut client: TcpStream, turn: usize, backends: Backends) -> io::Result<()> {
    let mut node = timeout(BACKEND_TIMEOUT, connect(turn, backends)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}

/// Connects to the first reachable backend in round-robin order, retrying until one is available.
async fn connect(turn: usize, backends: Backends) -> TcpStream {
    loop {
        // Clone the list so that the channel's lock is not held across an await.
        let mut addresses = backends.borrow().clone();
        let first = turn.checked_rem(addresses.len()).unwrap_or_default();
        addresses.rotate_left(first);
        for address in addresses {
            if let Ok(node) = TcpStream::connect(address).await {
                return node;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn connection_waits_for_backend_and_skips_unreachable_ones() {
        let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(front.local_addr().unwrap()).await.unwrap();
        client.write_u8(7).await.unwrap();
        let (nodes, backends) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(front, backends));
        // Wait until the connection has been accepted, at which point its relay holds a clone of the receiver.
        while nodes.receiver_count() < 2 {
            tokio::task::yield_now().await;
        }
        nodes.send_replace(vec!["127.0.0.1:1".parse().unwrap(), node.local_addr().unwrap()]);
        let (mut accepted, _) = timeout(BACKEND_TIMEOUT, node.accept()).await.unwrap().unwrap();
        assert_eq!(accepted.read_u8().await.unwrap(), 7);
    }
}
