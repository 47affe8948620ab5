use proptest::prelude::*;

use super::*;

const NOW: u64 = 1_700_000_000_000;
const OLD: [u8; 32] = [1; 32];
const NEW: [u8; 32] = [2; 32];

fn encoder(label: &str, keys: &[[u8; 32]]) -> FrameEncoder {
    FrameEncoder::new(GossipKeys::new(label, keys), 77)
}

fn decoder(label: &str, keys: &[[u8; 32]]) -> FrameDecoder {
    FrameDecoder::new(GossipKeys::new(label, keys))
}

fn one(encoder: &mut FrameEncoder, message: &[u8]) -> Vec<u8> {
    let [datagram] = encoder.encode(message, NOW).unwrap().try_into().unwrap();
    datagram
}

#[test]
fn encrypted_message_is_decoded_and_does_not_contain_the_plain_text() {
    for keys in [&[][..], &[OLD]] {
        let datagram = one(&mut encoder("a", keys), b"who is there");
        assert_eq!(datagram.len(), HEADER + 12 + TAG);
        let is_plain = datagram.windows(12).any(|bytes| bytes == b"who is there");
        assert_eq!(is_plain, keys.is_empty());
        let opened = decoder("a", keys).decode(&datagram, NOW);
        assert_eq!(opened, Ok(Some(b"who is there".to_vec())));
    }
}

#[test]
fn datagrams_are_rejected_with_the_reason() {
    let sealed = one(&mut encoder("a", &[OLD]), b"m");
    let plain = one(&mut encoder("a", &[]), b"m");
    let mut damaged = sealed.clone();
    *damaged.last_mut().unwrap() ^= 1;
    let mut other_part = sealed.clone();
    other_part[35] = 2;
    let mut damaged_plain = plain.clone();
    damaged_plain[HEADER] ^= 1;
    let mut next_version = sealed.clone();
    next_version[0] = 2;
    let with = |label, keys: &[[u8; 32]]| decoder(label, keys);
    for (name, mut decoder, datagram, now, want) in [
        (
            "empty",
            with("a", &[OLD]),
            &[][..],
            NOW,
            FrameError::UnknownFormat,
        ),
        (
            "cut",
            with("a", &[OLD]),
            &sealed[..HEADER + TAG - 1],
            NOW,
            FrameError::UnknownFormat,
        ),
        (
            "of the next version",
            with("a", &[OLD]),
            &next_version,
            NOW,
            FrameError::UnknownFormat,
        ),
        (
            "of another cluster",
            with("b", &[OLD]),
            &sealed,
            NOW,
            FrameError::OtherCluster,
        ),
        (
            "not encrypted",
            with("a", &[OLD]),
            &plain,
            NOW,
            FrameError::NotEncrypted,
        ),
        (
            "encrypted for others",
            with("a", &[]),
            &sealed,
            NOW,
            FrameError::UnknownKey,
        ),
        (
            "with another key",
            with("a", &[NEW]),
            &sealed,
            NOW,
            FrameError::UnknownKey,
        ),
        (
            "late",
            with("a", &[OLD]),
            &sealed,
            NOW + 30_001,
            FrameError::Stale,
        ),
        (
            "early",
            with("a", &[OLD]),
            &sealed,
            NOW - 30_001,
            FrameError::Stale,
        ),
        (
            "damaged",
            with("a", &[OLD]),
            &damaged,
            NOW,
            FrameError::Forged,
        ),
        (
            "with an altered header",
            with("a", &[OLD]),
            &other_part,
            NOW,
            FrameError::Forged,
        ),
        (
            "damaged and plain",
            with("a", &[]),
            &damaged_plain,
            NOW,
            FrameError::Forged,
        ),
    ] {
        assert_eq!(decoder.decode(datagram, now), Err(want), "{name}");
    }
}

#[test]
fn label_hash_alone_does_not_make_two_clusters_one() {
    let sealed = one(&mut encoder("a", &[OLD]), b"m");
    let mut decoder = decoder("b", &[OLD]);
    decoder.keys.label_hash = GossipKeys::new("a", &[]).label_hash;
    assert_eq!(decoder.decode(&sealed, NOW), Err(FrameError::Forged));
}

#[test]
fn datagram_is_accepted_once_also_if_it_is_late() {
    for keys in [&[][..], &[OLD]] {
        let (mut encoder, mut decoder) = (encoder("a", keys), decoder("a", keys));
        let [first, second, third] = [0, 1, 2].map(|number| one(&mut encoder, &[number]));
        assert_eq!(decoder.decode(&first, NOW), Ok(Some(vec![0])));
        assert_eq!(decoder.decode(&first, NOW), Err(FrameError::Replayed));
        assert_eq!(decoder.decode(&third, NOW), Ok(Some(vec![2])));
        assert_eq!(decoder.decode(&second, NOW), Ok(Some(vec![1])));
        assert_eq!(decoder.decode(&second, NOW), Err(FrameError::Replayed));
    }
}

