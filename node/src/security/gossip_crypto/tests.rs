use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const NOW: u64 = 1_800_000_000;

fn key(byte: u8) -> GossipKey {
    GossipKey::new([byte; 32])
}

fn ring(keys: &[u8]) -> Ring {
    Ring::new(&keys.iter().map(|byte| key(*byte)).collect::<Vec<_>>())
}

fn to() -> SocketAddr {
    "10.0.0.2:7002".parse().unwrap()
}

fn from() -> SocketAddr {
    "10.0.0.1:7002".parse().unwrap()
}

/// Returns a message as [`Opener::open`] does.
fn said(message: &[u8]) -> Result<Option<PlainMessage>, DropReason> {
    Ok(Some(PlainMessage { from: from(), message: message.to_vec() }))
}

fn sealer() -> Sealer {
    Sealer::new("shop", from(), [7; 8])
}

fn opener() -> Opener {
    Opener::new("shop", to())
}

/// Returns nonces that are different each time, and the same in each run.
fn nonces() -> impl FnMut() -> [u8; NONCE] {
    let mut count = 0u64;
    move || {
        count += 1;
        let mut nonce = [0; NONCE];
        nonce[..8].copy_from_slice(&count.to_be_bytes());
        nonce
    }
}

fn sealed(message: &[u8]) -> Vec<Vec<u8>> {
    sealer().seal(&ring(&[1]), message, to(), NOW, nonces()).unwrap()
}

#[test]
fn sealed_datagram_opens_only_once() {
    let mut opener = opener();
    let datagrams = sealed(b"hello");
    assert_eq!(datagrams.len(), 1);
    assert_eq!(opener.open(&ring(&[1]), &datagrams[0], NOW), said(b"hello"));
    assert_eq!(opener.open(&ring(&[1]), &datagrams[0], NOW), Err(DropReason::Replayed));
}

#[test]
fn large_message_is_reassembled_from_pieces_in_any_order() {
    let message: Vec<u8> = (0..60_000u32).map(|number| number as u8).collect();
    let mut datagrams = sealed(&message);
    assert!(datagrams.iter().all(|datagram| datagram.len() <= MAX_SIZE));
    datagrams.reverse();
    let mut opener = opener();
    let (last, first) = datagrams.split_last().unwrap();
    for datagram in first {
        assert_eq!(opener.open(&ring(&[1]), datagram, NOW), Ok(None));
    }
    assert_eq!(opener.open(&ring(&[1]), last, NOW), said(&message));
    assert_eq!(opener.waiting, 0);
    let too_long = vec![0; MAX_PIECES * PIECE + 1];
    assert_eq!(sealer().seal(&ring(&[1]), &too_long, to(), NOW, nonces()), Err(OversizedMessage(too_long.len())));
}

#[test]
fn pieces_of_incomplete_messages_are_forgotten() {
    let datagrams = sealed(&[0; 3000]);
    let mut opener = opener();
    assert_eq!(opener.open(&ring(&[1]), &datagrams[0], NOW), Ok(None));
    assert!(opener.waiting > 0);
    opener.forget(NOW + REASSEMBLY_TIMEOUT_SECS + 1);
    assert_eq!(opener.waiting, 0);
    assert_eq!(
        opener.open(&ring(&[1]), &datagrams[1], NOW + REASSEMBLY_TIMEOUT_SECS + 1),
        Ok(None),
        "it is not whole any more"
    );
    // An empty piece takes memory, too.
    assert!(opener.waiting >= 3 * SLOT);
}

#[test]
fn datagram_is_not_opened_without_its_key() {
    let datagram = &sealed(b"hello")[0];
    assert_eq!(opener().open(&ring(&[2]), datagram, NOW), Err(DropReason::UnknownKey));
    // Each key of the ring decrypts, not only the first.
    assert_eq!(opener().open(&ring(&[2, 1]), datagram, NOW), said(b"hello"));
    let mut plain = datagram.clone();
    plain[..2].copy_from_slice(&45_139u16.to_le_bytes());
    assert_eq!(opener().open(&ring(&[1]), &plain, NOW), Err(DropReason::NotSealed));
}

