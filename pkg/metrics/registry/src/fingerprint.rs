//! Hashes of label sets: the fingerprint that identifies a slot, and the lane key that finds a row
//! in a lane.
//!
//! Both are keyed with secrets of the process, so that a client cannot choose values that collide.
//! For a fingerprint, the registry compares the label bytes as well. A lane key is trusted without
//! a comparison, which is why it has 128 bits: see docs/internals/adr/0003-series-identity.md.

use std::hash::{Hash as _, Hasher as _};
use std::sync::OnceLock;

use rand::Rng as _;
use siphasher::sip::SipHasher13;
use xxhash_rust::xxh3::xxh3_128_with_secret;

/// A 128-bit hash over the raw values of a label set.
///
/// It is used only to find a row in a lane. Different keys can lead to the same label set, for
/// example for the attribute values 5 and "5". The registry then maps both to one slot by comparing
/// labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LaneKey(pub(crate) u128);

/// Hashes raw values to lane keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyHasher {
    secret: &'static [u8; SECRET_BYTES],
}

/// The default length of an XXH3 secret.
const SECRET_BYTES: usize = 192;

static SECRETS: OnceLock<Secrets> = OnceLock::new();

#[derive(Debug)]
struct Secrets {
    lane: [u8; SECRET_BYTES],
    labels: [u64; 2],
}

fn secrets() -> &'static Secrets {
    SECRETS.get_or_init(|| {
        let mut random = rand::rng();
        let mut lane = [0; SECRET_BYTES];
        random.fill_bytes(&mut lane);
        Secrets {
            lane,
            labels: [random.next_u64(), random.next_u64()],
        }
    })
}

impl KeyHasher {
    /// Creates a hasher with the secret of the process.
    pub fn new() -> Self {
        Self {
            secret: &secrets().lane,
        }
    }

    /// Returns the key of `bytes`.
    #[inline]
    pub fn key(self, bytes: &[u8]) -> LaneKey {
        LaneKey(xxh3_128_with_secret(bytes, self.secret))
    }
}

impl Default for KeyHasher {
    fn default() -> Self {
        Self::new()
    }
}

impl LaneKey {
    /// Returns the key as bytes, to hash it into another key.
    #[inline]
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_ne_bytes()
    }

    /// Returns a hash for tables that are indexed by this key. The key is a hash already, so its
    /// low bits are enough.
    #[inline]
    pub fn low_bits(self) -> u64 {
        self.0 as u64
    }
}

/// Returns the fingerprint of a canonical label set.
pub(crate) fn hash_labels(labels: &[u8]) -> u64 {
    let [k0, k1] = secrets().labels;
    let mut hasher = SipHasher13::new_with_keys(k0, k1);
    hasher.write(labels);
    hasher.finish()
}

/// Returns the fingerprint of some labels of a label set. It differs from that of [`hash_labels`].
pub(crate) fn hash_pairs<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    let [k0, k1] = secrets().labels;
    let mut hasher = SipHasher13::new_with_keys(k0, k1);
    labels.for_each(|label| label.hash(&mut hasher));
    hasher.finish()
}

/// Returns a hash of one label.
pub(crate) fn hash_label(name: &str, value: &str) -> u64 {
    // Without the rotation, every label whose value equals its name would have the hash 0.
    hash_labels(name.as_bytes()).rotate_left(1) ^ hash_labels(value.as_bytes())
}
