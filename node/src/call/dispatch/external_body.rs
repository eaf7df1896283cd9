//! Limits the messages of an external server, and removes what only nodes may say from its trailers.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use outpost_proto::id::ModuleName;
use tonic::{Status, body::Body};

use crate::context::{
    error::CallError,
    headers,
    message::{PREFIX, framed_size},
};

/// The body of an external server's answer. It ends with an error at the prefix of a message that is too large.
pub(super) struct ExternalBody {
    body: Body,
    module: ModuleName,
    scanner: Scanner,
    /// Whether the next frame is the error.
    is_refused: bool,
}

/// Follows the prefixes of messages, wherever frames end. Pure.
struct Scanner {
    most: usize,
    /// Whether the limit is one for all messages together.
    is_unary: bool,
    prefix: Vec<u8>,
    /// The bytes that the current message still lacks.
    missing: usize,
    /// The size of the earlier messages with their prefixes, if they count.
    total: usize,
}

impl Scanner {
    /// Reads the next data. Returns how much of it comes before a message that is too large, if there is one.
    fn excess(&mut self, data: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            let skipped = self.missing.min(data.len() - at);
            self.missing -= skipped;
            at += skipped;
            let start = at;
            at = data.len().min(at + PREFIX - self.prefix.len());
            self.prefix.extend_from_slice(&data[start..at]);
            let size = framed_size(&self.prefix)?;
            if self.total + size - PREFIX > self.most {
                return Some(start);
            }
            self.prefix.clear();
            self.missing = size - PREFIX;
            if self.is_unary {
                self.total += size;
            }
        }
    }
}

impl ExternalBody {
    pub(super) fn wrap(body: Body, module: &ModuleName, most: usize, is_unary: bool) -> Body {
        let scanner = Scanner { most, is_unary, prefix: Vec::new(), missing: 0, total: 0 };
        Body::new(Self { body, module: module.clone(), scanner, is_refused: false })
    }
}

impl http_body::Body for ExternalBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if std::mem::take(&mut self.is_refused) {
            let error =
                Status::from(CallError::AnswerTooLarge { module: self.module.clone(), most: self.scanner.most });
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(error.add_header(&mut trailers).map(|()| Frame::trailers(trailers))));
        }
        let Some(mut frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        if let Some(trailers) = frame.trailers_mut() {
            headers::strip(trailers);
        }
        if let Some(data) = frame.data_mut()
            && let Some(good) = self.scanner.excess(data)
        {
            data.truncate(good);
            self.body = Body::empty();
            self.is_refused = true;
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        !self.is_refused && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_large_message_is_found_wherever_frames_end() {
        let body = [&[0, 0, 0, 0, 3, 9, 9, 9][..], &[0; PREFIX], &[0, 0, 0, 0, 4, 9, 9, 9, 9]].concat();
        for (is_unary, end_of_prefix) in [(false, 18), (true, 13)] {
            for size in 1..=body.len() {
                let mut scanner = Scanner { most: 3, is_unary, prefix: Vec::new(), missing: 0, total: 0 };
                let found = body.chunks(size).position(|frame| scanner.excess(frame).is_some());
                assert_eq!(found, Some((end_of_prefix - 1) / size), "frames of {size} bytes");
            }
        }
    }
}
