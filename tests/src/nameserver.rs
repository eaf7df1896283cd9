//! A DNS server that mimics CoreDNS for a headless Service.
//!
//! Responses list the pod addresses in random order and are truncated over UDP if they are too long. If there are no
//! pods, the server returns NXDOMAIN.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{SOA, SRV},
    },
};
use rand::seq::SliceRandom as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::watch,
    task::JoinSet,
};

/// The only name that exists.
pub const NAME: &str = "shop-nodes.shop.svc.cluster.local";
/// Record TTL in seconds.
const TTL: u32 = 5;
/// Maximum UDP response size in bytes for clients that do not use EDNS.
const PLAIN_UDP: usize = 512;

/// A running DNS server, which shuts down when dropped.
#[derive(Debug)]
pub struct NameServer {
    /// The address of the server.
    pub address: SocketAddr,
    zone: watch::Sender<Zone>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Zone {
    pods: BTreeSet<IpAddr>,
    /// The port in the SRV record `_grpc._tcp` of the name.
    service: Option<u16>,
}

impl NameServer {
    /// Starts the server on a free port, for clients that are configured with its address.
    ///
    /// # Panics
    /// Panics if no port is available.
    pub async fn on_free_port() -> Self {
        let address = crate::ports::reserve();
        let udp = UdpSocket::bind(address).await.expect("the port is reserved");
        let tcp = TcpListener::bind(address).await.expect("the port is reserved");
        let zone = watch::Sender::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_udp(udp, zone.clone()));
        tasks.spawn(serve_tcp(tcp, zone.clone()));
        Self { address, zone, _tasks: tasks }
    }

    /// Sets the pods.
    pub fn publish(&self, pods: impl IntoIterator<Item = IpAddr>) {
        self.zone.send_modify(|zone| zone.pods = pods.into_iter().collect());
    }

    /// Adds an SRV record `_grpc._tcp` whose target is the name.
    pub fn publish_service(&self, port: u16) {
        self.zone.send_modify(|zone| zone.service = Some(port));
    }
}

async fn serve_udp(socket: UdpSocket, zone: watch::Sender<Zone>) {
    let mut buffer = [0; 4096];
    // Receive errors only indicate that an earlier client closed its port, so they are ignored.
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        let Some((answer, max)) = answer(&zone, &buffer[..length]) else { continue };
        let bytes = answer.to_vec().expect("failed to encode response");
        let bytes =
            if bytes.len() > max { answer.truncate().to_vec().expect("failed to encode response") } else { bytes };
        let _ = socket.send_to(&bytes, client).await;
    }
}

async fn serve_tcp(listener: TcpListener, zone: watch::Sender<Zone>) {
    let mut clients = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        clients.spawn(serve_client(stream, zone.clone()));
    }
}

async fn serve_client(mut stream: TcpStream, zone: watch::Sender<Zone>) {
    while let Ok(length) = stream.read_u16().await {
        let mut question = vec![0; length.into()];
        if stream.read_exact(&mut question).await.is_err() {
            return;
        }
        let Some((answer, _)) = answer(&zone, &question) else { return };
        let bytes = answer.to_vec().expect("failed to encode response");
        let length = u16::try_from(bytes.len()).expect("response too large");
        if stream.write_all(&[&length.to_be_bytes(), &bytes[..]].concat()).await.is_err() {
            return;
        }
    }
}

/// Returns the response to a query and the maximum size that the client accepts over UDP.
fn answer(zone: &watch::Sender<Zone>, question: &[u8]) -> Option<(Message, usize)> {
    let question = Message::from_vec(question).ok()?;
    let max = question.edns.as_ref().map_or(PLAIN_UDP, |edns| edns.max_payload().into());
    let query = question.queries.first()?.clone();
    let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
    answer.metadata.authoritative = true;
    answer.metadata.recursion_desired = question.metadata.recursion_desired;
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    if let Some(edns) = question.edns {
        answer.set_edns(edns);
    }

    let name = query.name().to_ascii().to_lowercase();
    let mut pods: Vec<IpAddr> = zone.borrow().pods.iter().copied().collect();
    let known = name.trim_end_matches('.') == NAME && !pods.is_empty();
    pods.shuffle(&mut rand::rng());
    let records = pods.into_iter().filter_map(|pod| match (pod, query.query_type()) {
        (IpAddr::V4(pod), RecordType::A) => Some(RData::A(pod.into())),
        (IpAddr::V6(pod), RecordType::AAAA) => Some(RData::AAAA(pod.into())),
        _ => None,
    });
    let service = zone.borrow().service.filter(|_| name == format!("_grpc._tcp.{NAME}."));
    if let Some(port) = service {
        let record = SRV::new(0, 0, port, Name::from_ascii(format!("{NAME}.")).expect("name should be valid"));
        answer.add_answer(Record::from_rdata(query.name().clone(), TTL, RData::SRV(record)));
    } else if known {
        answer.add_answers(records.map(|data| Record::from_rdata(query.name().clone(), TTL, data)));
    } else {
        answer.metadata.response_code = ResponseCode::NXDomain;
    }
    // Negative responses carry an SOA record, which determines how long they may be cached.
    if answer.answers.is_empty() {
        let zone = Name::from_ascii("cluster.local.").expect("name should be valid");
        let server = Name::from_ascii("ns.dns.cluster.local.").expect("name should be valid");
        let soa = SOA::new(server.clone(), server, 1, 7200, 1800, 86400, TTL);
        answer.add_authority(Record::from_rdata(zone, TTL, RData::SOA(soa)));
    }
    Some((answer, max))
}
