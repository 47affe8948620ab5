//! The compiled settings that turn a tenant's spans into edges.

use registry::LaneKey;
use tenant_config::VirtualNodes;

use super::EdgeLabelling;
use super::names::node_names::Bound;
use super::pair::edge::Observed;
use super::store::side_labels::SharedLabels;

/// The tenant's settings for matching spans.
#[derive(Clone, Debug)]
pub struct EdgeRules {
    pub(crate) wait_ms: i64,
    pub(crate) max_items: i64,
    /// The most settled spans in a shard that the next push can find.
    pub(crate) max_settled: usize,
    /// `pair_any_span_kind`: whether a span with its parent in another service is a call, whatever
    /// the kinds of both are.
    pub(crate) any_kind: bool,
    /// `bridge_internal_spans`: whether internal spans may lie between a client and its server.
    pub(crate) bridge: bool,
    /// `use_span_links`: whether the links of consumers are calls.
    pub(crate) links: bool,
    /// `count_unpaired_calls`: whether a call counts if only one side reports it.
    pub(crate) count_unpaired: bool,
    /// The most spans in a shard that are kept after `wait`.
    pub(crate) max_late: usize,
    pub(crate) external_nodes: Bound,
    /// `None` if their number has no limit. Peers have the same bound, in a set of their own.
    pub(crate) queues_and_databases: Option<Bound>,
    /// The callee of client spans that name none, if they count, and of those beyond `max_external_nodes`.
    pub(crate) unknown_node: Option<SharedLabels>,
    pub(crate) other_node: SharedLabels,
    pub(crate) virtual_nodes: VirtualNodes,
    pub(crate) observed: Observed,
    /// Whether spans without a counterpart, or without room in the store, have metrics.
    pub(crate) count_lost: bool,
    /// Whether edges have the label `failed`.
    pub(crate) has_failed_label: bool,
    pub(crate) settings_key: LaneKey,
    pub(crate) labelling: EdgeLabelling,
}

impl EdgeRules {
    /// Returns whether it matters in which service the parent of any span is.
    #[inline]
    pub(crate) fn keeps_parents(&self) -> bool {
        self.any_kind || self.count_unpaired
    }

    /// Returns the bounds of external nodes, and of queues and databases.
    pub(crate) fn bounds(&self) -> [Bound; 2] {
        [
            self.external_nodes,
            self.queues_and_databases.unwrap_or(Bound::NONE),
        ]
    }
}
