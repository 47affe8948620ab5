//! The schedule of edge transfer: chooses the tenants whose waiting spans are checked in a round.
//!
//! The owner of a trace depends only on the placement and on the tenant's
//! [`ShardSettings`](placement::ShardSettings), so comparing these finds every cause of a move.
//! One transfer after a change is not enough: distributors that learn of it later go on sending to
//! the old owner, and a new owner that learns of it later may reject the spans or send them back.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::processors::ProcessorKind;
use generator::shard_settings;
use model::TenantId;
use overrides::TenantConfig;

/// The pause between two rounds.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The number of rounds in which a tenant is checked after a change. They are counted and not timed,
/// so that a stall does not use them up. They must end, because a check reads all waiting spans, and
/// two generators with different settings can send the same spans back and forth.
const ROUNDS_AFTER_CHANGE: u32 = 30;

/// The tenants with service graphs or requests, as of the last round.
#[derive(Debug, Default)]
pub(super) struct Schedule(HashMap<TenantId, Entry>);

#[derive(Debug)]
struct Entry {
    config: Arc<TenantConfig>,
    rounds_left: u32,
}

impl Schedule {
    /// Returns those of this generator's `tenants` that are checked in the next round.
    ///
    /// A tenant that is new here, or whose service graphs are new, counts as changed: its spans may
    /// come from a node with other settings.
    pub(super) fn next_round(
        &mut self,
        tenants: Vec<TenantId>,
        config_of: impl Fn(&TenantId) -> Arc<TenantConfig>,
        has_ring_changed: bool,
    ) -> Vec<TenantId> {
        let entries = HashMap::with_capacity(self.0.len());
        let previous = std::mem::replace(&mut self.0, entries);
        let mut due = Vec::new();
        for tenant in tenants {
            let config = config_of(&tenant);
            let waiting = [ProcessorKind::ServiceGraphs, ProcessorKind::Requests];
            if !waiting.iter().any(|kind| config.processors.has_kind(*kind)) {
                continue;
            }
            let unchanged = previous.get(&tenant).filter(|entry| {
                !has_ring_changed && shard_settings(&entry.config) == shard_settings(&config)
            });
            let rounds = unchanged.map_or(ROUNDS_AFTER_CHANGE, |entry| entry.rounds_left);
            if rounds > 0 {
                due.push(tenant.clone());
            }
            let rounds_left = rounds.saturating_sub(1);
            self.0.insert(
                tenant,
                Entry {
                    config,
                    rounds_left,
                },
            );
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use overrides::{Processor, Processors};

    use super::*;

    #[test]
    fn tenant_is_checked_for_some_rounds_after_each_change_of_its_owners() {
        const ALL: u32 = ROUNDS_AFTER_CHANGE;
        let (graphs, metrics) = (Processor::ServiceGraphs, Processor::SpanMetrics);
        let requests = Processor::ServiceGraphsRequest;
        let tenant = TenantId::parse("acme").unwrap();
        let mut schedule = Schedule::default();
        for (name, processor, ring_size, home, has_ring_changed, want) in [
            ("new tenant", graphs, None, "", false, ALL),
            ("no change", graphs, None, "", false, 0),
            ("ring", graphs, None, "", true, ALL),
            ("home", graphs, None, "g1", false, ALL),
            ("size", graphs, Some(3), "g1", false, ALL),
            ("graphs off", metrics, Some(3), "g1", true, 0),
            ("graphs on", graphs, Some(3), "g1", false, ALL),
            ("one metric of graphs", requests, Some(3), "g1", true, ALL),
        ] {
            let config = Arc::new(TenantConfig {
                processors: Processors::from_iter([processor]),
                ring_size,
                home_generator: home.into(),
                ..TenantConfig::tempo()
            });
            let mut checks = 0;
            for round in 0..2 * ALL {
                let due = schedule.next_round(
                    vec![tenant.clone()],
                    |_| Arc::clone(&config),
                    has_ring_changed && round == 0,
                );
                checks += u32::from(due.contains(&tenant));
            }
            assert_eq!(checks, want, "{name}");
        }
        schedule.next_round(Vec::new(), |_| Arc::new(TenantConfig::tempo()), false);
        assert!(schedule.0.is_empty());
    }
}
