//! A minimal HTTP/1.1 client, cheap enough that the server is the bottleneck.

use std::{io, net::SocketAddr};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

/// A connection that sends the same request repeatedly.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    head: String,
    body: Vec<u8>,
}

impl Client {
    /// Connects to `server` and prepares the request. `start` contains the method and path, and `fields` contains
    /// CRLF-terminated header lines.
    pub(crate) async fn connect(server: SocketAddr, start: &str, fields: &str, body: &str) -> Self {
        let stream = TcpStream::connect(server).await.expect("failed to connect");
        stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`");
        let length = if body.is_empty() { String::new() } else { format!("content-length: {}\r\n", body.len()) };
        let request = format!("{start} HTTP/1.1\r\nhost: localhost\r\n{fields}{length}\r\n{body}").into_bytes();
        Self { stream: BufReader::new(stream), request, head: String::new(), body: Vec::new() }
    }

    /// Sends the request and returns the response body.
    pub(crate) async fn ask(&mut self) -> io::Result<&[u8]> {
        self.stream.write_all(&self.request).await?;
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            assert!(self.stream.read_line(&mut self.head).await? > 0, "connection closed by the server");
        }
        assert!(self.head.starts_with("HTTP/1.1 200"), "{}", self.head);
        let length = self.head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        self.body.resize(length.expect("missing `content-length` header"), 0);
        self.stream.read_exact(&mut self.body).await?;
        Ok(&self.body)
    }
}
