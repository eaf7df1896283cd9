//! Fuzz targets for code that parses untrusted input.
//!
//! Each target accepts arbitrary bytes and panics if an invariant is violated. This module is only compiled for tests
//! and by `cargo fuzz`; see `tests/fuzz/README.md`.

#[cfg(any(test, fuzzing))]
mod ingress;

use std::net::SocketAddr;

use outpost_call::{
    auth::{caller_policy::AuthPolicy, client::ClientIdentity, tokens::JwtValidator},
    link::frame,
    routing::fast_path::serving::MuxRequest,
};
use outpost_core::config::{ConfigSources, Configuration, HumanDuration, JwtSettings, TokenAlgorithm};
use outpost_credentials::{Identity, gossip::GossipKey, mutual::Credentials};
use outpost_placement::{
    document::{self, Format},
    state::{Proposal, State},
};
use outpost_proto::cluster::v1::{
    MultiplexRequest, MultiplexResponse, MuxCall, MuxReply, multiplex_request, multiplex_response,
};
use outpost_security::{
    gossip_crypto::{Ciphers, GossipDecryptor, GossipEncryptor},
    operators::Operators,
};
use prost::Message as _;

pub use crate::fuzzing::ingress::{json_ingress, json_query, json_rules};

/// The name and entry point of a fuzz target. The target's corpus directory has the same name.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets.
pub const TARGETS: [Target; 11] = [
    ("sealed_gossip", sealed_gossip),
    ("link_frames", link_frames),
    ("placement_document", placement_document),
    ("placement_log", placement_log),
    ("configuration", configuration),
    ("trust_files", trust_files),
    ("identity", identity),
    ("tokens", tokens),
    ("json_ingress", json_ingress),
    ("json_query", json_query),
    ("json_rules", json_rules),
];

/// Decrypts the input as a gossip datagram, then checks that it survives an encryption round trip.
pub fn sealed_gossip(data: &[u8]) {
    let ciphers = Ciphers::new(&[GossipKey::new([1; 32])]);
    let own: SocketAddr = ([127, 0, 0, 1], 7002).into();
    let mut opener = GossipDecryptor::new("fuzz", own);
    let _ = opener.open(&ciphers, data, 1000);
    // A node that has the key can encrypt arbitrary content, so exercise that path too.
    let mut encryptor = GossipEncryptor::new("fuzz", own, [2; 8]);
    let mut nonce = 0u8;
    let sealed = encryptor.seal(&ciphers, data, own, 1000, || {
        nonce = nonce.wrapping_add(1);
        [nonce; 24]
    });
    let Ok(datagrams) = sealed else { return };
    let mut opened = None;
    for datagram in datagrams {
        opened = opener.open(&ciphers, &datagram, 1000).expect("a datagram encrypted for this node should decrypt");
    }
    assert_eq!(opened.map(|opened| opened.message).as_deref(), Some(data), "the message should round-trip");
}

/// Decodes the input as a call and as a response, both standalone and as frames of a multiplexed stream.
pub fn link_frames(data: &[u8]) {
    let in_stream = match MultiplexRequest::decode(data) {
        Ok(MultiplexRequest { frame: Some(multiplex_request::Frame::Call(call)) }) => Some(call),
        _ => None,
    };
    for call in MuxCall::decode(data).ok().into_iter().chain(in_stream) {
        let _ = MuxRequest::of(&call);
        let _ = frame::request(call);
    }
    let in_stream = match MultiplexResponse::decode(data) {
        Ok(MultiplexResponse { frame: Some(multiplex_response::Frame::Reply(response)) }) => Some(response),
        _ => None,
    };
    for response in MuxReply::decode(data).ok().into_iter().chain(in_stream) {
        let _ = frame::response(response);
    }
}

/// Parses the input as a placement document and checks that valid documents round-trip.
pub fn placement_document(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    for format in [Format::Toml, Format::Json] {
        let Ok(document) = document::parse(text, format, "fuzz") else { continue };
        let again = document::parse(&document::render(&document.spec), Format::Toml, "fuzz");
        let again = again.unwrap_or_else(|faults| panic!("failed to parse the rendered document: {faults:?}"));
        assert_eq!(again.spec, document.spec, "the document should round-trip");
    }
}

/// Applies each line of the input as a placement log entry. A panic here would crash every node.
pub fn placement_log(data: &[u8]) {
    let mut state = State::default();
    for (index, line) in data.split(|byte| *byte == b'\n').enumerate() {
        if let Ok(proposal) = serde_json::from_slice::<Proposal>(line) {
            let _ = state.apply(index as u64 + 1, &proposal);
        }
    }
    let written = serde_json::to_vec(&state).expect("the state should serialize");
    let read: State = serde_json::from_slice(&written).expect("the serialized state should deserialize");
    assert_eq!(read, state, "the state should round-trip");
}

