use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use outpost_identity::{
    Identity,
    keyring::{self, GossipKey},
    mutual,
};
use outpost_proto::id::{NodeId, Timestamp};
use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::Instant,
};

use super::{
    test_ca::{self, TestCa},
    *,
};
use crate::{config::TrustSettings, machine::TcpListener};

/// Connects two nodes. Returns the results of the connecting and of the accepting end.
async fn meet(client: &NodeTls, server: &NodeTls, meant: Option<&str>) -> (io::Result<()>, io::Result<Option<String>>) {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
    let address = listener.local_addr().unwrap();
    let meant = meant.map(|node| NodeId::parse(node).unwrap());
    let accepting = async {
        let (stream, _) = listener.accept().await?;
        let (_, peer, _) = Acceptor::for_nodes(server).unwrap().accept(stream).await?;
        Ok(peer.map(|accepted| match accepted {
            RemoteEnd::Peer(peer) => peer.0.to_string(),
            RemoteEnd::Client(_) => "a client".to_owned(),
        }))
    };
    let connecting = async { client.connect(address, meant.as_ref()).await.map(drop) };
    tokio::join!(connecting, accepting)
}

#[tokio::test]
async fn peer_with_another_node_name_is_refused() {
    let realm = TestCa::new();
    let one = realm.trust("node-1");
    let two = realm.trust("node-2");
    let (connected, accepted) = meet(&one, &two, Some("node-2")).await;
    connected.unwrap();
    assert_eq!(accepted.unwrap().unwrap(), "spiffe://example.org/outpost/shop/node/node-1");
    // Only the address of a seed is known, not its name.
    meet(&one, &two, None).await.0.unwrap();
    let refused = meet(&one, &two, Some("node-3")).await.0.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
    let text = refused.to_string();
    assert!(text.contains("node/node-2") && text.contains("`node-3`"), "{text}");
}

#[tokio::test]
async fn nodes_of_different_authorities_refuse_each_other() {
    let ours = TestCa::new().trust("node-1");
    let theirs = TestCa::new().trust("node-2");
    let (connected, accepted) = meet(&ours, &theirs, Some("node-2")).await;
    let text = connected.unwrap_err().to_string();
    assert!(text.contains("none of the authorities"), "{text}");
    assert!(accepted.is_err());
}

const A_DAY: Duration = Duration::from_secs(86_400);

#[tokio::test]
async fn revoked_node_is_refused_in_both_directions() {
    let realm = TestCa::new();
    realm.revoke(&[], A_DAY);
    let [one, two, three] = ["node-1", "node-2", "node-3"].map(|node| realm.trust(node));
    meet(&one, &two, Some("node-2")).await.0.unwrap();
    realm.revoke(&["node-2"], A_DAY);
    for trust in [&one, &three] {
        test_ca::follow(trust);
    }
    let refused = meet(&one, &two, Some("node-2")).await.0.unwrap_err().to_string();
    assert!(refused.contains("it has been revoked"), "{refused}");
    let refused = meet(&two, &one, Some("node-1")).await.1.unwrap_err().to_string();
    assert!(refused.contains("it has been revoked"), "{refused}");
    let (connected, accepted) = meet(&one, &three, Some("node-3")).await;
    assert!(connected.is_ok() && accepted.is_ok(), "{connected:?} {accepted:?}");
    // The revoked node itself does not use the new list either: its own certificate would be invalid.
    let follows = two.follows().unwrap();
    for _look in 0..2 {
        follows.follow();
    }
    let fault = follows.fault().unwrap();
    assert!(fault.contains("`trust.certificate`") && fault.contains("revoked"), "{fault}");
}

