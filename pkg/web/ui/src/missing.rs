//! The page that explains why a service is missing on the map.

pub mod reasons;
mod steps;

use api::missing_service::{
    Finding, InspectedProcessor, InspectionProgress, MissingServiceResponse, SpanExample, Verdict,
};
use api::processors::{Output, ProcessorKind};
use api::services::{NodeKind, ServicesResponse, Unconnected};
use api::tenants::EffectiveSetting;
use maud::{Markup, html};

use crate::elements::{fact, name, partial_notice, time_of_day};
use crate::format::{counted, exact};
use crate::frame::{Frame, NOT_IN_PLAN, Page, SpanAccess};
use crate::yaml;

/// Seconds between two refreshes, short because the numbers grow during the recording.
const REFRESH_SECONDS: u32 = 2;
/// How long generators record the spans of a service.
const RECORDING_SECONDS: f64 = 30.0;
/// The number of services that the page lists.
const MAX_CHOICES: usize = 1_000;
/// The number of characters after which the value of a setting is cut.
const MAX_VALUE: usize = 160;

/// Renders the page on which users choose a service.
pub fn choice_page(frame: &Frame, known: &ServicesResponse) -> String {
    let services = known.services.iter();
    let services = services.filter(|service| service.kind == NodeKind::Service);
    let names: Vec<_> = services.clone().map(|service| &*service.name).collect();
    let connected = services.clone().filter(|of| of.unconnected.is_none());
    let connected = connected.map(|service| &*service.name);
    let unconnected: Vec<_> = services
        .filter_map(|service| Some((&*service.name, service.unconnected?)))
        .collect();
    let content = html! {
        (partial_notice(frame, &known.missing))
        h1 { "Missing service" }
        p { "Is a service missing on the map, or its numbers too low? Enter its " code { "service.name" }
            ", and spanmill watches its spans for 30 seconds and says what happens to them." }
        (form(frame, "", &names))
        @if !unconnected.is_empty() {
            h2 { "Services without calls on the map" }
            ul.findings { @for (service, why) in unconnected.iter().take(MAX_CHOICES) { li {
                a href=(link(frame, service)) { (name(service)) }
                span.dim { " – " (match why {
                    Unconnected::ProcessorOff => "calls between services are not counted",
                    Unconnected::OnlyInternalSpans => "it sends only internal spans",
                    Unconnected::Unpaired => "the other sides of its calls are missing",
                }) }
            } } }
        }
        @if names.len() > unconnected.len() {
            h2 { "Other services" }
            ul.choices { @for service in connected.take(MAX_CHOICES) { li {
                a href=(link(frame, service)) { (name(service)) }
            } } }
        }
    };
    frame.page(Page::Missing, "Missing service", None, &content)
}

/// Renders the page about the spans of one service.
pub fn page(frame: &Frame, response: &MissingServiceResponse) -> String {
    let content = html! {
        (partial_notice(frame, &response.missing))
        h1 { "Missing service" }
        (form(frame, &response.service, &[]))
        section #result data-live {
            (verdict(frame, response))
            @match response.verdict {
                Verdict::SilentTenant | Verdict::NotArrived => (steps::steps(frame, response)),
                _ => {
                    (numbers(response))
                    (findings(frame, response))
                    @if frame.spans == SpanAccess::Denied {
                        p.dim { "Examples of spans need the role " code { "spans" } "." }
                    }
                    @if let Some(span) = &response.example {
                        details { summary { "One of these spans, rule by rule" } (example(span)) }
                    }
                }
            }
        }
    };
    let title = format!("{} – missing service", response.service);
    frame.page(Page::Missing, &title, Some(REFRESH_SECONDS), &content)
}

fn link(frame: &Frame, service: &str) -> crate::links::Link {
    frame.link(Page::Missing.path()).with("name", service)
}

fn form(frame: &Frame, service: &str, known: &[&str]) -> Markup {
    html! {
        form.inspect action=(Page::Missing.path()) {
            (frame.tenant_input())
            label { span.hidden { "service.name" }
                input name="name" value=(service) list="known" required placeholder="service.name"
                    autocomplete="off" spellcheck="false" autofocus[service.is_empty()];
            }
            datalist #known { @for service in known.iter().take(MAX_CHOICES) { option value=(service) {} } }
            button.primary type="submit" { "Find its spans" }
        }
    }
}

