use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const NOW: u64 = 1_800_000_000;

fn key(byte: u8) -> GossipKey {
    GossipKey::new([byte; 32])
}

fn ciphers(keys: &[u8]) -> Ciphers {
    Ciphers::new(&keys.iter().map(|byte| key(*byte)).collect::<Vec<_>>())
}

fn to() -> SocketAddr {
    "10.0.0.2:7002".parse().unwrap()
}

fn from() -> SocketAddr {
    "10.0.0.1:7002".parse().unwrap()
}

/// Returns the expected result of `GossipDecryptor::open` for a complete message.
fn delivered(message: &[u8]) -> Result<Option<PlainMessage>, DropReason> {
    Ok(Some(PlainMessage { from: from(), message: message.to_vec() }))
}

fn encryptor() -> GossipEncryptor {
    GossipEncryptor::new("shop", from(), [7; 8])
}

fn decryptor() -> GossipDecryptor {
    GossipDecryptor::new("shop", to())
}

/// Returns a deterministic generator of unique nonces.
fn nonces() -> impl FnMut() -> [u8; NONCE_LEN] {
    let mut count = 0u64;
    move || {
        count += 1;
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&count.to_be_bytes());
        nonce
    }
}

fn encrypted(message: &[u8]) -> Vec<Vec<u8>> {
    encryptor().seal(&ciphers(&[1]), message, to(), NOW, nonces()).unwrap()
}

#[test]
fn replayed_datagram_is_rejected() {
    let mut decryptor = decryptor();
    let datagrams = encrypted(b"hello");
    assert_eq!(datagrams.len(), 1);
    assert_eq!(decryptor.open(&ciphers(&[1]), &datagrams[0], NOW), delivered(b"hello"));
    assert_eq!(decryptor.open(&ciphers(&[1]), &datagrams[0], NOW), Err(DropReason::Replayed));
}

#[test]
fn large_message_is_reassembled_from_fragments_in_any_order() {
    let message: Vec<u8> = (0..60_000u32).map(|number| number as u8).collect();
    let mut datagrams = encrypted(&message);
    assert!(datagrams.iter().all(|datagram| datagram.len() <= MAX_SIZE));
    datagrams.reverse();
    let mut decryptor = decryptor();
    let (last, first) = datagrams.split_last().unwrap();
    for datagram in first {
        assert_eq!(decryptor.open(&ciphers(&[1]), datagram, NOW), Ok(None));
    }
    assert_eq!(decryptor.open(&ciphers(&[1]), last, NOW), delivered(&message));
    assert_eq!(decryptor.waiting, 0);
    let too_long = vec![0; MAX_FRAGMENTS * MAX_FRAGMENT_SIZE + 1];
    assert_eq!(encryptor().seal(&ciphers(&[1]), &too_long, to(), NOW, nonces()), Err(OversizedMessage(too_long.len())));
}

#[test]
fn incomplete_messages_are_evicted() {
    let datagrams = encrypted(&[0; 3000]);
    let mut decryptor = decryptor();
    assert_eq!(decryptor.open(&ciphers(&[1]), &datagrams[0], NOW), Ok(None));
    assert!(decryptor.waiting > 0);
    decryptor.evict_expired(NOW + REASSEMBLY_TIMEOUT_SECS + 1);
    assert_eq!(decryptor.waiting, 0);
    assert_eq!(
        decryptor.open(&ciphers(&[1]), &datagrams[1], NOW + REASSEMBLY_TIMEOUT_SECS + 1),
        Ok(None),
        "the first fragment should have been evicted"
    );
    // Missing fragments also count toward the memory limit.
    assert!(decryptor.waiting >= 3 * SLOT_SIZE);
}

#[test]
fn datagram_cannot_be_decrypted_without_its_key() {
    let datagram = &encrypted(b"hello")[0];
    assert_eq!(decryptor().open(&ciphers(&[2]), datagram, NOW), Err(DropReason::UnknownKey));
    // Any of the keys can decrypt, not just the first.
    assert_eq!(decryptor().open(&ciphers(&[2, 1]), datagram, NOW), delivered(b"hello"));
    let mut plain = datagram.clone();
    plain[..2].copy_from_slice(&45_139u16.to_le_bytes());
    assert_eq!(decryptor().open(&ciphers(&[1]), &plain, NOW), Err(DropReason::Unencrypted));
}

