//! The datagram format of gossip: encrypted with the cluster's key, split if long, protected
//! against replay.
//!
//! ```text
//! version u8 | sealed u8 | label u64 | key u32 | session u64 | counter u32 | time u64 | part u8 | parts u8 | body | tag [16]
//! ```
//!
//! Integers are big-endian. `sealed` is 1 if the body is encrypted. `label` is a hash of the
//! cluster's label. `key` is a fingerprint of the key. `session` is a random number of each start
//! of a sender; together with `counter` it is the nonce. The tag authenticates the header, the
//! label itself and the body. Without a key it is only a checksum, which detects damage but not
//! forgery.

use ring_crypto::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring_crypto::digest;
use strum::{EnumCount, EnumIter, IntoStaticStr};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use self::reassembly::PartialMessages;
use self::replay_protection::Sessions;

mod reassembly;
mod replay_protection;
#[cfg(target_os = "linux")]
pub(crate) mod socket_filter;

/// The version of this format.
const VERSION: u8 = 1;
/// The length of the header in bytes.
const HEADER: usize = 36;
/// The length of the tag in bytes.
const TAG: usize = 16;
/// The longest datagram in bytes that needs no IP fragments, which some networks drop. It fits the
/// smallest MTU of IPv6, 1,280 bytes: <https://www.rfc-editor.org/rfc/rfc9000#section-14>.
const MAX_DATAGRAM: usize = 1_200;
/// The body of such a datagram in bytes.
const MAX_BODY: usize = MAX_DATAGRAM - HEADER - TAG;
/// The most datagrams of a message. chitchat's messages have at most 65,510 bytes, which takes 58.
const MAX_PARTS: usize = 64;
/// The most datagrams of a message if they are longer than that. Releases up to 0.2.0 send such datagrams.
const FEW_PARTS: usize = 4;
/// The largest difference between the clocks of two nodes, in milliseconds. It limits how long a
/// recorded datagram can be replayed to a node that has restarted, and does not remember earlier
/// datagrams.
const MAX_SKEW_MS: u64 = model::Clock::MAX_OFFSET_MS;

/// The label and the keys of a cluster.
#[derive(Clone, Debug)]
pub struct GossipKeys {
    label: String,
    label_hash: u64,
    keys: Vec<GossipKey>,
}

/// A key and its fingerprint.
#[derive(Clone, Debug)]
struct GossipKey {
    id: u32,
    key: LessSafeKey,
}

/// Encodes messages as datagrams.
#[derive(Debug)]
pub struct FrameEncoder {
    keys: GossipKeys,
    session: u64,
    counter: u32,
}

/// Decodes datagrams. It remembers them, to reject duplicates.
#[derive(Debug)]
pub struct FrameDecoder {
    keys: GossipKeys,
    sessions: Sessions,
    parts: PartialMessages,
}

/// Why a datagram was rejected.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, EnumCount, EnumIter, IntoStaticStr, thiserror::Error,
)]
#[strum(serialize_all = "snake_case")]
pub enum FrameError {
    /// It is too short, or has an unknown format.
    #[error("it is not gossip of this version")]
    UnknownFormat,
    /// It comes from a cluster with another label.
    #[error("it comes from a cluster with another memberlist.cluster_label")]
    OtherCluster,
    /// It comes from a cluster with the same label and another id.
    #[error("it comes from a cluster with another cluster id")]
    OtherClusterId,
    /// It is not encrypted, and this node has a key.
    #[error("it is not encrypted, and this node has memberlist.secret_keys")]
    #[strum(serialize = "not_sealed")]
    NotEncrypted,
    /// It is encrypted with a key that this node does not have.
    #[error("it is encrypted with a key that is not in memberlist.secret_keys")]
    UnknownKey,
    /// The clocks differ too much, or it is a recorded datagram.
    #[error("its time differs from the time of this node by more than 30 s")]
    Stale,
    /// It was received before, or too many later ones were.
    #[error("it was received before")]
    Replayed,
    /// It was created or changed without the key, or damaged.
    #[error("it is forged or damaged")]
    Forged,
    /// Its content is not a message.
    #[error("its content is not a message")]
    Malformed,
}

/// A message is too long to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a gossip message of {length} bytes is longer than {} bytes", MAX_BODY * MAX_PARTS)]
pub struct MessageTooLong {
    /// Its length in bytes.
    pub length: usize,
}

