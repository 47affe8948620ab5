//! Explains a request whose resources name their tenants: each tenant's spans apart from the others,
//! as a distributor splits them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::Context as _;
use distributor::{ResourceTenant, ResourceTenantError, TenantAttributes};
use generator::explain::{ExplainedSpan, Explanation, Rejection, Rule};
use model::TenantId;
use otlp::copy_fields::{Keep, copy_fields};
use otlp::fields::request;
use otlp::{Request, WireError};
use serde::Serialize;

use super::explanation_text::explanation_text;

/// The name of the rule that says how a span's tenant is found.
const RULE: &str = "distributor.tenant";

/// The tenant of each resource of a request, in order.
#[derive(Debug)]
pub(super) struct Assignment(Vec<Resource>);

/// The spans of one tenant, or those without one.
#[derive(Debug)]
pub(super) struct Part {
    /// `None` if the resources name no valid tenant.
    pub(super) tenant: Option<TenantId>,
    /// An OTLP request with only these spans.
    pub(super) request: Vec<u8>,
}

/// The explanation of a [`Part`].
#[derive(Debug)]
pub(super) struct ExplainedPart {
    pub(super) tenant: Option<TenantId>,
    /// A sentence about the tenant's state or settings; empty if there is nothing to say.
    pub(super) notice: String,
    pub(super) explanation: Explanation,
}

#[derive(Debug)]
struct Resource {
    tenant: Result<ResourceTenant, ResourceTenantError>,
    spans: usize,
}

/// A span in the JSON output.
#[derive(Serialize)]
struct TenantSpan<'a> {
    tenant: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    notice: &'a str,
    #[serde(flatten)]
    span: &'a ExplainedSpan,
}

impl Assignment {
    pub(super) fn new(attributes: &TenantAttributes, request: &[u8]) -> Result<Self, WireError> {
        let mut resources = Vec::new();
        for resource in Request::new(request).resource_spans() {
            let (resource, mut spans) = (resource?, 0);
            for scope in resource.scope_spans() {
                spans += scope?.spans().count();
            }
            let tenant = attributes.tenant_of(resource);
            resources.push(Resource { tenant, spans });
        }
        Ok(Self(resources))
    }

    /// Splits the request by tenant, in the order of the ids. Tenants without spans are left out.
    pub(super) fn parts(&self, whole: &[u8]) -> Result<Vec<Part>, WireError> {
        let with_spans = self.0.iter().filter(|resource| resource.spans > 0);
        let tenants = with_spans.map(|it| (it.id().map(TenantId::to_string), it.id()));
        let part = |tenant: Option<&TenantId>| {
            let (mut request, mut resources) = (Vec::new(), self.0.iter());
            copy_fields(
                whole,
                request::RESOURCE_SPANS,
                &mut request,
                |bytes, out| {
                    if resources.next().is_none_or(|it| it.id() != tenant) {
                        return Ok(Keep::No);
                    }
                    out.extend_from_slice(bytes);
                    Ok(Keep::Yes)
                },
            )?;
            let tenant = tenant.cloned();
            Ok(Part { tenant, request })
        };
        BTreeMap::from_iter(tenants)
            .into_values()
            .map(part)
            .collect()
    }

    /// Adds to each span of a part how its tenant was found, and rejects the spans without one.
    pub(super) fn annotate_part(&self, part: &mut ExplainedPart) {
        let resources = self.0.iter().filter(|it| it.id() == part.tenant.as_ref());
        for (resource, span) in of_each_span(resources).zip(&mut part.explanation.spans) {
            if let Err(error) = &resource.tenant {
                let reason = match error {
                    ResourceTenantError::Missing => "no_tenant",
                    ResourceTenantError::Invalid { .. } => "invalid_tenant",
                };
                forget_outcome(span);
                let by = "distributor";
                span.refused = Some(Rejection { by, reason });
            }
            span.rules.insert(0, Rule::new(RULE, resource.finding()));
        }
    }

    /// Says for each span of a request with a named tenant where a shared client would send it, if
    /// that is elsewhere.
    pub(super) fn annotate_whole(&self, named: &TenantId, explanation: &mut Explanation) {
        for (resource, span) in of_each_span(self.0.iter()).zip(&mut explanation.spans) {
            if resource.id() != Some(named) {
                let finding = resource.finding();
                let finding = format!("--tenant names {named}; without it, {finding}");
                span.rules.insert(0, Rule::new(RULE, finding));
            }
        }
    }
}

impl Resource {
    fn id(&self) -> Option<&TenantId> {
        self.tenant.as_ref().ok().map(|found| &found.tenant)
    }

    fn finding(&self) -> String {
        match &self.tenant {
            Ok(ResourceTenant { tenant, attribute }) => match attribute {
                Some(attribute) => format!("{attribute} names the tenant {tenant}"),
                None => format!("no attribute names a tenant, so it goes to {tenant}"),
            },
            Err(error) => error.to_string(),
        }
    }
}

/// Repeats each resource for each of its spans.
fn of_each_span<'a>(
    resources: impl Iterator<Item = &'a Resource>,
) -> impl Iterator<Item = &'a Resource> {
    resources.flat_map(|resource| std::iter::repeat_n(resource, resource.spans))
}

/// Leaves only what identifies a span, if the settings that explained it are not its tenant's.
pub(super) fn forget_outcome(span: &mut ExplainedSpan) {
    span.rules.clear();
    span.refused = None;
    span.series.clear();
    span.processors.clear();
}

/// Formats the parts as text, each under a heading.
pub(super) fn text(parts: &[ExplainedPart]) -> String {
    let part = |part: &ExplainedPart| {
        let mut text = match &part.tenant {
            Some(tenant) => format!("== tenant {tenant}\n\n"),
            None => "== no tenant\n\n".to_owned(),
        };
        if !part.notice.is_empty() {
            let _ = writeln!(text, "{}\n", part.notice);
        }
        text + &explanation_text(&part.explanation)
    };
    parts.iter().map(part).collect::<Vec<_>>().join("\n")
}

/// Formats the parts as JSON: the usual list of spans, each with its tenant.
pub(super) fn json(parts: &[ExplainedPart]) -> anyhow::Result<String> {
    let spans = parts.iter().flat_map(|part| {
        part.explanation.spans.iter().map(|span| TenantSpan {
            tenant: part.tenant.as_ref().map(TenantId::to_string),
            notice: &part.notice,
            span,
        })
    });
    let whole = BTreeMap::from([("spans", Vec::from_iter(spans))]);
    Ok(serde_json::to_string_pretty(&whole).context("cannot write JSON")? + "\n")
}
