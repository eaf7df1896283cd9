//! Fuzzes the functions that read input from strangers. Compiled only for tests and by `cargo fuzz`: see
//! `tests/fuzz/README.md`.
//!
//! Each target takes any bytes, and panics if an expected property does not hold. The panic is the finding.

use std::net::SocketAddr;

use outpost_identity::{
    Identity,
    keyring::{self, GossipKey},
    mutual::Credentials,
    revocation::Lists,
};
use outpost_placement::{
    document::{self, Format},
    state::{Proposal, State},
};
use outpost_proto::cluster::v1::{CarryRequest, CarryResponse, MuxCall, MuxReply, carry_request, carry_response};
use prost::Message as _;

pub use crate::server::ingress::fuzzing::{json_ingress, json_query, json_rules};
use crate::{
    call::fast_path::serving::MuxRequest,
    config::{ConfigSources, Configuration, HumanDuration, JwtSettings, TokenAlgorithm},
    host::dedupe::book::{Book, Bounds},
    link::frame,
    security::{
        ClientIdentity,
        caller_policy::Policy,
        gossip_crypto::{Opener, Ring, Sealer},
        operators::Operators,
        tokens::Tokens,
    },
};

/// A target: its name, which its corpus folder shares, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// All targets.
pub const TARGETS: [Target; 12] = [
    ("sealed_gossip", sealed_gossip),
    ("link_frames", link_frames),
    ("cached_responses", cached_responses),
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

/// Opens the input as a datagram of gossip. Then encrypts the input as a message, which must decrypt to the same bytes.
pub fn sealed_gossip(data: &[u8]) {
    let ring = Ring::new(&[GossipKey::new([1; 32])]);
    let own: SocketAddr = ([127, 0, 0, 1], 7002).into();
    let mut opener = Opener::new("fuzz", own);
    let _ = opener.open(&ring, data, 1000);
    // A node with a key could send this: the encrypted content is any bytes.
    let mut sealer = Sealer::new("fuzz", own, [2; 8]);
    let mut nonce = 0u8;
    let sealed = sealer.seal(&ring, data, own, 1000, || {
        nonce = nonce.wrapping_add(1);
        [nonce; 24]
    });
    let Ok(datagrams) = sealed else { return };
    let mut opened = None;
    for datagram in datagrams {
        opened = opener.open(&ring, &datagram, 1000).expect("what was sealed for here is opened");
    }
    assert_eq!(opened.map(|opened| opened.message).as_deref(), Some(data), "a message comes out as it went in");
}

/// Reads a call and an answer from another node: by themselves, and as frames of the shared stream.
pub fn link_frames(data: &[u8]) {
    let in_stream = match CarryRequest::decode(data) {
        Ok(CarryRequest { frame: Some(carry_request::Frame::Call(call)) }) => Some(call),
        _ => None,
    };
    for call in MuxCall::decode(data).ok().into_iter().chain(in_stream) {
        let _ = MuxRequest::of(&call);
        let _ = frame::request(call);
    }
    let in_stream = match CarryResponse::decode(data) {
        Ok(CarryResponse { frame: Some(carry_response::Frame::Reply(response)) }) => Some(response),
        _ => None,
    };
    for response in MuxReply::decode(data).ok().into_iter().chain(in_stream) {
        let _ = frame::response(response);
    }
}

/// Reads the answers that travel with a module's state.
pub fn cached_responses(data: &[u8]) {
    let mut book = Book::<()>::new(Bounds { entries: 100, bytes: 1 << 20 });
    let _ = book.decode(data);
}

/// Parses a placement document. A valid document must read the same after it was written.
pub fn placement_document(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    for format in [Format::Toml, Format::Json] {
        let Ok(document) = document::parse(text, format, "fuzz") else { continue };
        let again = document::parse(&document::render(&document.spec), Format::Toml, "fuzz");
        let again = again.unwrap_or_else(|faults| panic!("what was rendered is not read: {faults:?}"));
        assert_eq!(again.spec, document.spec, "a document reads the same again");
    }
}

/// Applies entries of the placement log, one per line. A panic in an entry would end every voter.
pub fn placement_log(data: &[u8]) {
    let mut state = State::default();
    for (index, line) in data.split(|byte| *byte == b'\n').enumerate() {
        if let Ok(proposal) = serde_json::from_slice::<Proposal>(line) {
            let _ = state.apply(index as u64 + 1, &proposal);
        }
    }
    let written = serde_json::to_vec(&state).expect("a state is written");
    let read: State = serde_json::from_slice(&written).expect("what was written is read");
    assert_eq!(read, state, "a state reads the same again");
}

/// Reads settings from environment variables, one per line.
pub fn configuration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let environment = pairs.map(|(key, value)| (format!("OUTPOST_{key}"), value.to_owned())).collect();
    let _ = Configuration::load(&ConfigSources { environment, ..ConfigSources::default() }, &[("cart", None)], &[]);
}