/// The header of a datagram.
#[derive(Clone, Copy, Debug)]
struct Header {
    is_encrypted: bool,
    label_hash: u64,
    key: u32,
    session: u64,
    counter: u32,
    time_ms: u64,
    part: u8,
    parts: u8,
}

impl GossipKeys {
    /// Creates the keys of a cluster with a label. The first key encrypts, and all can decrypt.
    /// Without a key nothing is encrypted.
    pub fn new(label: &str, keys: &[[u8; 32]]) -> Self {
        Self {
            label: label.to_owned(),
            label_hash: xxh3_64(label.as_bytes()),
            keys: keys.iter().filter_map(GossipKey::new).collect(),
        }
    }

    fn find(&self, id: u32) -> Option<&GossipKey> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// Returns the data that is authenticated in addition to the body.
    fn additional_data(&self, header: &[u8]) -> Vec<u8> {
        [header, self.label.as_bytes()].concat()
    }

    fn checksum(&self, header: &[u8], body: &[u8]) -> [u8; TAG] {
        xxh3_128(&[header, self.label.as_bytes(), body].concat()).to_be_bytes()
    }
}

impl GossipKey {
    /// Never returns `None`, because the length is right.
    fn new(bytes: &[u8; 32]) -> Option<Self> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, bytes).ok()?;
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(b"spanmill gossip key");
        context.update(bytes);
        let id = context.finish().as_ref().first_chunk().copied()?;
        Some(Self {
            id: u32::from_be_bytes(id),
            key: LessSafeKey::new(key),
        })
    }
}

impl FrameEncoder {
    /// Creates an encoder for a sender. `session` must be random.
    pub fn new(keys: GossipKeys, session: u64) -> Self {
        Self {
            keys,
            session,
            counter: 0,
        }
    }

    /// Returns the datagrams of a message, in order. `now_ms` is the time since the Unix epoch.
    ///
    /// # Errors
    ///
    /// [`MessageTooLong`] if it is longer than any message of chitchat.
    pub fn encode(&mut self, message: &[u8], now_ms: u64) -> Result<Vec<Vec<u8>>, MessageTooLong> {
        let length = message.len();
        if length > MAX_PARTS * MAX_BODY {
            return Err(MessageTooLong { length });
        }
        let count = length.div_ceil(MAX_BODY).max(1) as u8;
        if self.counter > u32::MAX - MAX_PARTS as u32 {
            // A nonce may be used only once, so a new session begins before the counter overflows.
            // Another sender is as unlikely to have its number as it was for this one.
            self.session = self.session.wrapping_add(1);
            self.counter = 0;
        }
        let empty: &[u8] = &[];
        let bodies = message.chunks(MAX_BODY);
        let bodies = bodies.chain(message.is_empty().then_some(empty));
        Ok((0..count)
            .zip(bodies)
            .map(|(part, body)| self.datagram(body, now_ms, part, count))
            .collect())
    }

    fn datagram(&mut self, body: &[u8], time_ms: u64, part: u8, parts: u8) -> Vec<u8> {
        let key = self.keys.keys.first();
        let header = Header {
            is_encrypted: key.is_some(),
            label_hash: self.keys.label_hash,
            key: key.map_or(0, |key| key.id),
            session: self.session,
            counter: self.counter,
            time_ms,
            part,
            parts,
        };
        self.counter += 1;
        let head = header.to_bytes();
        let Some(GossipKey { key, .. }) = key else {
            return [&head[..], body, &self.keys.checksum(&head, body)].concat();
        };
        let additional = Aad::from(self.keys.additional_data(&head));
        let mut encrypted = body.to_vec();
        match key.seal_in_place_append_tag(header.nonce(), additional, &mut encrypted) {
            Ok(()) => [head, encrypted].concat(),
            // Fails only for bodies of several gigabytes. Then the plain text must not be sent.
            Err(_) => head,
        }
    }
}

impl FrameDecoder {
    /// Creates a decoder for a cluster.
    pub fn new(keys: GossipKeys) -> Self {
        Self {
            keys,
            sessions: Sessions::default(),
            parts: PartialMessages::default(),
        }
    }

