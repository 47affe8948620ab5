//! Chooses the tenant that a generator gives to another one.
//!
//! A move must reduce the sum of the squares of all generators' CPU and memory use, by a margin. So tenants of constant
//! size never move in a circle.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TenantId;

use super::{Balancer, LARGE_TENANTS, LargeTenant, MIN_LOAD};
use crate::node_report::{HomeChoice, NodeReport};
use crate::placement::Placement;
use crate::shuffle_shard::{Shard, ShardSettings};

/// The number of generators at the start of a tenant's order that it can use. With all of them, every generator would
/// send tenants to the same empty one.
const CHOICES: usize = 6;

/// The least share of a generator that the other one must still have less after a move. Smaller differences are noise.
const MARGIN: f64 = 0.02;

/// The share of a generator's memory up to which a move for CPU may fill it.
const SPARE_MEMORY: f64 = 0.5;

impl Balancer {
    /// Makes the move that evens out the generators most, if there is one.
    pub(super) fn move_one_tenant(
        &mut self,
        others: &[(Arc<str>, NodeReport)],
        placement: &Arc<Placement>,
        now_ms: i64,
    ) {
        let own = self.current_report();
        let mut busiest =
            NodeReport::tenant_loads(others.iter().map(|(_, report)| report).chain([&own]));
        busiest.truncate(LARGE_TENANTS);
        let targets = with_planned_moves(others, (&self.id, &own));
        let mut best = (0.0, None);
        // Spans follow a choice before the series do. Until then, their size is unknown here.
        let homes = self.tenants.iter().filter(|(_, it)| it.memory > 0.0);
        for (id, tenant) in homes.filter(|(_, it)| it.is_movable) {
            let choices = choices(placement, id);
            let is_large =
                tenant.memory >= MIN_LOAD || busiest.iter().any(|(it, _)| *it == id.as_str());
            if !is_large || self.chosen(tenant).or(choices.first().copied()) != Some(&*self.id) {
                continue;
            }
            for other in choices {
                let Some(target) = targets.iter().find(|it| it.id == other) else {
                    continue;
                };
                let for_cpu = self
                    .replaced(id, tenant, other, placement)
                    .map_or(Some(0.0), |pair| self.cpu_gain(tenant.load, pair, others));
                let for_memory = self.memory_gain(tenant, own.memory, target);
                let gain = for_cpu
                    .zip(for_memory)
                    .map_or(0.0, |(cpu, memory)| cpu + memory);
                if gain > best.0 {
                    best = (gain, Some((id.clone(), other)));
                }
            }
        }
        if let Some((id, other)) = best.1
            && let Some(tenant) = self.tenants.get_mut(&id)
        {
            tracing::info!(
                tenant = id.as_str(),
                to = other,
                cpu_share = format_args!("{:.3}", tenant.load),
                memory_share = format_args!("{:.3}", tenant.memory),
                "moving a tenant to a generator with more CPU or memory to spare"
            );
            let before_ms = tenant.home.as_ref().map_or(0, |choice| choice.chosen_ms);
            tenant.home = Some(HomeChoice {
                // The latest choice wins, and this clock may be behind that of the previous home.
                chosen_ms: now_ms.max(before_ms.saturating_add(1)),
                generator: other.to_owned(),
            });
        }
    }

    /// Returns the generator that leaves a tenant's shard if its home moves to `other`, and the one that joins it.
    /// Each can be a helper. `None` if the shard stays the same.
    fn replaced<'a>(
        &'a self,
        id: &TenantId,
        tenant: &LargeTenant,
        other: &'a str,
        placement: &'a Arc<Placement>,
    ) -> Option<(&'a str, &'a str)> {
        let size = tenant.fixed_size;
        if size.unwrap_or(tenant.assigned_size as u64) == 1 {
            return Some((&self.id, other));
        }
        let [before, after] = [&*self.id, other].map(|home| {
            let shard = Shard::of(Arc::clone(placement), id, ShardSettings { size, home });
            shard.members().collect::<BTreeSet<_>>()
        });
        let from = placement.member(*before.difference(&after).next()?)?;
        let to = placement.member(*after.difference(&before).next()?)?;
        Some((&from.id, &to.id))
    }

    /// Returns by how much moving `load` reduces the sum of squares of CPU use, less the margin; `None` if that is
    /// unknown.
    fn cpu_gain(
        &self,
        load: f64,
        (from, to): (&str, &str),
        others: &[(Arc<str>, NodeReport)],
    ) -> Option<f64> {
        let load_of = |id: &str| {
            if id == &*self.id {
                return Some(self.load);
            }
            let (_, report) = others.iter().find(|(other, _)| **other == *id)?;
            (report.memory_bytes > 0).then_some(report.load)
        };
        Some(load * (load_of(from)? - load_of(to)? - load - MARGIN))
    }

    /// Returns the same for memory; `None` if the tenant must not move there.
    fn memory_gain(
        &self,
        tenant: &LargeTenant,
        own_memory: f64,
        target: &Target<'_>,
    ) -> Option<f64> {
        let there = tenant.memory * self.memory_bytes as f64 / target.memory_bytes as f64;
        let is_too_full = target.memory + there > own_memory.max(SPARE_MEMORY);
        // A much larger generator would forget the choice, so the tenant would return.
        let is_too_small = tenant.load < MIN_LOAD && there < MIN_LOAD / 4.0;
        if is_too_full || is_too_small {
            return None;
        }
        // The mean of both shares makes the gain of the way back the opposite of this one.
        let memory = f64::midpoint(tenant.memory, there);
        Some(memory * (own_memory - target.memory - memory - MARGIN))
    }
}

/// A generator that can take a tenant. The fields are those of its report.
struct Target<'a> {
    id: &'a str,
    memory: f64,
    memory_bytes: u64,
}

/// Returns the other generators as they will be after the moves that are chosen. A move can wait long for a destination.
fn with_planned_moves<'a>(
    others: &'a [(Arc<str>, NodeReport)],
    own: (&Arc<str>, &NodeReport),
) -> Vec<Target<'a>> {
    // A generator whose report is full could not repeat another choice.
    let has_room = |report: &NodeReport| {
        let assigned = report.tenants.iter();
        assigned
            .filter(|it| it.home.is_some() || it.size > 1)
            .count()
            < LARGE_TENANTS * 3 / 4
    };
    // Distributors report no memory, and neither does a generator before its first report.
    let targets = others
        .iter()
        .filter(|(_, it)| it.memory_bytes > 0 && has_room(it));
    let targets = targets.map(|(id, report)| Target {
        id,
        memory: report.memory,
        memory_bytes: report.memory_bytes,
    });
    let mut targets: Vec<_> = targets.collect();
    for (id, report) in others.iter().map(|(id, it)| (id, it)).chain([own]) {
        for tenant in &report.tenants {
            if let Some(choice) = tenant.home.as_ref().filter(|it| *it.generator != **id)
                && let Some(target) = targets.iter_mut().find(|it| it.id == choice.generator)
            {
                let scale = report.memory_bytes as f64 / target.memory_bytes as f64;
                target.memory += tenant.memory * scale;
            }
        }
    }
    targets
}

/// Returns the ids of the generators that can be chosen for a tenant, in the order of its hash.
pub(super) fn choices<'a>(placement: &'a Arc<Placement>, tenant: &TenantId) -> Vec<&'a str> {
    let homes = Shard::new(Arc::clone(placement), tenant, 0).homes();
    let members = homes
        .into_iter()
        .filter_map(|index| placement.member(index));
    members.take(CHOICES).map(|member| &*member.id).collect()
}
