//! Binds a node's listening sockets.

use std::io;

use outpost_core::{
    config::{Configuration, ListenAddr, Settings},
    machine::{TcpListener, TcpSocket, net},
};
use outpost_module::StartError;

/// A node's bound sockets.
///
/// The ingress and admin sockets are bound up front but do not listen until the node is able to respond.
pub(super) struct NodeListeners {
    pub(super) ingress: ReservedPort,
    pub(super) admin: Option<ReservedPort>,
    pub(super) cluster: TcpListener,
    pub(super) health: Option<TcpListener>,
    pub(super) metrics: Option<TcpListener>,
}

impl NodeListeners {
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

/// A listen address, along with the setting it came from for use in error messages.
#[derive(Clone)]
struct AddressSetting {
    address: ListenAddr,
    key: &'static str,
    /// Where the setting was set.
    origin: String,
}

impl AddressSetting {
    fn new(configuration: &Configuration, key: &'static str, address: ListenAddr) -> Self {
        Self { address, key, origin: configuration.origin(key) }
    }

    fn bind(&self) -> io::Result<TcpSocket> {
        let address = self.address.address();
        let socket = net::tcp_socket(address)?;
        // SO_REUSEADDR lets us rebind a fixed port while connections from a previous process are still in TIME_WAIT. An
        // ephemeral port doesn't need it, and leaving it off prevents another process from taking the port before we
        // start listening.
        socket.set_reuseaddr(address.port() != 0)?;
        socket.bind(address)?;
        Ok(socket)
    }

    fn reserve(&self) -> Result<ReservedPort, StartError> {
        let socket = self.bind().map_err(|error| self.listen_error(error))?;
        Ok(ReservedPort { socket, setting: self.clone() })
    }

    fn listen(&self) -> Result<TcpListener, StartError> {
        self.reserve()?.listen()
    }

    /// Opens the cluster listener.
    ///
    /// Gossip uses the same port number over UDP. If the port is ephemeral, binding is retried until it finds one that
    /// is free for both TCP and UDP.
    async fn listen_for_nodes(&self) -> Result<TcpListener, StartError> {
        const MAX_ATTEMPTS: usize = 16;
        for _ in 1..MAX_ATTEMPTS {
            let listener = self.listen()?;
            match listener.local_addr() {
                Ok(chosen) if self.address.address().port() == 0 && !net::can_bind_udp(chosen).await => {}
                _ => return Ok(listener),
            }
        }
        self.listen()
    }

    fn listen_error(&self, error: io::Error) -> StartError {
        let remedy = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "stop the process that is using it, or choose another port (0 picks a free port)"
            }
            io::ErrorKind::AddrNotAvailable => "choose an address that is assigned to this machine",
            io::ErrorKind::PermissionDenied => {
                "choose port 1024 or higher, or run with permission to bind privileged ports"
            }
            _ => "choose another address",
        };
        let address = self.address.to_string();
        StartError::Listen { address, key: self.key, origin: self.origin.clone(), error, remedy }
    }
}

/// A socket that is bound but not listening yet, so that clients cannot connect before the node is serving.
pub(super) struct ReservedPort {
    socket: TcpSocket,
    setting: AddressSetting,
}

impl ReservedPort {
    pub(super) fn listen(self) -> Result<TcpListener, StartError> {
        self.socket.listen(1024).map_err(|error| self.setting.listen_error(error))
    }
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use super::*;

    fn bind(port: u16) -> Result<ReservedPort, StartError> {
        AddressSetting { address: ListenAddr::loopback(port), key: "admin.listen", origin: String::new() }.reserve()
    }

    /// Without the reservation, another process could start listening on the port first.
    #[tokio::test]
    async fn binding_reserves_a_port_before_listening() {
        let first = bind(0).unwrap();
        let port = first.socket.local_addr().unwrap().port();
        assert!(bind(port).is_err(), "port {port} should already be reserved");
        first.listen().unwrap();
    }
}
