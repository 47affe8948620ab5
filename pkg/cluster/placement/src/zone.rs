//! Compares availability zones, because clouds charge for traffic between them.

use strum::IntoStaticStr;

/// The zone of another node, relative to that of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Zone {
    /// Both nodes are in one zone.
    Same,
    /// They are in different zones.
    Other,
    /// One of both has no zone.
    Unknown,
}

impl Zone {
    /// Compares the names of two zones, which are empty if they are not configured.
    pub fn between(own: &str, other: &str) -> Self {
        if own.is_empty() || other.is_empty() {
            Self::Unknown
        } else if own == other {
            Self::Same
        } else {
            Self::Other
        }
    }
}
