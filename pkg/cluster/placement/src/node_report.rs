//! The report of a node: its large tenants, and the generators that it cannot reach.
//!
//! Nodes gossip their reports. Each node derives the same [`Assignments`] from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::member::{Member, MemberState};

/// The share of a generator's memory from which a tenant is too large to fill the gaps between others.
pub(crate) const BULKY_MEMORY: f64 = 0.1;

/// The sizes and homes of large tenants, by tenant id.
pub type Assignments = BTreeMap<String, Assignment>;

/// The tenants and the load of a node, as it gossips them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The number of tenants whose home it is.
    pub homes: u64,
    /// The share of its CPUs that all tenants use together.
    pub load: f64,
    /// The estimated share of `memory_bytes` that its homes use, without those that are about to move away.
    pub memory: f64,
    /// The memory that it can use without rejecting spans. 0 if it has not reported any.
    pub memory_bytes: u64,
    /// Its largest tenants.
    pub tenants: Vec<TenantReport>,
    /// The ids of live generators to which it cannot push spans.
    pub unreachable: Vec<String>,
    /// Whether it reaches enough generators to write samples; `None` if it is no generator, or cannot tell yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_quorum: Option<bool>,
    /// The number of tenants for which it writes fallback series, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallback_tenants: Option<u64>,
    /// The ids of generators that do not answer its heartbeats, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unanswered: BTreeMap<String, String>,
    /// The ids of live generators with which its heartbeats fail in at least one direction.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<String>,
    /// The ids of all voters, if it is one of them. Those that have stopped cannot say so themselves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<String>,
    /// Whether it has a Kafka receiver that reaches any broker. During a rollout, some distributors have none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_kafka: bool,
    /// The ids of the Kafka brokers that its receiver cannot reach; -1 stands for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable_brokers: Vec<i32>,
}

/// The load, size and home of a large tenant, as one generator reports them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantReport {
    /// The id of the tenant.
    pub id: String,
    /// The share of the generator's CPUs that the tenant uses.
    pub load: f64,
    /// The share of the generator's memory that the tenant's series use.
    pub memory: f64,
    /// The number of generators that the tenant needs.
    pub size: usize,
    /// The home that was chosen for balance, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<HomeChoice>,
    /// Whether the tenant may have several generators, and its processors here work without complete traces.
    pub takes_any_span: bool,
}

/// The choice of a tenant's home. The latest one applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HomeChoice {
    /// The time of the choice, in milliseconds since the Unix epoch.
    pub chosen_ms: i64,
    /// The id of the generator.
    pub generator: String,
}

/// The size and home of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The number of its generators, at least 1.
    pub size: usize,
    /// The generator that comes first in its order; `None` if the hash decides.
    pub home: Option<HomeChoice>,
    /// Whether any of its generators can take any span, so that requests need not be split.
    pub takes_any_span: bool,
}

impl NodeReport {
    /// Takes the spans away from generators without a quorum, unless no other one could write their samples either.
    pub fn suspend_minority(reports: &[(Arc<str>, Self)], members: &mut [Member]) {
        let has_quorum = |member: &Member| {
            let (_, report) = reports.iter().find(|(id, _)| *id == member.id)?;
            let says_so = report.has_quorum.filter(|_| member.owns_tokens())?;
            Some(says_so && !Self::is_cut_off(reports, &member.id))
        };
        if members
            .iter()
            .any(|member| has_quorum(member) == Some(true))
        {
            for member in members
                .iter_mut()
                .filter(|member| has_quorum(member) == Some(false))
            {
                (member.state, member.tokens) = (MemberState::Joining, 0);
            }
        }
    }

    /// Returns whether most other generators have a quorum without this one. Its own report may be outdated: a
    /// node that receives no gossip still looks alive, but cannot publish changes.
    fn is_cut_off(reports: &[(Arc<str>, Self)], generator: &str) -> bool {
        let others = reports.iter();
        let others =
            others.filter(|(id, report)| **id != *generator && report.has_quorum.is_some());
        let witnesses = others.clone().filter(|(_, report)| {
            report.has_quorum == Some(true) && report.cut_off.iter().any(|id| id == generator)
        });
        2 * witnesses.count() > others.count()
    }

    /// Returns the assignments that follow from the reports of all live nodes: for each tenant the largest size
    /// and the latest choice. Tenants for which nothing follows are left out.
    ///
    /// The generators say whether a tenant needs complete traces, because distributors may not have its settings.
    pub fn assignments<'a>(reports: impl IntoIterator<Item = &'a Self>) -> Assignments {
        let mut assignments = Assignments::new();
        for tenant in reports.into_iter().flat_map(|report| &report.tenants) {
            let assignment = assignments.entry(tenant.id.clone()).or_insert(Assignment {
                size: 1,
                home: None,
                takes_any_span: true,
            });
            assignment.size = assignment.size.max(tenant.size);
            assignment.home = assignment.home.take().max(tenant.home.clone());
            // One generator that needs complete traces is enough to split the tenant's requests.
            assignment.takes_any_span &= tenant.takes_any_span;
        }
        assignments.retain(|_, it| it.size > 1 || it.home.is_some() || it.takes_any_span);
        assignments
    }

    /// Returns the number of generators that the series of the largest tenants need, if each may use the share
    /// `capacity` of its memory. A tenant's series cannot be split, so this is bin packing (first-fit decreasing).
    pub fn homes_needed<'a>(reports: impl IntoIterator<Item = &'a Self>, capacity: f64) -> usize {
        // Two generators can report a tenant that moves.
        let mut sizes = BTreeMap::<&str, f64>::new();
        let tenants = reports.into_iter().flat_map(|report| &report.tenants);
        for tenant in tenants.filter(|it| it.memory >= BULKY_MEMORY) {
            sizes.insert(&tenant.id, tenant.memory);
        }
        let mut sizes: Vec<_> = sizes.into_values().collect();
        sizes.sort_by(|a, b| b.total_cmp(a));
        let mut homes: Vec<f64> = Vec::new();
        for size in sizes {
            match homes.iter_mut().find(|used| **used + size <= capacity) {
                Some(used) => *used += size,
                None => homes.push(size),
            }
        }
        homes.len()
    }

    /// Returns the load of each reported tenant in the whole cluster, in generators, largest first.
    pub fn tenant_loads<'a>(reports: impl IntoIterator<Item = &'a Self>) -> Vec<(&'a str, f64)> {
        let mut loads = BTreeMap::<&str, f64>::new();
        for tenant in reports.into_iter().flat_map(|report| &report.tenants) {
            *loads.entry(&tenant.id).or_default() += tenant.load;
        }
        let mut loads: Vec<_> = loads.into_iter().collect();
        loads.sort_by(|a, b| b.1.total_cmp(&a.1));
        loads
    }
}
