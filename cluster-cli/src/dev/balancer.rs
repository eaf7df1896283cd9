//! Passes connections on to the nodes in turn, as a Service of Kubernetes does. So one address outlasts each restart.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

/// The time that a connection waits for a node.
const WAIT: Duration = Duration::from_secs(60);
/// The pause after all nodes have refused a connection, and after the listener has failed to accept one.
const PAUSE: Duration = Duration::from_millis(50);

/// The addresses that may get a connection now.
pub(super) type Backends = watch::Receiver<Vec<SocketAddr>>;

/// Serves until the future is dropped.
pub(super) async fn serve(listener: TcpListener, backends: Backends) {
    let mut connections = JoinSet::new();
    for turn in 0.. {
        match listener.accept().await {
            Ok((client, _)) => drop(connections.spawn(relay(client, turn, backends.clone()))),
            Err(_) => sleep(PAUSE).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn relay(mut client: TcpStream, turn: usize, backends: Backends) -> io::Result<()> {
    let mut node = timeout(WAIT, connect(turn, backends)).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}

async fn connect(turn: usize, backends: Backends) -> TcpStream {
    loop {
        let mut addresses = backends.borrow().clone();
        let first = turn.checked_rem(addresses.len()).unwrap_or_default();
        addresses.rotate_left(first);
        for address in addresses {
            if let Ok(node) = TcpStream::connect(address).await {
                return node;
            }
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn connection_waits_for_a_node_and_passes_over_one_that_is_down() {
        let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(front.local_addr().unwrap()).await.unwrap();
        client.write_u8(7).await.unwrap();
        let (nodes, backends) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(front, backends));
        // The relay has taken its copy of the receiver.
        while nodes.receiver_count() < 2 {
            tokio::task::yield_now().await;
        }
        nodes.send_replace(vec!["127.0.0.1:1".parse().unwrap(), node.local_addr().unwrap()]);
        let (mut accepted, _) = timeout(WAIT, node.accept()).await.unwrap().unwrap();
        assert_eq!(accepted.read_u8().await.unwrap(), 7);
    }
}
