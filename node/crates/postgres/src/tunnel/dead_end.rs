//! Accepts logins without a server, for the pool to close such a connection in place of a real one.
//!
//! sqlx sends a connection's remaining bytes before it closes that, however long the server takes to read them. All that
//! a hook of its pool can do about it is to replace the connection.

use std::io;

use outpost_core::machine::net::UnixStream;
use tokio::io::{AsyncWriteExt as _, copy, sink};

/// Selects the dead end in place of the server. It is next to the tunnel's other socket.
pub const DEAD_END_PORT: u16 = 0;
/// `AuthenticationOk` and `ReadyForQuery`.
const WELCOME: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";

pub(super) async fn serve(mut client: UnixStream) -> io::Result<()> {
    client.write_all(WELCOME).await?;
    copy(&mut client, &mut sink()).await.map(drop)
}
