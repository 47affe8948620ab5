//! Publishes this node's report in gossip: its large tenants, and the generators that it cannot reach.

use std::sync::Arc;
use std::time::Instant;

use generator::Homes;
use placement::{Balancer, NodeReport};

use super::{Cluster, LOAD_REPORT_INTERVAL};

/// Makes the reports of this node.
#[derive(Debug)]
pub(super) struct NodeReporter {
    cluster: Cluster,
    /// `None` if this node is no generator.
    homes: Option<Homes>,
    reads_kafka: bool,
    balancer: Balancer,
    measured_at: Instant,
    /// The quorum and the generators that were cut off in the last report.
    reach: (Option<bool>, Vec<String>),
    /// The generators that were out of reach at the last report, and those for which that was logged.
    failed: Vec<String>,
    unreachable: Vec<String>,
}

impl NodeReporter {
    pub(super) fn new(
        cluster: Cluster,
        homes: Option<Homes>,
        reads_kafka: bool,
        memory_bytes: u64,
    ) -> Self {
        let now = Instant::now();
        Self {
            balancer: Balancer::new(Arc::clone(&cluster.ring.identity().id), memory_bytes, now),
            measured_at: now,
            reach: Default::default(),
            failed: Vec::new(),
            unreachable: Vec::new(),
            cluster,
            homes,
            reads_kafka,
        }
    }

    /// Returns whether a report is due. Call this every second.
    ///
    /// A report reads all tenants, and all nodes pass it on. So a generator that is short of CPU makes fewer, unless it
    /// has news by which distributors route.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let (voter, throttle) = (&self.cluster.voter, self.cluster.voter.throttle());
        !throttle.is_on()
            || now >= self.measured_at + throttle.stretch(LOAD_REPORT_INTERVAL)
            || self.reach != (voter.has_quorum(), voter.cut_off())
    }

    /// Publishes the next report, with this node's number of CPUs and the memory above which it rejects spans.
    pub(super) fn publish(&mut self, cpus: f64, memory_bytes: u64, now: Instant) {
        self.balancer.set_memory_bytes(memory_bytes);
        let mut report = self.tenants(cpus, now).unwrap_or_default();
        self.update_unreachable();
        report.unreachable.clone_from(&self.unreachable);
        let voter = &self.cluster.voter;
        (report.has_quorum, report.unanswered) = (voter.has_quorum(), voter.unanswered());
        (report.cut_off, report.voters) = (voter.cut_off(), voter.voters());
        self.reach = (report.has_quorum, report.cut_off.clone());
        report.unreachable_brokers = self.cluster.ring.unreachable_brokers();
        report.reads_kafka = self.reads_kafka;
        self.cluster.ring.set_report(&report);
    }

    fn tenants(&mut self, cpus: f64, now: Instant) -> Option<NodeReport> {
        let (homes, ring) = (self.homes.as_ref()?, &self.cluster.ring);
        let elapsed = now.duration_since(std::mem::replace(&mut self.measured_at, now));
        let measured = homes.measure(elapsed, cpus);
        let mut others = Vec::clone(&ring.reports());
        others.retain(|(id, _)| *id != ring.identity().id);
        let (now_ms, _) = ring.own_clock();
        let mut report =
            self.balancer
                .report(&measured, &others, &ring.view().placement(), (now, now_ms));
        report.homes = homes.export_loads(&report.tenants);
        report.fallback_tenants = Some(homes.fallback_tenants()).filter(|count| *count > 0);
        Some(report)
    }

    fn update_unreachable(&mut self) {
        // A generator that has just stopped fails once, before the ring knows it.
        let failed = self.cluster.clients.unreachable();
        let lasting: Vec<_> = failed
            .iter()
            .filter(|id| self.failed.contains(id))
            .cloned()
            .collect();
        for generator in lasting.iter().filter(|id| !self.unreachable.contains(id)) {
            tracing::warn!(
                generator,
                "cannot reach a generator that is alive in the ring, its spans go to other generators; check the \
                 network between both nodes"
            );
        }
        for generator in self.unreachable.iter().filter(|id| !lasting.contains(id)) {
            tracing::info!(
                generator,
                "a generator is reachable again, or has left the ring"
            );
        }
        (self.failed, self.unreachable) = (failed, lasting);
    }
}