#[test]
fn datagrams_for_other_nodes_or_clusters_are_dropped() {
    let datagram = &encrypted(b"hello")[0];
    let other = "10.0.0.3:7002".parse().unwrap();
    assert_eq!(
        GossipDecryptor::new("shop", other).open(&ciphers(&[1]), datagram, NOW),
        Err(DropReason::WrongRecipient)
    );
    assert_eq!(GossipDecryptor::new("bank", to()).open(&ciphers(&[1]), datagram, NOW), Err(DropReason::AuthFailed));
    // IPv4-mapped IPv6 addresses are treated as equal to their IPv4 form.
    let mapped = SocketAddr::new("::ffff:10.0.0.2".parse().unwrap(), 7002);
    assert_eq!(GossipDecryptor::new("shop", mapped).open(&ciphers(&[1]), datagram, NOW), delivered(b"hello"));
}

#[test]
fn old_datagrams_are_accepted_only_from_known_senders() {
    let mut decryptor = decryptor();
    let mut encryptor = encryptor();
    let mut nonces = nonces();
    let mut at = |seconds| encryptor.seal(&ciphers(&[1]), b"a", to(), seconds, &mut nonces).unwrap().remove(0);
    let old = at(NOW - MAX_SKEW_SECS - 1);
    let new = at(NOW);
    let late = at(NOW - MAX_SKEW_SECS - 1);
    assert_eq!(decryptor.open(&ciphers(&[1]), &old, NOW), Err(DropReason::StaleTimestamp));
    let difference = decryptor.clock.expect("clock skew should be recorded").to_string();
    assert!(difference.contains(" is 1m 1s behind this node's clock"), "{difference}");
    assert!(decryptor.open(&ciphers(&[1]), &new, NOW).is_ok());
    assert!(decryptor.open(&ciphers(&[1]), &late, NOW).is_ok());
    // After the boot ID is evicted, replays are caught by the timestamp check instead.
    let later = NOW + SENDER_TTL_SECS + 1;
    assert_eq!(decryptor.open(&ciphers(&[1]), &new, later), Err(DropReason::StaleTimestamp));
}

#[test]
#[ignore = "slow"]
fn memory_is_bounded_even_for_senders_with_a_key() {
    let mut decryptor = decryptor();
    let mut nonces = nonces();
    for boot in 0..MAX_BOOTS as u64 {
        let mut encryptor = GossipEncryptor::new("shop", from(), boot.to_be_bytes());
        let datagram = encryptor.seal(&ciphers(&[1]), b"a", to(), NOW, &mut nonces).unwrap().remove(0);
        assert!(decryptor.open(&ciphers(&[1]), &datagram, NOW).is_ok());
    }
    let one_more = encryptor().seal(&ciphers(&[1]), b"a", to(), NOW, &mut nonces).unwrap().remove(0);
    assert_eq!(decryptor.open(&ciphers(&[1]), &one_more, NOW), Err(DropReason::OverCapacity));

    let mut decryptor = self::decryptor();
    let mut encryptor = encryptor();
    let mut dropped = 0;
    for _ in 0..2 * MAX_PARTIAL {
        let datagrams = encryptor.seal(&ciphers(&[1]), &[0; 60_000], to(), NOW, &mut nonces).unwrap();
        for datagram in &datagrams[1..] {
            dropped += usize::from(decryptor.open(&ciphers(&[1]), datagram, NOW) == Err(DropReason::OverCapacity));
        }
        assert!(decryptor.waiting <= MAX_REASSEMBLY_BYTES);
    }
    assert!(dropped > 0);
}

proptest! {
    #[test]
    fn arbitrary_datagrams_are_rejected(datagram in proptest::collection::vec(any::<u8>(), 0..1300), cut in any::<bool>()) {
        let mut datagram = datagram;
        if cut {
            datagram.splice(..0, MAGIC.into_iter().chain(key(1).id().0));
        }
        prop_assert!(decryptor().open(&ciphers(&[1]), &datagram, NOW).is_err());
    }

    #[test]
    fn datagram_with_a_flipped_bit_is_rejected(at in 0..8 * 1200usize, size in 0..1000usize) {
        let mut datagram = encrypted(&vec![0; size]).remove(0);
        let at = at % (8 * datagram.len());
        datagram[at / 8] ^= 1 << (at % 8);
        prop_assert!(decryptor().open(&ciphers(&[1]), &datagram, NOW).is_err());
    }

    #[test]
    fn replay_window_accepts_each_counter_once(counters in proptest::collection::vec(1..5000u64, 1..300)) {
        let mut boot = SenderState::new(NOW);
        let mut seen = BTreeSet::new();
        let mut highest = 0;
        for counter in counters {
            let is_new = !seen.contains(&counter) && (counter > highest || highest - counter < WINDOW);
            prop_assert_eq!(boot.admit(counter), is_new, "counter {}, highest {}", counter, highest);
            seen.insert(counter);
            highest = highest.max(counter);
        }
    }
}