/// Renders the result in a sentence, and the progress of the inspection.
fn verdict(frame: &Frame, response: &MissingServiceResponse) -> Markup {
    let service = name(&response.service);
    let is_done = response.progress == InspectionProgress::Done;
    let class = match response.verdict {
        Verdict::NotArrived if !is_done => "notice",
        Verdict::Counted => "notice fine",
        Verdict::PartlyCounted => "notice wait",
        _ => "notice bad",
    };
    html! {
        div class=(class) role="status" {
            p.verdict { @match response.verdict {
                Verdict::SilentTenant => { "No spans have arrived from any service since spanmill started." }
                Verdict::NotArrived if !is_done => { "No spans of " (service) " yet." }
                Verdict::NotArrived => { "No spans of " (service) " arrive." }
                Verdict::NotCounted => (not_counted(response)),
                Verdict::PartlyCounted => { (service) " sends spans, but some of them do not count." }
                Verdict::Counted => { "All spans of " (service) " are counted." }
            } }
            p.dim { (progress(frame, response)) }
        }
    }
}

/// Returns the number of spans that count under the service's name, not in an overflow series.
fn seen(processor: &InspectedProcessor) -> u64 {
    processor.counted.saturating_sub(processor.overflowed)
}

/// Renders where the service is missing.
fn not_counted(response: &MissingServiceResponse) -> Markup {
    let service = name(&response.service);
    let has = |processor: &str| {
        let mut processors = response.processors.iter();
        processors.any(|of| of.processor == processor && seen(of) > 0)
    };
    html! {
        @match (has("span-metrics") || has("requests"), has("service-graphs")) {
            (true, false) => { (service) " has metrics, but its calls are missing on the map." }
            (false, true) => { (service) " is on the map, but has no metrics of its own." }
            _ => { (service) " sends spans, but none of them count." }
        }
    }
}

fn progress(frame: &Frame, response: &MissingServiceResponse) -> Markup {
    let others = response.tenant_spans.saturating_sub(response.spans);
    let seconds = format!("{:.0} s", response.watched_seconds.floor());
    let arrived = html! {
        (counted(response.spans, "span")) " of this service and " (exact(others)) " of others arrived"
    };
    html! {
        @match response.progress {
            _ if response.verdict == Verdict::SilentTenant => {
                "This page changes as soon as the first span arrives."
            }
            InspectionProgress::Queued => { "Other services of this tenant are being watched. This one is waiting." }
            InspectionProgress::Recording => {
                span.waiting { strong { "Watching for " (seconds) } } " of " (RECORDING_SECONDS) " s: " (arrived) "."
            }
            InspectionProgress::Pairing => {
                span.waiting { strong { "Waiting for the other sides of its calls" } } ". In " (seconds) ", "
                (arrived) "."
            }
            InspectionProgress::Done => {
                "In " (seconds) " from " @if let Some(ms) = response.started_ms { (time_of_day(ms)) } ", "
                (arrived) ". "
                @if let Some(ms) = response.started_ms {
                    a href=(link(frame, &response.service).with("after", &(ms + 1).to_string())) { "Watch again" }
                }
                @if response.verdict == Verdict::Counted {
                    " · " a href=(frame.link("/service").with("name", &response.service)) { "Open its page" }
                }
            }
        }
    }
}

/// Renders the number of spans that reached each processor.
fn numbers(response: &MissingServiceResponse) -> Markup {
    let title =
        |processor| place(processor).map_or("Counted".to_owned(), |it| format!("Counted {it}"));
    let is_optional =
        |processor| ProcessorKind::named(processor).is_some_and(ProcessorKind::is_optional);
    html! {
        dl.facts {
            (fact("Arrived", counted(response.spans, "span")))
            @for of in response.processors.iter().filter(|of| of.is_on || !is_optional(&of.processor)) {
                (fact(&title(&of.processor), html! {
                    @if of.is_on { span.bad[seen(of) == 0 && of.waiting == 0] { (exact(seen(of))) } }
                    @else { span.dim { "off" } }
                }))
                @if of.waiting > 0 {
                    (fact("Waiting for the other side", exact(of.waiting)))
                }
            }
        }
    }
}

