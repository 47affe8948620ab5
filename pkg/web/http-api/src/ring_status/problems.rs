//! Describes wrong clocks, rejected gossip, broken connections, a lost quorum and differing settings, for `/ring`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use model::{Clock, ClockState};
use placement::NodeReport;
use ring::{MemberStatus, Ring};

/// The maximum number of rejected senders that are listed.
const MAX_REJECTED: usize = 10;

/// Returns a sentence for each problem that this node sees.
pub(super) fn describe(ring: &Ring, members: &[MemberStatus]) -> Vec<String> {
    let own = &ring.identity().id;
    let name = |address: SocketAddr| {
        let found = members
            .iter()
            .find(|status| status.gossip_address == address);
        found.map_or_else(
            || address.to_string(),
            |status| status.member.id.to_string(),
        )
    };
    let mut problems = Vec::new();
    let (now_ms, clock) = ring.own_clock();
    if let ClockState::Wrong { ahead_ms } = clock {
        problems.push(format!(
            "the clock of {own} is {}, so it holds its samples",
            offset(ahead_ms)
        ));
    } else {
        for (address, time_ms) in ring.peer_clocks() {
            if time_ms.abs_diff(now_ms) > Clock::MAX_OFFSET_MS {
                problems.push(format!(
                    "the clock of {} is {}",
                    name(address),
                    offset(time_ms.saturating_sub(now_ms))
                ));
            }
        }
    }
    if let Some(isolation) = ring.isolation() {
        problems.push(format!("{own} has not joined the cluster: {isolation}"));
    }
    for (address, reason) in ring.rejected_peers().into_iter().take(MAX_REJECTED) {
        problems.push(format!("gossip of {} is rejected: {reason}", name(address)));
    }
    for (node, report) in ring.reports().iter() {
        problems.extend(reported(node, report));
    }
    for status in members {
        let problem = differing_settings(status, members);
        problems.extend(problem.filter(|problem| !problems.contains(problem)));
    }
    problems
}

/// Returns a sentence for each problem of this node with its calls to generators.
pub fn own_problems(ring: &Ring) -> Vec<String> {
    let reports = ring.reports();
    let own = reports
        .iter()
        .filter(|(node, _)| *node == ring.identity().id);
    own.flat_map(|(node, report)| reported(node, report))
        .collect()
}

fn reported(node: &str, report: &NodeReport) -> Vec<String> {
    let mut problems = Vec::new();
    if report.has_quorum == Some(false) {
        let writes = report.fallback_tenants.map_or_else(
            || "no samples".to_owned(),
            |count| {
                format!(
                    "only fallback series, for {}",
                    ui::format::counted(count, "tenant")
                )
            },
        );
        problems.push(format!(
            "{node} reaches no majority of the voters, so it writes {writes}"
        ));
    }
    for (generator, reason) in &report.unanswered {
        problems.push(format!("{node} gets no answer from {generator}: {reason}"));
    }
    for generator in &report.unreachable {
        problems.push(format!("{node} cannot reach {generator}"));
    }
    problems
}

fn offset(ahead_ms: i64) -> String {
    let direction = if ahead_ms > 0 { "ahead" } else { "behind" };
    format!("{} s {direction}", (ahead_ms.unsigned_abs() + 500) / 1_000)
}

/// Groups the members with the role and version of `one` by their settings. Returns a sentence that
/// lists the groups, if there are several.
fn differing_settings(one: &MemberStatus, members: &[MemberStatus]) -> Option<String> {
    let mut by_digest: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for status in members {
        if let Some(digest) = status.settings_digest
            && status.is_comparable_to(one.member.role, &one.member.version)
        {
            by_digest.entry(digest).or_default().push(&status.member.id);
        }
    }
    let mut groups: Vec<_> = by_digest
        .values()
        .map(|ids| format!("[{}]", ids.join(", ")))
        .collect();
    groups.sort_unstable();
    (groups.len() > 1).then(|| format!("tenant settings differ between {}", groups.join(" and ")))
}
