//! Tests node discovery through a headless Service, using the system resolver.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    process::Command,
};

use outpost_testkit::within;
use outpost_tests::{
    lacks,
    nameserver::{NAME, NameServer},
    processes::{Fleet, START},
};
use tokio::{net::UdpSocket, task::JoinSet};

const FLEET: &str = env!("CARGO_BIN_EXE_node");
/// Ports shared by all pods, as in a Kubernetes Service.
const PORTS: [u16; 3] = [7000, 7001, 7002];
/// Enables the debug line that lists the resolved seeds.
const LOG_FILTER: &str = "log.filter=info,outpost_cluster::discovery=debug";

/// A DNS server and a fleet of nodes whose `/etc/resolv.conf` points to it.
struct Pods {
    server: NameServer,
    fleet: Fleet,
}

/// Returns a loopback address for a pod. The address includes the process ID so that concurrent tests do not collide.
fn pod(number: u8) -> IpAddr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 100 + number, high, low).into()
}

impl Pods {
    /// Creates `count` pods.
    async fn of(count: u8) -> Self {
        let server = NameServer::start().await.unwrap_or_else(|error| lacks("port 53", &error.to_string()));
        let places = (1..=count).map(|number| (pod(number), PORTS)).collect();
        let seeds = format!(r#"cluster.seeds=["{NAME}:{}"]"#, PORTS[2]);
        let mut fleet = Fleet::at(FLEET, places, &[&seeds, LOG_FILTER]);
        let resolv_conf = fleet.dir().join("resolv.conf");
        fs::write(&resolv_conf, server.resolv_conf()).unwrap();
        let mounted = format!(r#"mount --bind {} /etc/resolv.conf && exec "$@""#, resolv_conf.display());
        let wrapper = ["unshare", "--mount", "sh", "-c", &mounted, "sh"].map(str::to_owned).to_vec();
        let problem = match Command::new(&wrapper[0]).args(&wrapper[1..]).arg("true").output() {
            Ok(tried) if tried.status.success() => None,
            Ok(tried) => Some(String::from_utf8_lossy(&tried.stderr).trim().to_owned()),
            Err(error) => Some(format!("`{}`: {error}", wrapper[0])),
        };
        if let Some(problem) = problem {
            lacks("a mount namespace", &problem);
        }
        for index in 0..count.into() {
            fleet.node_mut(index).wrapper.clone_from(&wrapper);
        }
        Self { server, fleet }
    }
}

#[tokio::test]
async fn pods_are_discovered_through_dns() {
    let Pods { server, mut fleet } = Pods::of(4).await;
    // The Service exists before any of its pods.
    fleet.start(0);
    server.wait_for_nxdomain().await;
    fleet.logs(0, "failed to resolve seed", START).await;
    server.publish([pod(1)]);
    for index in [1, 2] {
        fleet.start(index);
    }
    // Only the first pod is published, so the others have to contact it.
    for index in 0..3 {
        fleet.settled(index, 3, START).await;
    }

    // Restart the second node at a new address and without seeds, so that it can only be found through DNS.
    fleet.kill(1).await;
    let elsewhere = fleet.node(3).cluster;
    let node_2 = fleet.node_mut(1);
    node_2.cluster = elsewhere;
    node_2.settings.push("cluster.seeds=[]".to_owned());
    fleet.start(1);
    server.publish([pod(1), pod(3), pod(4)]);
    for index in 0..3 {
        fleet.settled(index, 3, START).await;
    }
    let line = fleet.logs(0, &elsewhere.to_string(), START).await;
    assert!(line.contains("resolved seeds"), "{line}");
}

/// The addresses do not fit in one datagram, so the resolver falls back to TCP.
#[tokio::test]
async fn large_dns_response_falls_back_to_tcp() {
    let Pods { server, mut fleet } = Pods::of(1).await;
    // Seeds are contacted in random order, so listen on all of them.
    let mut greetings = JoinSet::new();
    for last in 10..=90 {
        let socket = UdpSocket::bind((pod(last), PORTS[2])).await.unwrap();
        greetings.spawn(async move { socket.recv_from(&mut [0; 2048]).await.map(drop) });
    }
    server.publish((10..=90).map(pod));
    fleet.start(0);
    within("a gossip packet", greetings.join_next()).await.unwrap().unwrap().unwrap();
    server.wait_for_tcp_query().await;
    let line = fleet.logs(0, "resolved seeds", START).await;
    assert_eq!(line.matches(":7002").count(), 81, "{line}");
}
