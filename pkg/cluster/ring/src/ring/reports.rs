//! Publishes the report of this node, and derives the assignments of tenants from all reports.

use std::sync::Arc;
use std::time::Duration;

use placement::{Assignments, Member, MemberState, NodeReport};

use super::{Ring, Shared};
use crate::gossip::MemberStatus;

/// The report of this node, and those of all live nodes.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// This node's report as JSON; `None` before the first one.
    own: Option<Arc<str>>,
    /// The ids of the nodes, each with the JSON of its report.
    texts: Vec<(Arc<str>, Arc<str>)>,
    pub(super) parsed: Arc<Vec<(Arc<str>, NodeReport)>>,
    unreachable_brokers: Vec<i32>,
    is_short_of_cpu: bool,
}

impl Reports {
    pub(super) fn own(&self) -> Arc<str> {
        self.own.clone().unwrap_or_else(|| "{}".into())
    }
}

impl Ring {
    /// Publishes the report of this node.
    pub fn set_report(&self, report: &NodeReport) {
        // Serializing a struct of numbers and texts cannot fail.
        self.0.reports.lock().own = serde_json::to_string(report).ok().map(Arc::from);
        let has_quorum = report.has_quorum == Some(true);
        self.0.peers.lock().set_quorum(has_quorum);
    }

    /// Makes this node gossip with fewer others in each round unless a heartbeat is late, or ends that.
    pub fn set_short_of_cpu(&self, is_short: bool) {
        self.0.reports.lock().is_short_of_cpu = is_short;
    }

    /// Publishes the tenants of which this node has data.
    pub fn set_announcement(&self, announcement: Arc<str>) {
        self.0.own.lock().announcement = announcement;
    }

    /// Returns the ids and reports of all live nodes, this one included.
    pub fn reports(&self) -> Arc<Vec<(Arc<str>, NodeReport)>> {
        Arc::clone(&self.0.reports.lock().parsed)
    }

    /// Notes the Kafka brokers that this node cannot reach, for its next report.
    pub fn set_unreachable_brokers(&self, brokers: Vec<i32>) {
        self.0.reports.lock().unreachable_brokers = brokers;
    }

    /// Returns those brokers.
    pub fn unreachable_brokers(&self) -> Vec<i32> {
        self.0.reports.lock().unreachable_brokers.clone()
    }

    /// Returns the ids of the live nodes that have a Kafka receiver, each with the brokers that it cannot reach.
    pub fn kafka_readers(&self) -> Vec<(Arc<str>, Vec<i32>)> {
        let (members, reports) = (self.members(), self.reports());
        let readers = members.iter().filter_map(|status| {
            let member = &status.member;
            let (id, report) = reports.iter().find(|(id, _)| *id == member.id)?;
            let is_reader = matches!(member.state, MemberState::Active | MemberState::ReadOnly)
                && (report.reads_kafka || !report.unreachable_brokers.is_empty());
            is_reader.then(|| (Arc::clone(id), report.unreachable_brokers.clone()))
        });
        readers.collect()
    }
}

impl Shared {
    /// Returns whether gossip may skip exchanges. The news that this node leaves has only a few rounds.
    pub(crate) fn sheds_gossip(&self, late_after: Duration) -> bool {
        let is_late = |it: &MemberStatus| it.member.is_alive && it.heartbeat_age >= late_after;
        self.reports.lock().is_short_of_cpu
            && !self.leaving.is_triggered()
            && !self.members.load().iter().any(is_late)
    }

    /// Applies the reports to the states of members. Returns the members, and the assignments if a report has changed.
    pub(super) fn apply_reports(
        &self,
        members: &mut [MemberStatus],
    ) -> (Vec<Member>, Option<Assignments>) {
        let assignments = self.parse_reports(members);
        let mut list: Vec<_> = members.iter().map(|status| status.member.clone()).collect();
        NodeReport::suspend_minority(&self.reports.lock().parsed, &mut list);
        for (status, member) in members.iter_mut().zip(&list) {
            status.member.clone_from(member);
        }
        (list, assignments)
    }

    /// Returns the assignments if a report has changed.
    fn parse_reports(&self, members: &[MemberStatus]) -> Option<Assignments> {
        let alive = members.iter().filter(|status| status.member.is_alive);
        let texts: Vec<_> = alive
            .map(|status| (status.member.id.clone(), status.report.clone()))
            .collect();
        let mut reports = self.reports.lock();
        if reports.texts == texts {
            return None;
        }
        let parsed = texts.iter().filter_map(|(id, text)| {
            let report: NodeReport = serde_json::from_str(text).ok()?;
            Some((id.clone(), report))
        });
        reports.parsed = Arc::new(parsed.collect());
        reports.texts = texts;
        Some(NodeReport::assignments(
            reports.parsed.iter().map(|(_, it)| it),
        ))
    }
}
