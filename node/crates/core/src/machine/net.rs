//! Networking primitives.
//!
//! All sockets in this crate are created through this module, so that they can be replaced with simulated ones under
//! `--cfg outpost_simulation`.

#[cfg(outpost_simulation)]
mod simulated;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _},
};

#[cfg(not(outpost_simulation))]
pub use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket, lookup_host};
// These only connect a process to itself.
pub use tokio::net::{UnixListener, UnixStream};

#[cfg(outpost_simulation)]
pub use simulated::*;

/// Returns `true` if a UDP socket can be bound to `address`.
pub async fn can_bind_udp(address: SocketAddr) -> bool {
    #[cfg(not(outpost_simulation))]
    return UdpSocket::bind(address).await.is_ok();
    // Simulated ports are assigned explicitly and never conflict with other processes.
    #[cfg(outpost_simulation)]
    std::future::ready(address.port() > 0).await
}

/// Creates a socket that can be bound to `address`. For `[::]`, it accepts IPv4 as well, whatever the system's default.
pub fn tcp_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() {
        return TcpSocket::new_v4();
    }
    let socket = TcpSocket::new_v6()?;
    #[cfg(not(outpost_simulation))]
    socket2::SockRef::from(&socket).set_only_v6(false)?;
    Ok(socket)
}

/// Limits how much data waits in the kernel for a slow client, so that a stream can still replace it with newer data.
///
/// This is only an optimization, so it does nothing where it isn't supported.
pub fn limit_unsent_data(stream: &TcpStream) {
    #[cfg(all(target_os = "linux", not(outpost_simulation)))]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(128 << 10);
    let _ = stream;
}

/// Makes closing `stream` reset it, so that the kernel stops trying to deliver its data.
pub fn discard_unsent_data(stream: &TcpStream) {
    // This only fails if the connection has already ended.
    #[cfg(not(outpost_simulation))]
    let _ = socket2::SockRef::from(stream).set_linger(Some(std::time::Duration::ZERO));
    let _ = stream;
}

/// Returns `true` if the kernel supports IPv6 sockets, whether or not any interface has an IPv6 address.
pub(crate) fn has_ipv6() -> bool {
    std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

/// Returns the IP address at which other machines can most likely reach this one. May block on a DNS lookup.
///
/// This is the source address of the default route, or else the address of `host_name`, or else the loopback address.
pub(crate) fn own_ip(host_name: &str) -> IpAddr {
    // Connecting a UDP socket selects a route without sending anything. These addresses are reserved for documentation.
    for (local, remote) in [("0.0.0.0:0", "198.51.100.1:9"), ("[::]:0", "[2001:db8::1]:9")] {
        if let Ok(socket) = std::net::UdpSocket::bind(local)
            && socket.connect(remote).is_ok()
            && let Ok(address) = socket.local_addr()
        {
            return address.ip();
        }
    }
    let mut addresses = (host_name, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip());
    addresses.find(|ip| !ip.is_loopback()).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Moves a socket from the runtime that accepted it to the current runtime.
pub fn adopt(stream: TcpStream) -> io::Result<TcpStream> {
    #[cfg(not(outpost_simulation))]
    return TcpStream::from_std(stream.into_std()?);
    #[cfg(outpost_simulation)]
    Ok(stream)
}

/// Drains a listener's accept queue and then closes the listener.
///
/// Closing the listener directly would reset any connections that are still queued.
#[cfg(not(outpost_simulation))]
pub fn close(listener: TcpListener) -> impl Iterator<Item = io::Result<TcpStream>> {
    // Accept through `std`, because the runtime may not have received a readiness event for these connections yet.
    let listener = listener.into_std().ok();
    std::iter::from_fn(move || {
        let stream = match listener.as_ref()?.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
            accepted => accepted.map(|(stream, _)| stream),
        };
        Some(stream.and_then(|stream| stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream))))
    })
}

/// Drains a simulated listener's accept queue and then closes the listener.
#[cfg(outpost_simulation)]
pub fn close(listener: TcpListener) -> impl Iterator<Item = io::Result<TcpStream>> {
    std::iter::from_fn(move || {
        let accepted = futures_util::FutureExt::now_or_never(listener.accept())?;
        Some(accepted.map(|(stream, _)| stream))
    })
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn closing_a_listener_accepts_pending_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // Use blocking connects so that the runtime has no chance to poll the listener.
        let clients: Vec<_> = (0..3).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
        let mut accepted: Vec<TcpStream> = close(listener).map(Result::unwrap).collect();
        assert_eq!(accepted.len(), clients.len());
        std::net::TcpStream::connect(address).unwrap_err();
        for (mut client, stream) in clients.into_iter().zip(&mut accepted) {
            std::io::Write::write_all(&mut client, b"hello").unwrap();
            let mut read = [0; 5];
            stream.read_exact(&mut read).await.unwrap();
            assert_eq!(&read, b"hello");
        }
    }
}
