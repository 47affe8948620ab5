//! The steps to check if no spans of a service arrive.

use api::missing_service::{InspectionProgress, MissingServiceResponse, Verdict};
use api::receivers::TenantSource;
use maud::{Markup, html};

use super::link;
use crate::discards;
use crate::elements::name;
use crate::format::{counted, exact};
use crate::frame::{Frame, Page};
use crate::links::Link;

/// Renders the steps, the most likely cause first.
pub(super) fn steps(frame: &Frame, response: &MissingServiceResponse) -> Markup {
    let is_done =
        response.progress == InspectionProgress::Done || response.verdict == Verdict::SilentTenant;
    html! {
        @if !response.similar.is_empty() {
            p.similar { "Did you mean "
                @for (at, similar) in response.similar.iter().enumerate() {
                    @if at > 0 { ", " }
                    a href=(link(frame, similar)) { (name(similar)) }
                }
                "? Spans of " @if response.similar.len() == 1 { "that name" } @else { "these names" } " have arrived."
            }
        }
        h2 { @if is_done { "What to check" } @else { "What to check if none arrives" } }
        ol.steps {
            li { strong { "Does the service get requests? " }
                "Most services send spans only when they work, and up to a minute later." }
            li { strong { "Is this its name? " }
                "It is the resource attribute " code { "service.name" } ", usually set by " code { "OTEL_SERVICE_NAME" }
                ". Upper and lower case matter."
                @if response.unnamed_spans > 0 {
                    " " span.bad { (counted(response.unnamed_spans, "span")) " without any name arrived meanwhile." }
                }
            }
            li { strong { "Does it send here? " }
                "Compare its variables " code { "OTEL_EXPORTER_OTLP_*" } " with "
                a href=(frame.link(Page::Send.path())) { "the addresses of this server" }
                ". Errors of the exporter are in the log of the service." }
            @if frame.has_tenants {
                li { strong { "Does it send to this tenant? " }
                    "The header " code { "X-Scope-OrgID" } " must be " code { (response.tenant) } ". "
                    @if let Some(source) = &response.tenant_source { (by_attribute(frame, response, source)) }
                    a href="/choose-tenant" { "Look at another tenant" } }
            }
            li { strong { "Is it sampled? " }
                "With " code { "OTEL_TRACES_SAMPLER" } " or a sampling collector, few or no spans arrive." }
            @if !response.rejected.is_empty() {
                li { strong { "Are its spans rejected? " }
                    "Since the start, this server has rejected spans of the tenant. Their services are not known."
                    ul.findings { @for rejected in &response.rejected { li {
                        (exact(rejected.spans)) " spans: "
                        @match discards::explain_to(frame, &rejected.reason) {
                            Some(reason) => { (reason.what) ". " span.dim { (reason.advice) } },
                            None => code { (rejected.reason) },
                        }
                    } } }
                }
            }
        }
    }
}

/// Renders where a shared Collector's spans go. It states only the rule, because other tenants'
/// services are not the viewer's to see.
fn by_attribute(frame: &Frame, response: &MissingServiceResponse, source: &TenantSource) -> Markup {
    html! {
        "From a shared Collector, the resource attribute "
        @for (at, attribute) in source.attributes.iter().enumerate() {
            @if at > 0 { ", or else " }
            code { (attribute) }
        }
        " names the tenant instead. Spans without it "
        @match &source.fallback {
            Some(tenant) if frame.sees_all_tenants && *tenant != response.tenant => {
                @let there = Link::to(Page::Missing.path()).with("tenant", tenant);
                "go to " a href=(there.with("name", &response.service)) { code { (tenant) } } ". "
            },
            Some(tenant) => { "go to " code { (tenant) } ". " },
            None => "are discarded. ",
        }
        "The Collector's credential must allow this tenant. The Collector logs discarded spans as a partial success. "
    }
}
