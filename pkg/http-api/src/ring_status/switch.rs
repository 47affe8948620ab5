//! `POST /ring/switch-to-log`: moves an upgraded cluster from the voting of 0.2.0 to the Raft log.
//!
//! The request spreads by gossip, and the generators carry it out. The checks here only tell the operator why they would not.

use api::ring::{Agreement, MemberSummary, RingResponse, SwitchRequest, SwitchResponse};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use placement::Agreement as Reported;
use ring::Ring;

use super::{Reports, describe};
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

/// The only release without the log that can be in a ring with this version.
const OLD_VERSION: &str = "0.2.0";

#[derive(Debug, PartialEq, Eq)]
enum SwitchError {
    OldNodes(String),
    NoQuorum,
}

impl From<SwitchError> for Rejection {
    fn from(error: SwitchError) -> Self {
        let reason = match error {
            SwitchError::OldNodes(ids) => format!(
                "these nodes run {OLD_VERSION}: {ids}. Upgrade them first. If one is dead and will not return, remove \
                 it with `spanmillctl ring forget ID`"
            ),
            SwitchError::NoQuorum => {
                "no generator reaches a majority of the voters. Start those that \
                                      `spanmillctl ring` names, and try again"
                    .to_owned()
            }
        };
        Self::new(StatusCode::CONFLICT, reason)
    }
}

pub(super) async fn switch_to_log(
    State(ring): State<Ring>,
    origin: RequestOrigin,
    Json(request): Json<SwitchRequest>,
) -> Result<Json<SwitchResponse>, Rejection> {
    let progress = progress(describe(&ring, None), &ring.reports())?;
    if !request.dry_run && !progress.waiting_for.is_empty() {
        ring.request_switch();
        tracing::info!(
            credential = origin.credential(),
            peer = origin.peer(),
            "asked the cluster to switch to the Raft log"
        );
    }
    Ok(Json(progress))
}

/// Returns whether the switch is the only step of the upgrade that is left.
pub(crate) fn is_due(cluster: &RingResponse) -> bool {
    cluster.agreement == Agreement::OldVoting && old_members(cluster).next().is_none()
}

/// Returns whether any generator has left the old voting, or has started on the log.
pub(super) fn has_begun(cluster: &RingResponse) -> bool {
    matches!(cluster.agreement, Agreement::Switching | Agreement::Log)
}

/// Returns the members of 0.2.0, including dead ones.
pub(super) fn old_members(cluster: &RingResponse) -> impl Iterator<Item = &MemberSummary> {
    cluster
        .members
        .iter()
        .filter(|it| it.version == OLD_VERSION)
}

/// Combines the protocols of all live generators.
pub(super) fn agreement(reports: &Reports) -> Agreement {
    let any = |kind| reports.iter().any(|(_, it)| it.agreement == Some(kind));
    match (
        any(Reported::OldVoting),
        any(Reported::Switching),
        any(Reported::Log),
    ) {
        (_, true, _) | (true, _, true) => Agreement::Switching,
        (true, false, false) => Agreement::OldVoting,
        (false, false, true) => Agreement::Log,
        (false, false, false) => Agreement::Unknown,
    }
}

fn progress(cluster: RingResponse, reports: &Reports) -> Result<SwitchResponse, SwitchError> {
    // Once the old voting has ended, a refusal would wrongly suggest that the way back is open.
    if !has_begun(&cluster) {
        let old = Vec::from_iter(old_members(&cluster).map(|it| it.id.as_str()));
        if !old.is_empty() {
            return Err(SwitchError::OldNodes(old.join(", ")));
        }
        let has_quorum = reports.iter().any(|(_, it)| it.has_quorum == Some(true));
        if !has_quorum {
            return Err(SwitchError::NoQuorum);
        }
    }
    let waiting = reports.iter().filter(|(_, it)| {
        matches!(
            it.agreement,
            Some(Reported::OldVoting | Reported::Switching)
        )
    });
    Ok(SwitchResponse {
        is_done: cluster.agreement == Agreement::Log && cluster.leader.is_some(),
        waiting_for: waiting.map(|(id, _)| id.to_string()).collect(),
        problems: cluster.problems,
    })
}

#[cfg(test)]
mod tests {
    use placement::Agreement::{Log, OldVoting, Switching};
    use placement::NodeReport;

    use super::*;

    #[test]
    fn switch_is_refused_with_old_nodes_or_without_a_quorum_until_it_has_happened() {
        let old_nodes = Err(SwitchError::OldNodes("d1".to_owned()));
        for (name, protocols, has_quorum, version, want_due, want) in [
            (
                "upgraded",
                [OldVoting; 2],
                true,
                "0.3.0",
                true,
                Ok((false, 2)),
            ),
            ("mixed", [OldVoting; 2], true, "0.2.0", false, old_nodes),
            (
                "no quorum",
                [OldVoting; 2],
                false,
                "0.3.0",
                true,
                Err(SwitchError::NoQuorum),
            ),
            (
                "begun",
                [Switching, OldVoting],
                false,
                "0.3.0",
                false,
                Ok((false, 2)),
            ),
            (
                "half done",
                [Log, OldVoting],
                true,
                "0.2.0",
                false,
                Ok((false, 1)),
            ),
            ("no leader", [Log; 2], false, "0.3.0", false, Ok((false, 0))),
            (
                "old node afterwards",
                [Log; 2],
                true,
                "0.2.0",
                false,
                Ok((true, 0)),
            ),
        ] {
            let report = |it| NodeReport {
                agreement: Some(it),
                has_quorum: Some(has_quorum),
                ..NodeReport::default()
            };
            let reports = [
                ("g1".into(), report(protocols[0])),
                ("g2".into(), report(protocols[1])),
            ];
            let cluster = RingResponse {
                agreement: agreement(&reports),
                leader: has_quorum.then(|| "g1".to_owned()),
                members: vec![MemberSummary {
                    id: "d1".to_owned(),
                    version: version.to_owned(),
                    ..MemberSummary::default()
                }],
                ..RingResponse::default()
            };
            assert_eq!(is_due(&cluster), want_due, "{name}");
            let found = progress(cluster, &reports).map(|it| (it.is_done, it.waiting_for.len()));
            assert_eq!(found, want, "{name}");
        }
    }
}