/// Loads the configuration, treating each line of the input as an environment variable.
pub fn configuration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let environment = pairs.map(|(key, value)| (format!("OUTPOST_{key}"), value.to_owned())).collect();
    let _ = Configuration::load(&ConfigSources { environment, ..ConfigSources::default() }, &[("cart", None)], &[]);
}

/// Parses the input as certificates, keys and an operator list.
pub fn trust_files(data: &[u8]) {
    let _ = Credentials::from_pem(data, data, data, std::time::Duration::from_secs(1_800_000_000));
    let _ = Operators::parse(&String::from_utf8_lossy(data));
}

/// Parses the input as a certificate identity.
pub fn identity(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(identity) = text.parse::<Identity>() {
        assert_eq!(identity.to_string(), text, "only the canonical form should parse");
    }
}

/// Parses the input as a JWT, a JWK set, an authorization policy and a forwarded client identity.
pub fn tokens(data: &[u8]) {
    /// The public key for the only valid token in the corpus. The private key was discarded after the token was signed.
    const KEYS: &[u8] = br#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "1",
        "x": "wbvOhIRfqYpXfQUOaa-WF9VQLnUjpYBiN6vBJ4sED1U", "y": "qOjppfQyeH9mBZwikAJ11KwsX3l-j7ew7e6NoFuQjSw"}]}"#;
    let settings = JwtSettings {
        keys: String::new(),
        allow_plaintext: false,
        claims: None,
        key_prefix: None,
        issuer: "https://id.example".to_owned(),
        audiences: vec!["shop".to_owned()],
        algorithms: vec![TokenAlgorithm::ES256, TokenAlgorithm::RS256, TokenAlgorithm::EdDSA],
        audience_claim: "aud".to_owned(),
        scopes_claim: "scope".to_owned(),
        leeway: HumanDuration::seconds(30),
    };
    let now = std::time::Duration::from_secs(1_800_000_000);
    let text = String::from_utf8_lossy(data);
    let checked = JwtValidator::new(KEYS, &settings).expect("the key set is valid").check(&text, now);
    if let Ok(client) = checked {
        let token = client.token().expect("the client presented a token");
        assert_eq!((token.subject(), token.scopes().len()), ("alice", 2), "only the token in the corpus should verify");
    }
    if let Ok(tokens) = JwtValidator::new(data, &settings) {
        let _ = tokens.check(&text, now);
    }
    let _ = AuthPolicy::parse(&text);
    if let Some(client) = ClientIdentity::decode(bytes::Bytes::copy_from_slice(data)) {
        let _ = (client.certificate(), client.token());
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, panic::catch_unwind, path::Path};

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::TARGETS;

    /// Number of mutated inputs to generate per target.
    const MUTATIONS: usize = 3000;

    /// Loads a target's corpus, sorted by file name.
    fn corpus(target: &str) -> Vec<Vec<u8>> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/corpus").join(target);
        let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read(path).unwrap()).collect()
    }

    /// Generates an input by randomly truncating, splicing, duplicating and modifying corpus entries.
    fn made(corpus: &[Vec<u8>], random: &mut SmallRng) -> Vec<u8> {
        let mut input = corpus.choose(random).cloned().unwrap_or_default();
        for _ in 0..random.random_range(1..6) {
            let at = random.random_range(0..=input.len());
            match random.random_range(0..6) {
                0 => input.truncate(at),
                1 => input.insert(at, random.random()),
                2 if at < input.len() => drop(input.remove(at)),
                3 if at < input.len() => input[at] ^= 1 << random.random_range(0..8),
                4 if at < input.len() => {
                    let piece = input[at..].to_vec();
                    input.extend(piece);
                    input.truncate(1 << 16);
                }
                _ => {
                    let other = corpus.choose(random).map(Vec::as_slice).unwrap_or_default();
                    input.truncate(at);
                    input.extend(&other[random.random_range(0..=other.len())..]);
                }
            }
        }
        input
    }

    #[test]
    #[ignore = "slow"]
    fn no_input_panics_externally_reachable_parsers() {
        for (name, target) in TARGETS {
            let corpus = corpus(name);
            assert!(!corpus.is_empty(), "corpus for `{name}` is empty");
            let mut random = SmallRng::seed_from_u64(7);
            let made = (0..MUTATIONS).map(|_| self::made(&corpus, &mut random)).collect::<Vec<_>>();
            for input in corpus.iter().chain(&made) {
                if catch_unwind(|| target(input)).is_err() {
                    panic!(
                        "fuzz target `{name}` panicked on input {:?}; add the input to tests/fuzz/corpus/{name}",
                        String::from_utf8_lossy(input)
                    );
                }
            }
        }
    }
}
