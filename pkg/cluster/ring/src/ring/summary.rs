//! A summary of all members: the versions in use, and the number of generators that the load needs.

use std::sync::Arc;

use placement::NodeReport;

use crate::gossip::MemberStatus;
use crate::protocol_versions::ProtocolVersions;

/// The desired load of generators. The rest is for the traces of a generator that fails, and for
/// the time until further generators have started.
const DESIRED_LOAD: f64 = 0.7;

/// Returns the latest protocol version that all living members support.
pub(super) fn common_protocol(members: &[MemberStatus]) -> Option<u16> {
    let alive = members.iter().filter(|status| status.member.is_alive);
    let versions: Option<Vec<_>> = alive.map(|status| status.protocols).collect();
    ProtocolVersions::latest_of_all(versions?)
}

pub(super) fn desired_generators(
    members: &[MemberStatus],
    reports: &[(Arc<str>, NodeReport)],
) -> u64 {
    let is_active = |status: &&MemberStatus| status.member.owns_tokens();
    let active = members.iter().filter(is_active);
    let load: f64 = active.map(|status| status.load).sum();
    let homes = NodeReport::homes_needed(reports.iter().map(|(_, it)| it), DESIRED_LOAD);
    // Loads are rounded to hundredths. A hundredth above a whole number must not require another
    // generator.
    ((load / DESIRED_LOAD - 0.01).ceil() as u64).max(homes.max(1) as u64)
}
