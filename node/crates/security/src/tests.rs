use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use outpost_core::machine::TcpListener;
use outpost_credentials::{Identity, gossip::GossipKey, mutual};
use outpost_proto::id::{NodeId, Timestamp};
use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::Instant,
};

use super::*;
use crate::test_ca::TestCa;

/// Performs a handshake between two nodes and returns the client-side and server-side results.
async fn handshake(
    client: &NodeTls,
    server: &NodeTls,
    expected: Option<&str>,
) -> (io::Result<()>, io::Result<Option<String>>) {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
    let address = listener.local_addr().unwrap();
    let expected = expected.map(|node| NodeId::parse(node).unwrap());
    let accepting = async {
        let (stream, _) = listener.accept().await?;
        let (_, peer, _) = Acceptor::for_nodes(server).unwrap().accept(stream).await?;
        Ok(peer.map(|accepted| match accepted {
            RemoteEnd::Peer(peer) => peer.0.to_string(),
            RemoteEnd::Client(_) => "a client".to_owned(),
        }))
    };
    let connecting = async { client.connect(address, expected.as_ref()).await.map(drop) };
    tokio::join!(connecting, accepting)
}

#[tokio::test]
async fn peer_with_unexpected_node_name_is_rejected() {
    let ca = TestCa::new();
    let one = ca.trust("node-1");
    let two = ca.trust("node-2");
    let (connected, accepted) = handshake(&one, &two, Some("node-2")).await;
    connected.unwrap();
    assert_eq!(accepted.unwrap().unwrap(), "spiffe://example.org/outpost/shop/node/node-1");
    // Without an expected name, any node of the cluster is accepted.
    handshake(&one, &two, None).await.0.unwrap();
    let refused = handshake(&one, &two, Some("node-3")).await.0.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
    let text = refused.to_string();
    assert!(text.contains("node/node-2") && text.contains("`node-3`"), "{text}");
}

#[tokio::test]
async fn nodes_with_different_cas_reject_each_other() {
    let ours = TestCa::new().trust("node-1");
    let theirs = TestCa::new().trust("node-2");
    let (connected, accepted) = handshake(&ours, &theirs, Some("node-2")).await;
    let text = connected.unwrap_err().to_string();
    assert!(text.contains("not signed by a trusted CA"), "{text}");
    assert!(accepted.is_err());
}

/// The connection is closed even if the peer keeps it open.
#[tokio::test(start_paused = true)]
async fn connection_closes_when_certificate_expires() {
    let ca = TestCa::new();
    let one = ca.trust("node-1");
    let two = ca.trust_for("node-2", Duration::from_secs(100));
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
    let acceptor = Acceptor::for_nodes(&two).unwrap();
    let accepting = async { acceptor.accept(listener.accept().await.unwrap().0).await.unwrap() };
    let (connected, _accepted) = tokio::join!(one.connect(listener.local_addr().unwrap(), None), accepting);
    let mut stream = connected.unwrap().0;
    let started_at = Instant::now();
    let error = stream.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted, "{error}");
    // The certificate is valid for 100 seconds, followed by a 30-second grace period.
    let lasted = started_at.elapsed().as_secs_f64();
    assert!((125.0..135.0).contains(&lasted), "{lasted}");
    assert!(stream.write_u8(0).await.is_err() && stream.read_u8().await.is_err(), "the stream should stay closed");
}

#[test]
fn node_cannot_impersonate_another_node() {
    let identity: Identity = "spiffe://example.org/outpost/shop/node/node-1".parse().unwrap();
    let peer = Peer(identity);
    assert!(verify_peer_node(Some(&peer), "node-1").is_ok());
    assert!(verify_peer_node(Some(&peer), "node-2").is_err());
    // All peers are trusted when TLS is disabled.
    assert!(verify_peer_node(None, "node-2").is_ok());
}

#[test]
fn expiring_certificate_is_reported_in_advance() {
    let shown = TrustSummary { expires: Timestamp(3_000_000), renew: Timestamp(2_000_000), ..TrustSummary::default() };
    let node = NodeId::parse("node-1").unwrap();
    assert_eq!(shown.problems(&node, Timestamp(1_999_999)), Vec::<String>::new());
    assert!(shown.problems(&node, Timestamp(2_000_000))[0].contains("expires in 16m 40s"));
    assert!(shown.problems(&node, Timestamp(3_000_000))[0].contains("has expired"));
    assert_eq!(TrustSummary::default().problems(&node, Timestamp(9)), Vec::<String>::new());
}

#[test]
fn debug_output_hides_all_keys() {
    let ca = TestCa::new();
    let key = GossipKey::new([9; 32]);
    let shown = format!("{:?} {:?}", GossipKeys::new(std::slice::from_ref(&key)), ca.trust("node-1"));
    assert!(shown.contains(&format!("{:?}", key.id())), "{shown}");
    assert!(!shown.contains("09090909") && !shown.contains("9, 9, 9"), "{shown}");
    assert!(!shown.contains("PRIVATE"), "{shown}");
    assert!(files::is_world_readable(Path::new("/etc/passwd")));
}

/// URIs take precedence over DNS names, which take precedence over the common name.
#[test]
fn client_name_is_chosen_from_its_certificate() {
    let uri = |text: &str| SanType::URI(text.try_into().unwrap());
    let dns = |text: &str| SanType::DnsName(text.try_into().unwrap());
    let shown = |common: &str, names: Vec<SanType>| {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common);
        params.subject_alt_names = names;
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        mutual::client_certificate(&[certificate.der().clone()]).map(|shown| shown.name)
    };
    assert_eq!(shown("c", vec![dns("d.example"), uri("spiffe://example.org/u")]).unwrap(), "spiffe://example.org/u");
    assert_eq!(
        shown("c", vec![uri("spiffe://example.org/1"), uri("spiffe://example.org/2")]).unwrap(),
        "spiffe://example.org/1"
    );
    assert_eq!(shown("c", vec![dns("d.example")]).unwrap(), "d.example");
    assert_eq!(shown("c", vec![]).unwrap(), "c");
    // Common names that look like URIs are rejected, as are empty and oversized ones.
    for none in ["spiffe://example.org/u", "", &"c".repeat(2000)] {
        assert!(shown(none, vec![]).is_err(), "{none}");
    }
    assert!(mutual::client_certificate(&[]).is_err());
}