/// Reads files of certificates, keys, revoked certificates and operators.
pub fn trust_files(data: &[u8]) {
    let _ = Credentials::from_pem(data, data, data, std::time::Duration::from_secs(1_800_000_000));
    // The input is both the authority and its revocation list.
    let _ = Lists::from_pem(data, data);
    let text = String::from_utf8_lossy(data);
    let _ = Operators::parse(&text);
    if let Ok(keys) = keyring::parse(&text) {
        assert_eq!(keyring::parse(&keyring::render(&keys)), Ok(keys), "a keyring reads the same again");
    }
}

/// Parses the identity in a certificate.
pub fn identity(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(identity) = text.parse::<Identity>() {
        assert_eq!(identity.to_string(), text, "there is one way to write an identity");
    }
}

/// Checks a client's token. Reads a key set, a policy, and the client that another node reports.
pub fn tokens(data: &[u8]) {
    /// A public key whose private key is gone. It has signed one token, which is in the corpus.
    const KEYS: &[u8] = br#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "1",
        "x": "wbvOhIRfqYpXfQUOaa-WF9VQLnUjpYBiN6vBJ4sED1U", "y": "qOjppfQyeH9mBZwikAJ11KwsX3l-j7ew7e6NoFuQjSw"}]}"#;
    let settings = JwtSettings {
        keys: std::path::PathBuf::new(),
        issuer: "https://id.example".to_owned(),
        audiences: vec!["shop".to_owned()],
        algorithms: vec![TokenAlgorithm::ES256, TokenAlgorithm::RS256, TokenAlgorithm::EdDSA],
        scopes_claim: "scope".to_owned(),
        leeway: HumanDuration::seconds(30),
    };
    let now = std::time::Duration::from_secs(1_800_000_000);
    let text = String::from_utf8_lossy(data);
    let checked = Tokens::new(KEYS, &settings).expect("a good key").check(&text, now);
    if let Ok(client) = checked {
        let token = client.token().expect("it has shown one");
        assert_eq!((token.subject(), token.scopes().len()), ("alice", 2), "nothing else was ever signed");
    }
    if let Ok(tokens) = Tokens::new(data, &settings) {
        let _ = tokens.check(&text, now);
    }
    let _ = Policy::parse(&text);
    if let Some(client) = ClientIdentity::decode(bytes::Bytes::copy_from_slice(data)) {
        let _ = (client.certificate(), client.token());
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, panic::catch_unwind, path::Path};

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::TARGETS;

    /// The number of inputs that are made for each target.
    const MADE: usize = 3000;

    /// Returns the inputs of a folder, sorted by name.
    fn corpus(target: &str) -> Vec<Vec<u8>> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/corpus").join(target);
        let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read(path).unwrap()).collect()
    }

    /// Makes an input out of others: cut, joined, with bytes changed, doubled or left out.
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
            assert!(!corpus.is_empty(), "{name} has nothing to begin with");
            let mut random = SmallRng::seed_from_u64(7);
            let made = (0..MADE).map(|_| self::made(&corpus, &mut random)).collect::<Vec<_>>();
            for input in corpus.iter().chain(&made) {
                if catch_unwind(|| target(input)).is_err() {
                    panic!(
                        "{name} breaks with {:?}; keep it in tests/fuzz/corpus/{name}",
                        String::from_utf8_lossy(input)
                    );
                }
            }
        }
    }
}