    /// Decodes a datagram. Returns the message that it completes; `None` if other parts are
    /// missing.
    ///
    /// Cheap checks come first, so that a flood of foreign datagrams costs little.
    ///
    /// # Errors
    ///
    /// [`FrameError`] if the datagram is rejected.
    pub fn decode(&mut self, datagram: &[u8], now_ms: u64) -> Result<Option<Vec<u8>>, FrameError> {
        let unknown = FrameError::UnknownFormat;
        let (head, rest) = datagram.split_first_chunk::<HEADER>().ok_or(unknown)?;
        let header = Header::read(head).ok_or(unknown)?;
        let (body, tag) = rest.split_last_chunk::<TAG>().ok_or(unknown)?;
        // Bounds the memory of incomplete messages.
        if usize::from(header.parts) > FEW_PARTS && body.len() > MAX_BODY {
            return Err(unknown);
        }
        if header.label_hash != self.keys.label_hash {
            return Err(FrameError::OtherCluster);
        }
        let body = match (header.is_encrypted, self.keys.keys.is_empty()) {
            (false, false) => return Err(FrameError::NotEncrypted),
            (true, true) => return Err(FrameError::UnknownKey),
            (false, true) => {
                if self.keys.checksum(head, body) != *tag {
                    return Err(FrameError::Forged);
                }
                self.check_window(&header)?;
                body.to_vec()
            }
            (true, false) => {
                let key = self.keys.find(header.key).ok_or(FrameError::UnknownKey)?;
                if header.time_ms.abs_diff(now_ms) > MAX_SKEW_MS {
                    return Err(FrameError::Stale);
                }
                self.check_window(&header)?;
                let additional = Aad::from(self.keys.additional_data(head));
                let mut encrypted = rest.to_vec();
                let decrypted = key
                    .key
                    .open_in_place(header.nonce(), additional, &mut encrypted)
                    .map_err(|_| FrameError::Forged)?;
                decrypted.to_vec()
            }
        };
        self.sessions.take(header.session, header.counter, now_ms);
        Ok(self.parts.add(&header, body))
    }

    fn check_window(&self, header: &Header) -> Result<(), FrameError> {
        match self.sessions.window(header.session).is_new(header.counter) {
            true => Ok(()),
            false => Err(FrameError::Replayed),
        }
    }
}

/// Returns the session and the time in the header of a datagram, without authenticating them.
pub(super) fn session_and_time(datagram: &[u8]) -> Option<(u64, u64)> {
    let header = Header::read(datagram.first_chunk()?)?;
    Some((header.session, header.time_ms))
}

impl Header {
    /// Parses a header; `None` if it has another version or invalid parts.
    fn read(bytes: &[u8; HEADER]) -> Option<Self> {
        let [version, encrypted, rest @ ..] = bytes;
        let (label_hash, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_first_chunk()?;
        let (session, rest) = rest.split_first_chunk()?;
        let (counter, rest) = rest.split_first_chunk()?;
        let (time_ms, rest) = rest.split_first_chunk()?;
        let [part, parts] = *rest else {
            return None;
        };
        let counter = u32::from_be_bytes(*counter);
        let is_valid = *version == VERSION
            && *encrypted <= 1
            && part < parts
            && usize::from(parts) <= MAX_PARTS
            && counter >= u32::from(part);
        is_valid.then_some(Self {
            is_encrypted: *encrypted == 1,
            label_hash: u64::from_be_bytes(*label_hash),
            key: u32::from_be_bytes(*key),
            session: u64::from_be_bytes(*session),
            counter,
            time_ms: u64::from_be_bytes(*time_ms),
            part,
            parts,
        })
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER);
        bytes.extend([VERSION, u8::from(self.is_encrypted)]);
        bytes.extend(self.label_hash.to_be_bytes());
        bytes.extend(self.key.to_be_bytes());
        bytes.extend(self.session.to_be_bytes());
        bytes.extend(self.counter.to_be_bytes());
        bytes.extend(self.time_ms.to_be_bytes());
        bytes.extend([self.part, self.parts]);
        bytes
    }

    fn nonce(&self) -> Nonce {
        let mut nonce = [0; 12];
        let (session, counter) = nonce.split_at_mut(8);
        session.copy_from_slice(&self.session.to_be_bytes());
        counter.copy_from_slice(&self.counter.to_be_bytes());
        Nonce::assume_unique_for_key(nonce)
    }
}

#[cfg(test)]
mod tests;