#[test]
fn unusable_revocation_lists_are_reported_and_not_used() {
    let realm = TestCa::new();
    realm.revoke(&["node-2"], A_DAY);
    let trust = realm.trust("node-1");
    let follows = trust.follows().unwrap();
    let stranger = TestCa::new();
    stranger.revoke(&[], A_DAY);
    for (lists, part) in [
        (String::new(), "there is no list of revoked certificates"),
        ("garbage".to_owned(), "there is no list of revoked certificates"),
        (stranger.read("crl.pem"), "none of the authorities"),
    ] {
        let path = realm.write("crl.pem", &lists).unwrap();
        let before = trust.changes();
        for _look in 0..2 {
            follows.follow();
        }
        let fault = follows.fault().unwrap();
        let file = format!("{} (`trust.crl`)", path.display());
        assert!(fault.starts_with(&file) && fault.contains(part), "{fault}");
        assert_eq!(trust.changes(), before, "what was in force stays");
    }
}

#[test]
fn outdated_revocation_list_is_reported_and_stays_in_force() {
    let realm = TestCa::new();
    realm.revoke(&["node-2"], Duration::ZERO);
    let trust = realm.trust("node-1");
    let followed = [trust.follows().unwrap()];
    let problem = TrustSummary::of(&trust, None, &followed).problem.unwrap();
    assert!(problem.contains("`trust.crl`") && problem.contains("stays in force"), "{problem}");
    realm.revoke(&["node-2"], A_DAY);
    test_ca::follow(&trust);
    assert_eq!(TrustSummary::of(&trust, None, &followed).problem, None);
}

/// The connection ends whatever it is used for, even if the other end would go on.
#[tokio::test(start_paused = true)]
async fn connection_ends_when_its_certificate_expires() {
    let realm = TestCa::new();
    let one = realm.trust("node-1");
    let two = realm.trust_for("node-2", Duration::from_secs(100));
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
    let acceptor = Acceptor::for_nodes(&two).unwrap();
    let accepting = async { acceptor.accept(listener.accept().await.unwrap().0).await.unwrap() };
    let (connected, _accepted) = tokio::join!(one.connect(listener.local_addr().unwrap(), None), accepting);
    let mut stream = connected.unwrap().0;
    let began = Instant::now();
    let error = stream.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted, "{error}");
    // Open calls have 30 seconds more.
    let lasted = began.elapsed().as_secs_f64();
    assert!((125.0..135.0).contains(&lasted), "{lasted}");
    assert!(stream.write_u8(0).await.is_err() && stream.read_u8().await.is_err(), "it stays over");
}

#[test]
fn node_may_speak_only_for_itself() {
    let identity: Identity = "spiffe://example.org/outpost/shop/node/node-1".parse().unwrap();
    let peer = Peer(identity);
    assert!(may_speak_for(Some(&peer), "node-1").is_ok());
    assert!(may_speak_for(Some(&peer), "node-2").is_err());
    // Without certificates, everybody is trusted.
    assert!(may_speak_for(None, "node-2").is_ok());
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
    let realm = TestCa::new();
    let keys = keyring::render(&[GossipKey::new([9; 32])]);
    let path = realm.write("gossip.keys", &keys).unwrap();
    let settings = TrustSettings { gossip_keys: Some(path), ..TrustSettings::default() };
    let shown = format!("{:?} {:?}", GossipKeys::load(&settings).unwrap(), realm.trust("node-1"));
    assert!(!shown.contains(&GossipKey::new([9; 32]).secret()[..8]), "{shown}");
    assert!(!shown.contains("PRIVATE"), "{shown}");
    assert!(files::is_open_to_all(Path::new("/etc/passwd")));
}

/// The name of a client is chosen from the names in its certificate.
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
        mutual::shown(&[certificate.der().clone()]).map(|shown| shown.name)
    };
    assert_eq!(shown("c", vec![dns("d.example"), uri("spiffe://example.org/u")]).unwrap(), "spiffe://example.org/u");
    assert_eq!(
        shown("c", vec![uri("spiffe://example.org/1"), uri("spiffe://example.org/2")]).unwrap(),
        "spiffe://example.org/1"
    );
    assert_eq!(shown("c", vec![dns("d.example")]).unwrap(), "d.example");
    assert_eq!(shown("c", vec![]).unwrap(), "c");
    // An authority may check URIs, and sign any common name.
    for none in ["spiffe://example.org/u", "", &"c".repeat(2000)] {
        assert!(shown(none, vec![]).is_err(), "{none}");
    }
    assert!(mutual::shown(&[]).is_err());
}
