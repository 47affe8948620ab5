//! The trailer of a gossip message: the sender's cluster id and time, and the datagrams that it accepts.
//!
//! ```text
//! version u8 | final u8 | cluster id u64 | time i64 | flags u8, optional | installation u64, optional
//! ```
//!
//! It follows chitchat's message, so the first 0.1.0 ignores it. Later versions may append
//! fields.

use crate::cluster_id::{ClaimedId, ClusterId};

const VERSION: u8 = 1;
/// The flag of a sender that accepts more than four parts. Without it, 0.2.0 sends datagrams that need IP fragments.
const MANY_PARTS: u8 = 1;
/// The flag of a sender that accepts [compressed](super::compression) messages.
const COMPRESSION: u8 = 2;

/// The fields after a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Trailer {
    pub(super) cluster: ClaimedId,
    /// The sender's wall clock, in milliseconds since the Unix epoch.
    pub(super) time_ms: i64,
    pub(super) accepts_many_parts: bool,
    pub(super) accepts_compression: bool,
}

impl Trailer {
    pub(super) fn append_to(self, message: &mut Vec<u8>) {
        message.extend([VERSION, u8::from(self.cluster.is_final)]);
        message.extend(self.cluster.id.0.to_be_bytes());
        message.extend(self.time_ms.to_be_bytes());
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags =
            flag(self.accepts_many_parts, MANY_PARTS) | flag(self.accepts_compression, COMPRESSION);
        if let Some(installation) = self.cluster.installation {
            message.push(flags);
            message.extend(installation.0.to_be_bytes());
        } else if flags != 0 {
            message.push(flags);
        }
    }

    /// Parses the bytes after a message; `None` if they are not a trailer of this version.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let [VERSION, is_final, rest @ ..] = bytes else {
            return None;
        };
        let (id, rest) = rest.split_first_chunk()?;
        let (time_ms, rest) = rest.split_first_chunk()?;
        let installation = rest.get(1..).and_then(|bytes| bytes.first_chunk::<8>());
        Some(Self {
            cluster: ClaimedId {
                id: ClusterId(u64::from_be_bytes(*id)),
                is_final: *is_final == 1,
                installation: installation.map(|id| ClusterId(u64::from_be_bytes(*id))),
            },
            time_ms: i64::from_be_bytes(*time_ms),
            accepts_many_parts: rest.first().is_some_and(|flags| flags & MANY_PARTS != 0),
            accepts_compression: rest.first().is_some_and(|flags| flags & COMPRESSION != 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailer_is_that_of_its_version() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "gossip-trailer");
        let trailer = Trailer {
            cluster: ClaimedId {
                id: ClusterId(0xabc),
                is_final: true,
                installation: None,
            },
            time_ms: 1_700_000_000_000,
            accepts_many_parts: false,
            accepts_compression: false,
        };
        let mut written = Vec::new();
        trailer.append_to(&mut written);
        format.check(VERSION.into(), &written).unwrap();
        for (_, kept) in format.kept().unwrap() {
            assert_eq!(Trailer::read(&kept), Some(trailer));
        }
        assert_eq!(Trailer::read(&[]), None);
        let with_flags = Trailer {
            accepts_many_parts: true,
            accepts_compression: true,
            ..trailer
        };
        let mut longer = Vec::new();
        with_flags.append_to(&mut longer);
        assert_eq!(longer, [written, vec![3]].concat());
        assert_eq!(Trailer::read(&longer), Some(with_flags));
        let mut with_installation = with_flags;
        with_installation.cluster.installation = Some(ClusterId(7));
        let mut longest = Vec::new();
        with_installation.append_to(&mut longest);
        assert_eq!(longest, [longer, vec![0, 0, 0, 0, 0, 0, 0, 7]].concat());
        assert_eq!(Trailer::read(&longest), Some(with_installation));
    }
}
