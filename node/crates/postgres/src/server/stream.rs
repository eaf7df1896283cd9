//! Opens a stream to a server that is as well authenticated as the store's, for another driver to log in on.

use std::{io, net::SocketAddr, sync::Arc};

use outpost_core::machine::{
    disk,
    net::{TcpStream, UnixStream, discard_unsent_data},
};
use outpost_credentials::postgres::{PostgresVerifier, Verification};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::Mutex,
};
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig,
        client::Resumption,
        pki_types::{CertificateDer, ServerName},
    },
};

use super::{PgAddress, PgConnectError, PgServer, load_password, tls::TlsMode};

/// The message that asks a server to start TLS.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

pub(crate) type ServerStream = Box<dyn Socket>;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    /// Closes the stream, and gives up on the bytes that have not reached the server.
    fn reset(self: Box<Self>);
}

impl Socket for TcpStream {
    fn reset(self: Box<Self>) {
        discard_unsent_data(&self);
    }
}

impl Socket for TlsStream<TcpStream> {
    fn reset(self: Box<Self>) {
        discard_unsent_data(self.get_ref().0);
    }
}

impl Socket for UnixStream {
    fn reset(self: Box<Self>) {}
}

/// The last certificate whose server has proven with channel binding that it knows the password.
#[derive(Debug, Default)]
pub(crate) struct TrustedCertificate(Mutex<Option<CertificateDer<'static>>>);

impl PgServer {
    /// Returns `true` if sqlx would accept a server that the store refuses.
    pub(crate) fn is_stricter_than_sqlx(&self) -> bool {
        let tls = &self.url.tls;
        let is_stricter = tls.root_file.is_some() || tls.disables_tls12 || self.needs_channel_binding();
        tls.mode != TlsMode::Disable && is_stricter
    }

    fn needs_channel_binding(&self) -> bool {
        self.url.config.get_channel_binding() == ChannelBinding::Require
    }

    pub(crate) async fn open_stream(
        &self,
        address: &PgAddress,
        trusted: &TrustedCertificate,
    ) -> Result<ServerStream, PgConnectError> {
        let (name, socket_address) = match address {
            PgAddress::Tcp { name, ip, port } => (name, SocketAddr::new(*ip, *port)),
            PgAddress::Unix { dir, port } => {
                return Ok(Box::new(UnixStream::connect(dir.join(format!(".s.PGSQL.{port}"))).await?));
            }
        };
        let mut stream = TcpStream::connect(socket_address).await?;
        stream.set_nodelay(true)?;
        if self.url.tls.mode == TlsMode::Disable {
            return Ok(Box::new(stream));
        }
        if self.url.config.get_ssl_negotiation() != SslNegotiation::Direct {
            stream.write_all(&SSL_REQUEST).await?;
            match stream.read_u8().await? {
                b'S' => {}
                b'N' if self.url.tls.mode < TlsMode::Require && !self.needs_channel_binding() => {
                    return Ok(Box::new(stream));
                }
                _ => return Err(PgConnectError::TlsUnsupported),
            }
        }
        Ok(Box::new(self.start_tls(stream, name, address, trusted).await?))
    }

    async fn start_tls(
        &self,
        stream: TcpStream,
        name: &str,
        address: &PgAddress,
        trusted: &TrustedCertificate,
    ) -> Result<TlsStream<TcpStream>, PgConnectError> {
        let settings = self.url.tls.clone();
        let tls = disk::blocking(move || settings.load()).await??;
        let server_name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::new(tls.clone())).connect(server_name, stream).await?;

        if self.needs_channel_binding() {
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let certificate = certificate.ok_or_else(|| io::Error::other("the server has no certificate"))?;
            let mut trusted = trusted.0.lock().await;
            if trusted.as_ref() != Some(certificate) {
                self.log_in_with_binding(address, tls, certificate.clone()).await?;
                *trusted = Some(certificate.clone());
            }
        }
        Ok(stream)
    }

    /// Succeeds if the server that has the key of `certificate` also knows the password.
    async fn log_in_with_binding(
        &self,
        address: &PgAddress,
        mut tls: ClientConfig,
        certificate: CertificateDer<'static>,
    ) -> Result<(), PgConnectError> {
        let mut config = self.url.config.clone();
        let password_file = self.password_file.clone();
        let mut config = disk::blocking(move || load_password(&mut config, password_file).map(|()| config)).await??;
        if let PgAddress::Tcp { name, ip, port } = address {
            config.host(name).hostaddr(*ip).port(*port).ssl_mode(SslMode::Require);
        }
        tls.dangerous()
            .set_certificate_verifier(Arc::new(PostgresVerifier::new(Verification::Issuer, vec![certificate])));
        // A resumed session would skip the verifier.
        tls.resumption = Resumption::disabled();
        let (client, connection) = config.connect(MakeRustlsConnect::new(tls)).await.map_err(PgConnectError::Driver)?;
        drop(client);
        connection.await.map_err(PgConnectError::Driver)
    }
}
