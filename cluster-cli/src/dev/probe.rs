//! Asks a node whether it is ready, as an orchestrator does.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

/// The time that a node has to become ready.
const LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(50);
/// The most bytes of an answer.
const MAX_ANSWER: u64 = 16 << 10;

/// Waits until the node with this `health.listen` is ready. The error is the last reason that it has given.
pub(super) async fn ready(health: SocketAddr) -> Result<(), String> {
    let mut why = "it does not answer".to_owned();
    let asking = async {
        loop {
            let answer = ask(health).await.unwrap_or_default();
            match answer.split_once("\r\n\r\n") {
                Some((head, _)) if head.split(' ').nth(1) == Some("200") => return,
                Some((_, body)) => why = body.trim().to_owned(),
                None => {}
            }
            sleep(PAUSE).await;
        }
    };
    timeout(LIMIT, asking).await.map_err(|_| why)
}

async fn ask(health: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(health).await?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut answer = String::new();
    stream.take(MAX_ANSWER).read_to_string(&mut answer).await?;
    Ok(answer)
}
