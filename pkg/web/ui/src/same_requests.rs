//! One set of numbers for requests that were measured twice.
//!
//! The requests of a service with a single caller are in its span metrics and in the service graph.
//! Edges are counted later and have other buckets, so a page would show two rates and two
//! percentiles for the same requests. It shows those of the service for both.

use std::collections::HashMap;

use api::services::{EdgeSummary, NodeKind, RequestStats, ServiceSummary, ServicesResponse};

/// The share by which two counts of the same requests can differ. A larger difference is real, such
/// as calls that never reach the service.
const TOLERANCE: f64 = 0.05;
/// The same for a caller without spans, whose calls are counted after `wait`: by default up to a
/// third of the period later.
const UNPAIRED_TOLERANCE: f64 = 0.34;

/// Returns the response with equal numbers for the same requests.
pub(crate) fn aligned(response: &ServicesResponse) -> ServicesResponse {
    let mut incoming: HashMap<&str, Vec<usize>> = HashMap::new();
    let mut outgoing: HashMap<&str, Vec<usize>> = HashMap::new();
    for (place, edge) in response.edges.iter().enumerate() {
        incoming.entry(&edge.server).or_default().push(place);
        outgoing.entry(&edge.client).or_default().push(place);
    }
    let mut aligned = response.clone();
    for service in &response.services {
        if let Some(&[only]) = incoming.get(&*service.name).map(Vec::as_slice)
            && let Some(edge) = aligned.edges.get_mut(only)
        {
            align(edge, service);
        }
    }
    // An external caller has no other numbers than those of its calls.
    for caller in &mut aligned.services {
        if caller.kind == NodeKind::External
            && !incoming.contains_key(&*caller.name)
            && let Some(&[only]) = outgoing.get(&*caller.name).map(Vec::as_slice)
            && let Some(edge) = aligned.edges.get(only)
        {
            caller.requests = edge.requests;
        }
    }
    aligned
}

/// Gives the only edge to a service the numbers of the service, as far as they count the same.
pub(crate) fn align(edge: &mut EdgeSummary, service: &ServiceSummary) {
    let is_unpaired = edge.connection_type == "virtual_node";
    let tolerance = if is_unpaired {
        UNPAIRED_TOLERANCE
    } else {
        TOLERANCE
    };
    let is_close = |one: f64, other: f64| (one - other).abs() < tolerance * one.max(other);
    let (calls, served) = (edge.requests, service.requests);
    if !is_close(calls.per_second, served.per_second) {
        return;
    }
    // A call also fails if only the client says so, as after a timeout.
    let failed = calls.errors_per_second * served.per_second / calls.per_second;
    let has_own_errors = failed > served.errors_per_second * (1.0 + tolerance);
    edge.requests = RequestStats {
        errors_per_second: if has_own_errors {
            failed
        } else {
            served.errors_per_second
        },
        ..served
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_real_differences_remain() {
        let stats = |[per_second, errors_per_second, p95]: [f64; 3]| RequestStats {
            per_second,
            errors_per_second,
            p95_seconds: Some(p95),
            ..RequestStats::default()
        };
        let served = [100.0, 2.0, 0.03];
        let service = ServiceSummary {
            requests: stats(served),
            ..ServiceSummary::default()
        };
        for (case, connection_type, calls, want) in [
            ("other buckets", "", [99.0, 2.0, 0.09], served),
            ("counted later", "virtual_node", [80.0, 1.0, 0.09], served),
            ("timeouts", "", [100.0, 50.0, 0.09], [100.0, 50.0, 0.03]),
            ("lost calls", "", [150.0, 52.0, 0.09], [150.0, 52.0, 0.09]),
        ] {
            let mut edge = EdgeSummary {
                connection_type: connection_type.to_owned(),
                requests: stats(calls),
                ..EdgeSummary::default()
            };
            align(&mut edge, &service);
            assert_eq!(edge.requests, stats(want), "{case}");
        }
    }
}
