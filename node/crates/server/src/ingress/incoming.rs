//! Holds on to connections that arrive before their server has started.

use std::{collections::VecDeque, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use outpost_core::machine::{TcpListener, TcpStream, net};

/// Maximum number of connections to keep open while none of them has sent anything.
const MAX_IDLE: usize = 64;
/// Delay before accepting again after an error.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// A listener, along with the connections that have already been accepted from it.
#[derive(Debug)]
pub struct Incoming {
    pub(super) listener: TcpListener,
    pub(super) accepted: VecDeque<TcpStream>,
}

impl From<TcpListener> for Incoming {
    fn from(listener: TcpListener) -> Self {
        Self { listener, accepted: VecDeque::new() }
    }
}

impl Incoming {
    /// Waits until a client sends data, which a TCP health check never does. This method is cancel safe.
    pub async fn wait_for_request(&mut self) {
        loop {
            let streams = self.accepted.iter().enumerate();
            let mut peeks: FuturesUnordered<_> =
                streams.map(|(index, stream)| async move { (index, net::has_data(stream).await) }).collect();
            tokio::select! {
                biased;
                Some((index, has_data)) = peeks.next() => {
                    if has_data {
                        return;
                    }
                    drop(peeks);
                    self.accepted.remove(index);
                }
                accepted = self.listener.accept() => {
                    drop(peeks);
                    match accepted {
                        Ok((stream, _)) => self.accepted.push_back(stream),
                        Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
                    }
                    if self.accepted.len() > MAX_IDLE {
                        self.accepted.pop_front();
                    }
                }
            }
        }
    }
}
