//! A frame-level HTTP/2 client for simulating behavior that real client libraries never exhibit.

use std::io;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The HTTP/2 client connection preface.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types.
pub mod kind {
    #![allow(missing_docs, reason = "named as in RFC 9113")]
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const CONTINUATION: u8 = 9;
}

/// The flag that marks a SETTINGS or PING frame as an acknowledgement.
pub const ACK: u8 = 1;
/// The flag that marks a HEADERS or DATA frame as the last of its stream.
pub const END_STREAM: u8 = 1;
/// The flag that marks a HEADERS frame without a CONTINUATION.
pub const END_HEADERS: u8 = 4;

/// A received frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The frame type, one of the constants in [`kind`].
    pub kind: u8,
    /// The flags.
    pub flags: u8,
    /// The stream ID, or 0 for connection-level frames.
    pub stream: u32,
    /// The frame payload.
    pub payload: Vec<u8>,
}

impl Frame {
    /// Returns the value of a setting in a SETTINGS frame.
    #[must_use]
    pub fn setting(&self, id: u16) -> Option<u32> {
        let entry = self.payload.chunks_exact(6).find(|entry| entry[..2] == id.to_be_bytes())?;
        Some(u32::from_be_bytes(entry[2..].try_into().expect("each setting is 6 bytes long")))
    }

    /// Returns the error code of an RST_STREAM or GOAWAY frame.
    #[must_use]
    pub fn error_code(&self) -> Option<u32> {
        let at = if self.kind == kind::GOAWAY { 4 } else { 0 };
        Some(u32::from_be_bytes(self.payload.get(at..at + 4)?.try_into().expect("slice is 4 bytes long")))
    }
}

/// Encodes a frame.
#[must_use]
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("frame too large");
    let mut bytes = length.to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Encodes gRPC request headers as uncompressed HPACK.
#[must_use]
pub fn grpc_headers(path: &str) -> Vec<u8> {
    headers_of(path, "application/grpc")
}

/// Encodes request headers with the given content type.
#[must_use]
pub fn headers_of(path: &str, content_type: &str) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "test"),
        ("content-type", content_type),
        ("te", "trailers"),
    ];
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0); // literal header field without indexing, new name
        for text in [name, value] {
            block.push(u8::try_from(text.len()).ok().filter(|len| *len < 127).expect("header too long"));
            block.extend(text.as_bytes());
        }
    }
    block
}

/// An HTTP/2 connection that sends no frames automatically after the handshake.
#[derive(Debug)]
pub struct RawConnection {
    stream: TcpStream,
}

impl RawConnection {
    /// Connects, and waits for the server's settings, which show that the server has accepted the connection.
    ///
    /// # Errors
    /// Returns an error if socket I/O fails.
    pub async fn connect(address: std::net::SocketAddr) -> io::Result<(Self, Frame)> {
        Self::begin(TcpStream::connect(address).await?).await
    }

    /// Performs the HTTP/2 handshake on an existing socket. See [`Self::connect`].
    ///
    /// # Errors
    /// Returns an error if socket I/O fails.
    pub async fn begin(stream: TcpStream) -> io::Result<(Self, Frame)> {
        let mut raw = Self { stream };
        raw.send(PREFACE).await?;
        raw.send(&frame(kind::SETTINGS, 0, 0, &[])).await?;
        let settings = raw.next().await?;
        assert_eq!(settings.kind, kind::SETTINGS, "{settings:?}");
        raw.send(&frame(kind::SETTINGS, ACK, 0, &[])).await?;
        Ok((raw, settings))
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// Returns an error if socket I/O fails.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// Reads the next frame.
    ///
    /// # Errors
    /// Returns an error if socket I/O fails or the connection is closed.
    pub async fn next(&mut self) -> io::Result<Frame> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        self.stream.read_exact(&mut payload).await?;
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        Ok(Frame { kind: head[3], flags: head[4], stream, payload })
    }

    /// Reads frames until one satisfies `wanted`, and returns it.
    ///
    /// # Errors
    /// Returns an error if socket I/O fails or the connection is closed.
    pub async fn find(&mut self, wanted: impl Fn(&Frame) -> bool) -> io::Result<Frame> {
        loop {
            let frame = self.next().await?;
            if wanted(&frame) {
                return Ok(frame);
            }
        }
    }

    /// Sends a PING and waits for the acknowledgement.
    ///
    /// # Errors
    /// Returns an error if socket I/O fails or the connection is closed.
    pub async fn ping(&mut self) -> io::Result<()> {
        self.send(&frame(kind::PING, 0, 0, b"are you?")).await?;
        self.find(|frame| frame.kind == kind::PING && frame.flags == ACK).await.map(|_| ())
    }

    /// Reads until the server closes the connection. Returns the error code of its GOAWAY, if it sent one.
    pub async fn closed(&mut self) -> Option<u32> {
        let mut code = None;
        while let Ok(frame) = self.next().await {
            if frame.kind == kind::GOAWAY {
                code = frame.error_code();
            }
        }
        code
    }

    /// Returns the socket.
    pub fn into_inner(self) -> TcpStream {
        self.stream
    }
}
