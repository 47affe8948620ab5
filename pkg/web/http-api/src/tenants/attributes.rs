//! The attributes that a tenant sends, from the samples of all its generators.

use std::collections::BTreeMap;
use std::time::Duration;

use diagnostics::attribute_sample::MAX_ATTRIBUTES;
use model::TenantId;
use node::cluster::gather;
use node::rpc::{Audience, Call, NodeMethod};

use super::Tenants;

/// The number of values of each attribute, by its name with `span.` or `resource.`.
type Attributes = BTreeMap<String, usize>;

/// Asks for the sample of a tenant.
pub(crate) const ATTRIBUTES: Call<String, Attributes> =
    Call::new(NodeMethod::Attributes, Duration::from_secs(3), |tenant| {
        Audience::Series(tenant)
    });

impl Tenants {
    /// Returns the attributes so far, and keeps the generators sampling. They are only suggestions, so a node that is
    /// late or has an earlier version is left out. Cancel-safe.
    pub(crate) async fn attributes(&self, tenant: &TenantId, timeout: Duration) -> Attributes {
        let (call, tenant) = (ATTRIBUTES.within(timeout), tenant.to_string());
        let own = async { self.local_attributes(&tenant) };
        let samples = gather(self.cluster.as_ref(), call, &tenant, own).await;
        let mut all = Attributes::new();
        for (name, values) in samples.into_iter().flat_map(|it| it.response).flatten() {
            let most = all.entry(name).or_default();
            *most = values.max(*most);
        }
        all.into_iter().take(MAX_ATTRIBUTES).collect()
    }

    /// Handles [`NodeMethod::Attributes`].
    pub(crate) fn local_attributes(&self, tenant: &str) -> Attributes {
        let known = self.generator.as_ref().zip(TenantId::parse(tenant).ok());
        let sample = known.map(|(generator, tenant)| generator.sample_attributes(&tenant));
        sample.unwrap_or_default()
    }
}
