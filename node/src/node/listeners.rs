//! Binds the addresses of a node.

use std::io;

use crate::{
    config::{Configuration, Listen, Settings},
    machine::{TcpListener, TcpSocket, net},
    module::StartError,
};

/// The sockets of a node. Those for clients and operators listen only once the node has something to say.
pub(super) struct Listeners {
    pub(super) ingress: ReservedPort,
    pub(super) admin: Option<ReservedPort>,
    pub(super) cluster: TcpListener,
    pub(super) health: Option<TcpListener>,
    pub(super) metrics: Option<TcpListener>,
}

impl Listeners {
    pub(super) async fn bind(configuration: &Configuration) -> Result<Self, StartError> {
        let Settings { ingress, admin, cluster, health, metrics, .. } = &configuration.settings;
        let ingress = AddressSetting::new(configuration, "ingress.listen", ingress.listen);
        let operators = AddressSetting::new(configuration, "admin.listen", admin.listen);
        let cluster = AddressSetting::new(configuration, "cluster.listen", cluster.listen);
        let health = health.listen.map(|address| AddressSetting::new(configuration, "health.listen", address));
        let metrics = metrics.listen.map(|address| AddressSetting::new(configuration, "metrics.listen", address));
        Ok(Self {
            ingress: ingress.reserve()?,
            admin: if admin.enabled { Some(operators.reserve()?) } else { None },
            cluster: cluster.listen_for_nodes().await?,
            health: health.as_ref().map(AddressSetting::listen).transpose()?,
            metrics: metrics.as_ref().map(AddressSetting::listen).transpose()?,
        })
    }
}

/// An address, with the setting that an error has to name.
#[derive(Clone)]
struct AddressSetting {
    address: Listen,
    key: &'static str,
    /// The place where the key was set.
    origin: String,
}

impl AddressSetting {
    fn new(configuration: &Configuration, key: &'static str, address: Listen) -> Self {
        Self { address, key, origin: configuration.origin(key) }
    }

    fn bind(&self) -> io::Result<TcpSocket> {
        let address = self.address.address();
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // With this flag, connections of a process that has just ended do not block the port. A free port that the
        // system chose has no such connections. Without the flag, nobody else can take it before this socket
        // listens.
        socket.set_reuseaddr(address.port() != 0)?;
        socket.bind(address)?;
        Ok(socket)
    }

    fn reserve(&self) -> Result<ReservedPort, StartError> {
        let socket = self.bind().map_err(|error| self.refusal(error))?;
        Ok(ReservedPort { socket, setting: self.clone() })
    }

    fn listen(&self) -> Result<TcpListener, StartError> {
        self.reserve()?.listen()
    }

    /// Listens for other nodes. Gossip uses the same port for datagrams. So if the system chooses the port, it must be free
    /// for both.
    async fn listen_for_nodes(&self) -> Result<TcpListener, StartError> {
        const TRIES: usize = 16;
        for _ in 1..TRIES {
            let listener = self.listen()?;
            match listener.local_addr() {
                Ok(chosen) if self.address.address().port() == 0 && !net::takes_datagrams(chosen).await => {}
                _ => return Ok(listener),
            }
        }
        self.listen()
    }

    fn refusal(&self, error: io::Error) -> StartError {
        let remedy = match error.kind() {
            io::ErrorKind::AddrInUse => "end the program that uses it, or choose another port (0 is any free one)",
            io::ErrorKind::AddrNotAvailable => "choose an address of this machine",
            io::ErrorKind::PermissionDenied => "choose a port from 1024 up, or run with the right to use this one",
            _ => "choose another address",
        };
        let address = self.address.to_string();
        StartError::Listen { address, key: self.key, origin: self.origin.clone(), error, remedy }
    }
}

/// An address that is bound but does not listen yet, so that nobody can connect before the node serves.
pub(super) struct ReservedPort {
    socket: TcpSocket,
    setting: AddressSetting,
}

impl ReservedPort {
    pub(super) fn listen(self) -> Result<TcpListener, StartError> {
        self.socket.listen(1024).map_err(|error| self.setting.refusal(error))
    }
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use super::*;

    fn bind(port: u16) -> Result<ReservedPort, StartError> {
        AddressSetting { address: Listen::loopback(port), key: "admin.listen", origin: String::new() }.reserve()
    }

    /// Binding reserves a free port. Otherwise another process could listen on it first.
    #[tokio::test]
    async fn binding_reserves_a_port_before_listening() {
        let first = bind(0).unwrap();
        let port = first.socket.local_addr().unwrap().port();
        assert!(bind(port).is_err(), "two have port {port}");
        first.listen().unwrap();
    }
}
