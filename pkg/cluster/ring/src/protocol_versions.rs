//! Versions of the protocol between nodes.
//!
//! Each release supports a range of versions, so that a cluster can be upgraded node by node. A new
//! release also supports the previous version, and uses the new one when all nodes do.

use std::fmt;

/// The range of protocol versions that a node supports. The protocol comprises pushes, the transfer
/// of edges and samples, and the meaning of gossiped values.
///
/// Its text form is `1-2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtocolVersions {
    oldest: u16,
    latest: u16,
}

impl ProtocolVersions {
    /// The versions that this release supports.
    pub const OURS: Self = Self {
        oldest: 3,
        latest: 3,
    };

    /// Creates a range; `None` if `oldest` is later than `latest`.
    pub fn new(oldest: u16, latest: u16) -> Option<Self> {
        (oldest <= latest).then_some(Self { oldest, latest })
    }

    /// Returns whether all versions are older than those of this release, as in 0.1.0.
    pub(crate) fn is_too_old(self) -> bool {
        self.latest < Self::OURS.oldest
    }

    /// Returns whether the node also works with releases that are too old for this one, as 0.2.0 does.
    pub(crate) fn includes_too_old(self) -> bool {
        self.oldest < Self::OURS.oldest
    }

    /// Parses the text form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (oldest, latest) = text.split_once('-')?;
        Self::new(oldest.parse().ok()?, latest.parse().ok()?)
    }

    /// Returns whether this release supports any of the versions.
    pub(crate) fn is_compatible(self) -> bool {
        self.common(Self::OURS).is_some()
    }

    /// Returns the versions that both support, if there are any.
    pub fn common(self, other: Self) -> Option<Self> {
        Self::new(self.oldest.max(other.oldest), self.latest.min(other.latest))
    }

    /// Returns the latest version that all support; `None` for an empty list, or if there is no
    /// common version.
    pub fn latest_of_all(all: impl IntoIterator<Item = Self>) -> Option<u16> {
        let mut all = all.into_iter();
        let first = all.next()?;
        let common = all.try_fold(first, Self::common)?;
        Some(common.latest)
    }
}

impl fmt::Display for ProtocolVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.oldest, self.latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_use_the_latest_common_version() {
        let range = |text: &str| ProtocolVersions::parse(text).unwrap();
        for (one, other, want) in [
            ("1-1", "1-1", Some(1)),
            ("1-1", "1-2", Some(1)),
            ("1-2", "2-3", Some(2)),
            ("1-3", "1-2", Some(2)),
            ("1-1", "2-3", None),
        ] {
            for both in [(one, other), (other, one)] {
                let common = range(both.0).common(range(both.1));
                assert_eq!(common.map(|common| common.latest), want, "{both:?}");
            }
        }
        for (all, want) in [
            (&["1-1", "1-2", "1-2"][..], Some(1)),
            (&["1-2", "1-2", "2-3"], Some(2)),
            (&["1-1", "1-2", "2-3"], None),
            (&[], None),
        ] {
            let all = all.iter().map(|text| range(text));
            assert_eq!(ProtocolVersions::latest_of_all(all), want);
        }
    }

    #[test]
    fn range_is_parsed_as_it_is_written() {
        assert_eq!(
            ProtocolVersions::parse(&ProtocolVersions::OURS.to_string()),
            Some(ProtocolVersions::OURS)
        );
        for text in ["", "1", "2-1", "1-", "a-b", "1-70000"] {
            assert_eq!(ProtocolVersions::parse(text), None, "{text}");
        }
    }
}
