//! Makes a pooler assign a server to a connection before that sends a large statement.
//!
//! A full PgBouncer ignores the cancel request of a client that is waiting. Once it has a server, it only drops the
//! statement if the client's `Terminate` is in the same buffer. So a large statement waits here instead, until the server
//! has responded to a message that has no effect. That message has no `Sync`, so the connection keeps its server.

use std::{io, sync::OnceLock, time::Duration};

use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    sync::watch,
    time::timeout,
};

use super::exchange::{HEADER_SIZE, PING};

/// Half of PgBouncer's default `pkt_buf`.
const MAX_UNRESERVED_SIZE: usize = 2048;
/// Closes a portal that doesn't exist, and asks for the response.
const CLOSE_AND_FLUSH: &[u8] = b"C\0\0\0\x0dPoutpost\0H\0\0\0\x04";
const BEGIN: &[u8] = b"Q\0\0\0\x0aBEGIN\0";
const ROLLBACK: &[u8] = b"Q\0\0\0\x0dROLLBACK\0";
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// One timeout can also mean that either end has stalled.
const FLUSH_ATTEMPTS: u32 = 2;

/// The requests that the tunnel itself makes on one connection.
pub(super) struct Reservations<'a> {
    /// Shared by all connections. PgCat ignores `Flush`.
    supports_flush: &'a OnceLock<bool>,
    unanswered: watch::Sender<u32>,
}

impl<'a> Reservations<'a> {
    pub(super) fn new(supports_flush: &'a OnceLock<bool>) -> Self {
        Self { supports_flush, unanswered: watch::Sender::new(0) }
    }

    /// Returns `true` if a request of this size has to wait for [`Self::reserve`], unless it is in a transaction.
    ///
    /// That includes the first request of the first connections. Later, the probe would destroy an unnamed statement.
    pub(super) fn is_needed(&self, size: usize) -> bool {
        self.supports_flush.get().is_none_or(|&supports_flush| supports_flush && size > MAX_UNRESERVED_SIZE)
    }

    /// Waits until the connection, which must be idle, has a server. Responses must pass through [`Self::take_responses`].
    pub(super) async fn reserve(&self, server: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if self.supports_flush.get().is_none() {
            self.probe(server).await?;
        }
        if self.supports_flush.get() == Some(&true) {
            self.send(server, CLOSE_AND_FLUSH).await?;
            self.until_answered().await;
        }
        Ok(())
    }

    /// Finds out whether `Flush` works. In a transaction, a pooler that doesn't respond isn't merely waiting for a server.
    async fn probe(&self, server: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        self.send(server, BEGIN).await?;
        self.until_answered().await;
        let mut supports_flush = false;
        for _ in 0..FLUSH_ATTEMPTS {
            self.send(server, CLOSE_AND_FLUSH).await?;
            supports_flush |= timeout(FLUSH_TIMEOUT, self.until_answered()).await.is_ok();
            self.send(server, PING).await?;
            self.until_answered().await;
        }
        self.send(server, ROLLBACK).await?;
        self.until_answered().await;
        if self.supports_flush.set(supports_flush).is_ok() && !supports_flush {
            tracing::warn!("the pooler ignores `Flush`, so it may run a large statement that has been abandoned");
        }
        Ok(())
    }

    async fn send(&self, server: &mut (impl AsyncWrite + Unpin), request: &[u8]) -> io::Result<()> {
        self.unanswered.send_modify(|count| *count += 1);
        server.write_all(request).await?;
        server.flush().await
    }

    async fn until_answered(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.unanswered.subscribe().wait_for(|&count| count == 0).await;
    }

    /// Completes as soon as one of our own requests is waiting for its response.
    pub(super) async fn until_asking(&self) {
        let _ = self.unanswered.subscribe().wait_for(|&count| count > 0).await;
    }

    /// Removes the responses to our own requests. Returns `false` if more are due, in which case the caller must append to
    /// `received` and try again.
    pub(super) fn take_responses(&self, received: &mut Vec<u8>) -> bool {
        while *self.unanswered.borrow() > 0 {
            if !remove_response(received) {
                return false;
            }
            self.unanswered.send_modify(|count| *count -= 1);
        }
        true
    }
}

/// Removes the first response if it is complete, but keeps the messages that the server sends unasked.
fn remove_response(received: &mut Vec<u8>) -> bool {
    let mut kept = Vec::new();
    let mut rest = &received[..];
    while let Some((message, after)) = split_message(rest) {
        rest = after;
        match message[0] {
            // `NotificationResponse`, `NoticeResponse` and `ParameterStatus`.
            b'A' | b'N' | b'S' => kept.extend(message),
            // `CloseComplete` and `ReadyForQuery`.
            b'3' | b'Z' => {
                received.splice(..received.len() - rest.len(), kept);
                return true;
            }
            _ => {}
        }
    }
    false
}

fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let &[_, length @ ..] = bytes.first_chunk::<HEADER_SIZE>()?;
    bytes.split_at_checked(1 + u32::from_be_bytes(length) as usize)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn client_only_gets_what_the_server_has_sent_unasked(size in 1..40usize) {
            const NOTIFICATION: &[u8] = b"A\0\0\0\x0aZ\0\0\0\x05I";
            let messages = [NOTIFICATION, b"C\0\0\0\x0aBEGIN\0", b"Z\0\0\0\x05T", NOTIFICATION, b"3\0\0\0\x04", NOTIFICATION];
            let supports_flush = OnceLock::new();
            let reservations = Reservations::new(&supports_flush);
            reservations.unanswered.send_replace(2);
            let mut received = Vec::new();
            let mut forwarded = Vec::new();
            for chunk in messages.concat().chunks(size) {
                received.extend(chunk);
                if reservations.take_responses(&mut received) {
                    forwarded.append(&mut received);
                }
            }
            prop_assert_eq!(forwarded, NOTIFICATION.repeat(3));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pooler_that_ignores_flush_is_not_asked_again() {
        let supports_flush = OnceLock::new();
        let reservations = Reservations::new(&supports_flush);
        let (mut near, mut far) = tokio::io::duplex(100);
        let pooler = async {
            let ready = b"Z\0\0\0\x05T".as_slice();
            let synced = ([CLOSE_AND_FLUSH, PING].concat(), [b"3\0\0\0\x04", ready].concat());
            let script = [(BEGIN.into(), ready.into()), synced.clone(), synced, (ROLLBACK.into(), ready.into())];
            for (request, mut response) in script {
                let mut received = vec![0; request.len()];
                tokio::io::AsyncReadExt::read_exact(&mut far, &mut received).await.unwrap();
                assert_eq!(received, request);
                assert!(reservations.take_responses(&mut response) && response.is_empty());
            }
        };
        tokio::join!(reservations.reserve(&mut near), pooler).0.unwrap();
        assert!(!reservations.is_needed(usize::MAX));
    }
}
