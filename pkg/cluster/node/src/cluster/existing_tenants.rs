//! Tells a distributor which tenants have series on some generator, so that it limits only the new ones.
//!
//! Announcements decide that without a call. A generator with too many tenants for its Bloom filter is asked.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join_all;
use model::TenantId;
use server::{DeclaredRouter, NodeAuthentication};

use super::Cluster;
use super::tenant_directory::SeriesFilter;
use crate::rpc::{Audience, Call, CallRoutes, Encoded, NodeMethod};

/// A request waits for this call, and then up to 4 seconds for a silent generator. The Collector's timeout is 5 seconds.
const WITH_SERIES: Call<Vec<String>, Vec<String>> =
    Call::new(NodeMethod::WithSeries, Duration::from_millis(800), |_| {
        Audience::All
    });

/// The most tenants in one call.
const MAX_TENANTS: usize = 4_096;

/// The maximum length of a request in bytes. It fits [`MAX_TENANTS`] of the longest ids.
const MAX_REQUEST_BYTES: usize = 1 << 20;

impl Cluster {
    /// Returns those of `tenants` whose series a generator has announced. Cancel-safe.
    pub async fn tenants_with_series(&self, tenants: &[TenantId]) -> HashSet<TenantId> {
        let members = self.ring.members();
        let filters = members
            .iter()
            .filter_map(|status| Some((status, SeriesFilter::of(&status.announcement)?)));
        let (crowded, sparse): (Vec<_>, Vec<_>) = filters.partition(|(_, it)| it.is_crowded());
        let (mut found, unknown): (HashSet<_>, HashSet<_>) = (tenants.iter().cloned())
            .partition(|tenant| sparse.iter().any(|(_, filter)| filter.contains(tenant)));
        let mut requests = Vec::new();
        for (status, filter) in crowded {
            let candidates = Vec::from_iter(unknown.iter().filter(|it| filter.contains(it)));
            for chunk in candidates.chunks(MAX_TENANTS) {
                let names = Vec::from_iter(chunk.iter().map(ToString::to_string));
                requests.push((&status.member, filter, names));
            }
        }
        let ask = |(node, filter, names): (_, SeriesFilter<'_>, Vec<String>)| {
            // Without a response, some false positives do less harm than the lost spans of existing tenants.
            let is_evidence = !filter.is_full();
            async move {
                let confirmed = self.call(node, WITH_SERIES, &names).await.response;
                confirmed.ok().or(is_evidence.then_some(names))
            }
        };
        let responses = join_all(requests.into_iter().map(ask)).await;
        let names = responses.into_iter().flatten().flatten();
        found.extend(names.filter_map(|name| TenantId::parse(&name).ok()));
        found
    }

    /// Returns the route through which distributors ask this node.
    pub fn existing_tenant_routes(&self, authentication: NodeAuthentication) -> DeclaredRouter {
        CallRoutes::new(self.directory.clone(), authentication, MAX_REQUEST_BYTES)
            .serve(WITH_SERIES, |directory, mut names| async move {
                names
                    .retain(|name| TenantId::parse(name).is_ok_and(|it| directory.has_series(&it)));
                Encoded::json(&names)
            })
            .finish()
    }
}
