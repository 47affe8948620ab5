//! Finds the spans of a push whose parent is in the same push and the same service.
//!
//! That is most spans, because an SDK exports a request's spans together. Such a span is not the
//! called side of an edge, so it need not wait for its parent.

use crate::service_graphs::read::half_edge::{HalfEdge, Role, TraceHash};
use crate::service_graphs::store::label_cache::HalfLabels;
use crate::span_status::HttpClass;

/// The most internal spans between two nested client spans.
const LONGEST_PATH: usize = 8;

/// The most places that a search looks at. A push may have any number of spans with one id.
const LONGEST_SEARCH: usize = 32;

const VACANT: u32 = u32::MAX;

/// The half-edges of a push by their ids: a hash table with linear probing, at most a quarter full.
struct ById<'p> {
    positions: Vec<u32>,
    labels: &'p [HalfLabels],
}

/// Sets [`HalfEdge::has_local_parent`]. With `finds_nesting`, also marks spans that are part of the
/// same call as their parent.
pub(crate) fn mark(
    halves: &mut [HalfEdge],
    labels: &[HalfLabels],
    traces: impl Iterator<Item = TraceHash> + Clone,
    finds_nesting: bool,
) {
    let mut by_id = ById {
        positions: vec![VACANT; (4 * halves.len()).next_power_of_two()],
        labels,
    };
    for (position, (half, trace)) in halves.iter().zip(traces.clone()).enumerate() {
        if half.span_id != [0; 8] {
            by_id.insert(trace.with(half.span_id), position);
        }
    }
    for (position, trace) in traces.enumerate() {
        let Some(parent) = by_id.parent(halves, position, trace) else {
            continue;
        };
        let Ok([child, above]) = halves.get_disjoint_mut([position, parent]) else {
            continue;
        };
        // A service that calls itself has an ordinary pair of spans.
        if child.role == Role::Server && above.role == Role::Client {
            continue;
        }
        child.has_local_parent = true;
        match (child.role, above.role) {
            _ if !finds_nesting => {}
            (Role::Client, _) if above.is_broker_request => {
                child.is_redundant = is_transport_of(child, above);
            }
            (Role::Client, Role::Client | Role::Internal) => {
                mark_nested_client(halves, &by_id, [position, parent], trace);
            }
            (Role::Server, _) if child.is_poll => child.role = Role::Internal,
            // The root of a function that processes messages, and answers no HTTP request.
            (Role::Server, Role::Server) if child.is_messaging && child.is_already_counted => {
                above.is_messaging |= above.is_root && above.response == HttpClass::Unknown;
            }
            _ => {}
        }
    }
}

/// Returns whether a client span only carries the request to a broker that is its parent.
fn is_transport_of(client: &HalfEdge, request: &HalfEdge) -> bool {
    let start_ns = client.boundary_ns.saturating_sub(client.duration_ns);
    // Code that processes the messages afterwards often has the poll as its parent.
    let is_during_request = start_ns < request.boundary_ns.saturating_add(request.duration_ns);
    is_during_request && !client.is_database && !client.is_messaging
}

/// Marks a client span and the client span above it, if only internal spans are between them.
fn mark_nested_client(
    halves: &mut [HalfEdge],
    by_id: &ById<'_>,
    [position, mut above]: [usize; 2],
    trace: TraceHash,
) {
    for _ in 0..LONGEST_PATH {
        let Ok([inner, outer]) = halves.get_disjoint_mut([position, above]) else {
            return;
        };
        match outer.role {
            Role::Client => {
                (inner.is_nested, outer.is_nested) = (true, true);
                // The store finds nested client spans only as parent and child, so the internal spans are skipped.
                inner.parent_span_id = outer.span_id;
                return;
            }
            Role::Server => return,
            Role::Internal => match by_id.parent(halves, above, trace) {
                Some(parent) => above = parent,
                None => return,
            },
        }
    }
}

impl ById<'_> {
    #[inline]
    fn places(&self, hash: u32) -> impl Iterator<Item = usize> + use<> {
        let (start, mask) = (hash as usize, self.positions.len() - 1);
        (start..start + LONGEST_SEARCH).map(move |place| place & mask)
    }

    #[inline]
    fn insert(&mut self, hash: u32, position: usize) {
        for place in self.places(hash) {
            if let Some(vacant @ &mut VACANT) = self.positions.get_mut(place) {
                *vacant = position as u32;
                return;
            }
        }
    }

    /// Returns the position of a span's parent, if it has the same service.
    #[inline]
    fn parent(&self, halves: &[HalfEdge], position: usize, trace: TraceHash) -> Option<usize> {
        let (child, service) = (halves.get(position)?, self.service(position)?);
        if child.parent_span_id == [0; 8] || child.shares_id {
            return None;
        }
        let places = self.places(trace.with(child.parent_span_id));
        let candidates = places.map_while(|place| self.positions.get(place));
        // `VACANT` is no position in a push, so a vacant place ends the search.
        let mut candidates = candidates.map_while(|other| {
            let other = *other as usize;
            Some((other, halves.get(other)?))
        });
        let found = candidates.find(|(other, half)| {
            half.span_id == child.parent_span_id
                && self.service(*other) == Some(service)
                && half.trace_id == child.trace_id
        });
        found.map(|(parent, _)| parent)
    }

    #[inline]
    fn service(&self, position: usize) -> Option<u32> {
        match self.labels.get(position)? {
            HalfLabels::Known(labels) => Some(labels.service),
            HalfLabels::Unneeded | HalfLabels::Invalid | HalfLabels::NoRoom => None,
        }
    }
}