/// Otherwise a forged datagram could cause the next ones of a member to be rejected.
#[test]
fn forged_datagram_does_not_move_the_window() {
    let (mut encoder, mut decoder) = (encoder("a", &[OLD]), decoder("a", &[OLD]));
    let true_one = one(&mut encoder, b"m");
    let mut forged = true_one.clone();
    forged[HEADER] ^= 1;
    assert_eq!(decoder.decode(&forged, NOW), Err(FrameError::Forged));
    assert_eq!(decoder.decode(&true_one, NOW), Ok(Some(b"m".to_vec())));
}

#[test]
fn keys_are_rotated_without_downtime_in_three_steps() {
    let steps: [&[[u8; 32]]; 4] = [&[OLD], &[OLD, NEW], &[NEW, OLD], &[NEW]];
    for neighbours in steps.windows(2) {
        let [before, after] = neighbours else {
            panic!("windows of two");
        };
        for (from, to) in [(before, after), (after, before)] {
            let datagram = one(&mut encoder("a", from), b"m");
            let opened = decoder("a", to).decode(&datagram, NOW);
            assert_eq!(opened, Ok(Some(b"m".to_vec())));
        }
    }
}

#[test]
fn long_message_is_split_and_reassembled_in_any_order() {
    let message: Vec<u8> = (0..65_510_u32).map(|byte| (byte % 251) as u8).collect();
    let (mut encoder, mut decoder) = (encoder("a", &[OLD]), decoder("a", &[OLD]));
    let other = encoder.encode(&message, NOW).unwrap();
    let parts = encoder.encode(&message, NOW).unwrap();
    for (part, other) in parts[1..].iter().rev().zip(&other) {
        assert_eq!(decoder.decode(part, NOW), Ok(None));
        assert_eq!(decoder.decode(other, NOW), Ok(None));
    }
    assert_eq!(decoder.decode(&parts[0], NOW), Ok(Some(message)));
}

#[test]
fn no_datagram_needs_ip_fragments() {
    for (case, length, want) in [
        ("one full datagram", 1_148, (1, 1_200)),
        ("a byte more", 1_149, (2, 1_200)),
        ("longest", 73_472, (64, 1_200)),
    ] {
        let (message, mut decoder) = (vec![7; length], decoder("a", &[OLD]));
        let parts = encoder("a", &[OLD]).encode(&message, NOW).unwrap();
        assert_eq!((parts.len(), parts[0].len()), want, "{case}");
        let decoded = parts
            .iter()
            .find_map(|part| decoder.decode(part, NOW).unwrap());
        assert_eq!(decoded, Some(message), "{case}");
    }
}

#[test]
fn long_datagram_of_0_2_0_is_accepted() {
    let long_part = encoder("a", &[]).datagram(&[0; MAX_BODY + 1], NOW, 0, 4);
    assert_eq!(decoder("a", &[]).decode(&long_part, NOW), Ok(None));
}

#[test]
fn message_of_more_than_64_short_datagrams_is_rejected() {
    let rejected = encoder("a", &[]).encode(&vec![0; 73_473], NOW);
    assert_eq!(rejected, Err(MessageTooLong { length: 73_473 }));
    let long_part = encoder("a", &[]).datagram(&[0; MAX_BODY + 1], NOW, 0, 5);
    assert_eq!(
        decoder("a", &[]).decode(&long_part, NOW),
        Err(FrameError::UnknownFormat)
    );
}

#[test]
fn nonce_is_not_used_twice_when_the_counter_ends() {
    let mut encoder = encoder("a", &[OLD]);
    encoder.counter = u32::MAX - 3;
    let datagram = one(&mut encoder, b"m");
    let header = Header::read(datagram.first_chunk().unwrap()).unwrap();
    assert_eq!((header.session, header.counter), (78, 0));
}

/// Nodes of the versions before and after read them.
#[test]
fn datagrams_are_those_of_their_version() {
    for (name, keys) in [("gossip-sealed", &[OLD][..]), ("gossip-plain", &[])] {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), name);
        let mut encoder = encoder("a", keys);
        encoder.counter = 5;
        let datagram = one(&mut encoder, b"m");
        format.check(u64::from(datagram[0]), &datagram).unwrap();
        for (version, kept) in format.kept().unwrap() {
            let opened = decoder("a", keys).decode(&kept, NOW);
            assert_eq!(opened, Ok(Some(b"m".to_vec())), "{name} {version}");
        }
    }
}

proptest! {
    /// forall bytes: opening ends, and takes nothing that no member made.
    #[test]
    fn arbitrary_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(decoder("a", &[OLD]).decode(&bytes, NOW).is_err());
        prop_assert!(decoder("a", &[]).decode(&bytes, NOW).is_err());
    }

    /// forall messages, keys and one changed byte: it is rejected.
    #[test]
    fn changed_datagrams_are_rejected(
        message in prop::collection::vec(any::<u8>(), 0..100),
        place in any::<prop::sample::Index>(),
        change in 1_u8..,
        is_sealed in any::<bool>(),
    ) {
        let keys: &[[u8; 32]] = if is_sealed { &[OLD] } else { &[] };
        let mut datagram = one(&mut encoder("a", keys), &message);
        let place = place.index(datagram.len());
        datagram[place] ^= change;
        prop_assert!(decoder("a", keys).decode(&datagram, NOW).is_err());
    }
}