#[test]
fn datagrams_for_other_nodes_or_clusters_are_dropped() {
    let datagram = &sealed(b"hello")[0];
    let other = "10.0.0.3:7002".parse().unwrap();
    assert_eq!(Opener::new("shop", other).open(&ring(&[1]), datagram, NOW), Err(DropReason::ForAnother));
    assert_eq!(Opener::new("bank", to()).open(&ring(&[1]), datagram, NOW), Err(DropReason::NotAuthentic));
    // An IPv4 address may be written as an IPv6 address.
    let mapped = SocketAddr::new("::ffff:10.0.0.2".parse().unwrap(), 7002);
    assert_eq!(Opener::new("shop", mapped).open(&ring(&[1]), datagram, NOW), said(b"hello"));
}

#[test]
fn old_datagrams_are_accepted_only_from_known_senders() {
    let mut opener = opener();
    let mut sealer = sealer();
    let mut nonces = nonces();
    let mut at = |seconds| sealer.seal(&ring(&[1]), b"a", to(), seconds, &mut nonces).unwrap().remove(0);
    let old = at(NOW - SKEW - 1);
    let new = at(NOW);
    let late = at(NOW - SKEW - 1);
    assert_eq!(opener.open(&ring(&[1]), &old, NOW), Err(DropReason::OldOrClocksDiffer));
    let difference = opener.clock.expect("the sender's clock is known").to_string();
    assert!(difference.contains(" is 1m 1s behind this node's clock"), "{difference}");
    assert!(opener.open(&ring(&[1]), &new, NOW).is_ok());
    assert!(opener.open(&ring(&[1]), &late, NOW).is_ok());
    // Once the boot is forgotten, the time of its old datagrams gives them away.
    let later = NOW + REMEMBERED + 1;
    assert_eq!(opener.open(&ring(&[1]), &new, later), Err(DropReason::OldOrClocksDiffer));
}

#[test]
#[ignore = "slow"]
fn memory_is_bounded_even_for_senders_with_a_key() {
    let mut opener = opener();
    let mut nonces = nonces();
    for boot in 0..MAX_BOOTS as u64 {
        let mut sealer = Sealer::new("shop", from(), boot.to_be_bytes());
        let datagram = sealer.seal(&ring(&[1]), b"a", to(), NOW, &mut nonces).unwrap().remove(0);
        assert!(opener.open(&ring(&[1]), &datagram, NOW).is_ok());
    }
    let one_more = sealer().seal(&ring(&[1]), b"a", to(), NOW, &mut nonces).unwrap().remove(0);
    assert_eq!(opener.open(&ring(&[1]), &one_more, NOW), Err(DropReason::TooMany));

    let mut opener = self::opener();
    let mut sealer = sealer();
    let mut dropped = 0;
    for _ in 0..2 * MAX_PARTIAL {
        let datagrams = sealer.seal(&ring(&[1]), &[0; 60_000], to(), NOW, &mut nonces).unwrap();
        for datagram in &datagrams[1..] {
            dropped += usize::from(opener.open(&ring(&[1]), datagram, NOW) == Err(DropReason::TooMany));
        }
        assert!(opener.waiting <= MAX_WAITING);
    }
    assert!(dropped > 0);
}

proptest! {
    #[test]
    fn arbitrary_datagrams_are_refused(datagram in proptest::collection::vec(any::<u8>(), 0..1300), cut in any::<bool>()) {
        let mut datagram = datagram;
        if cut {
            datagram.splice(..0, MAGIC.into_iter().chain(key(1).id().0));
        }
        prop_assert!(opener().open(&ring(&[1]), &datagram, NOW).is_err());
    }

    #[test]
    fn datagram_with_a_flipped_bit_is_refused(at in 0..8 * 1200usize, size in 0..1000usize) {
        let mut datagram = sealed(&vec![0; size]).remove(0);
        let at = at % (8 * datagram.len());
        datagram[at / 8] ^= 1 << (at % 8);
        prop_assert!(opener().open(&ring(&[1]), &datagram, NOW).is_err());
    }

    #[test]
    fn replay_window_admits_each_counter_once(counters in proptest::collection::vec(1..5000u64, 1..300)) {
        let mut boot = Boot::new(NOW);
        let mut seen = BTreeSet::new();
        let mut highest = 0;
        for counter in counters {
            let is_new = !seen.contains(&counter) && (counter > highest || highest - counter < WINDOW);
            prop_assert_eq!(boot.admit(counter), is_new, "{} of {}", counter, highest);
            seen.insert(counter);
            highest = highest.max(counter);
        }
    }
}