/// Returns a finding as the viewer sees it. A customer gets advice that it can follow, and no settings.
fn for_viewer(frame: &Frame, finding: &Finding) -> Finding {
    let mut finding = finding.clone();
    if frame.is_customer() {
        finding.settings.clear();
        if let Some(reason) = reasons::explain_to_customer(&finding.reason) {
            reason.what.clone_into(&mut finding.what);
            if finding.advice != NOT_IN_PLAN {
                reason.advice.clone_into(&mut finding.advice);
            }
        }
    }
    finding
}

fn findings(frame: &Frame, response: &MissingServiceResponse) -> Markup {
    let (problems, normal): (Vec<Finding>, Vec<Finding>) = response
        .findings
        .iter()
        .map(|finding| for_viewer(frame, finding))
        .partition(|finding| finding.is_problem);
    html! {
        @if !problems.is_empty() {
            h2 { "Why spans do not count" }
            @for (at, finding) in problems.iter().enumerate() { (problem(response, finding, at == 0 && !frame.is_customer())) }
        }
        @if !normal.is_empty() {
            h2 { "Also noticed, and normal" }
            ul.findings { @for finding in normal { li {
                (exact(finding.spans)) " spans: " (finding.what) span.dim { (missing_in(&finding.processor)) } "."
            } } }
        }
    }
}

/// Returns the words that say where a processor counts spans.
fn place(processor: &str) -> Option<&'static str> {
    match ProcessorKind::named(processor)?.declaration().output {
        Output::Series { place, .. } => Some(place),
        Output::StoredSpans => None,
    }
}

/// Returns the text that says where a processor's discarded spans are missing.
fn missing_in(processor: &str) -> String {
    place(processor).map_or_else(String::new, |place| format!(" – missing {place}"))
}

fn problem(response: &MissingServiceResponse, finding: &Finding, opens_example: bool) -> Markup {
    html! {
        article.finding id={ "finding-" (finding.processor) "-" (finding.reason) } {
            h3 {
                span.bad { (exact(finding.spans)) " of " (counted(response.spans, "span")) }
                ": " (finding.what) span.dim { (missing_in(&finding.processor)) }
            }
            @if !finding.advice.is_empty() { p { (finding.advice) } }
            @if !finding.settings.is_empty() {
                ul.findings { @for setting in &finding.settings { li { (self::setting(&response.tenant, setting)) } } }
            }
            @if let Some(span) = &finding.example {
                details open[opens_example] { summary { "One of these spans, rule by rule" } (example(span)) }
            }
        }
    }
}

/// Renders a setting with its path, its value and the place where it is set.
fn setting(tenant: &str, setting: &EffectiveSetting) -> Markup {
    let section = match setting.layer.as_str() {
        "tenant" | "plan" | "operator" => yaml::text(tenant),
        "*" => "\"*\"".to_owned(),
        _ => "defaults".to_owned(),
    };
    let whole = setting.written.as_ref().unwrap_or(&setting.value);
    let value: String = whole.chars().take(MAX_VALUE).collect();
    html! {
        code { "overrides." (section) "." (setting.path) }
        " is " code { (value) @if value.len() < whole.len() { "…" } }
        span.dim { @match (&setting.place, setting.layer.as_str()) {
            (Some(place), _) => { ", set in " (place) },
            (None, "built-in") => ", the default",
            (None, "api") => ", set by the tenant through the API",
            (None, _) if setting.last_valid => ", the last valid value; a later change was rejected",
            (None, "operator") => ", set by an operator through the API",
            (None, _) => "",
        } @if let Some(plan) = &setting.plan { " (plan " (plan) ")" } }
    }
}

fn example(span: &SpanExample) -> Markup {
    html! {
        div.example {
            p { "Span " strong { (name(&span.name)) } ", " code { (span.kind) } ", arrived at " (time_of_day(span.arrived_ms))
                span.dim { ". Trace " code { (span.trace_id) } ", span " code { (span.span_id) } } }
            table.rules { tbody { @for rule in &span.rules { tr {
                th scope="row" { code { (rule.rule) } } td { (rule.finding) }
            } } } }
            @if !span.series.is_empty() {
                p.dim { "It changes these series:" }
                ul.series { @for series in &span.series { li { code { (series) } } } }
            }
        }
    }
}

#[cfg(test)]
mod tests;
