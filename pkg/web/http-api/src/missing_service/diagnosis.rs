//! Turns the reports of generators into findings, advice and the JSON response.

use api::missing_service::{Finding, InspectedProcessor, MissingServiceResponse, Verdict};
use api::processors::ProcessorKind;
use api::tenants::{DiscardedSpans, EffectiveSetting, MissingNode};
use diagnostics::{InspectionReport, SpanDiscards};
use ui::missing::reasons::{Reason, SERIES_LIMIT, explain};

/// Maximum number of similar service names to suggest.
const MAX_SIMILAR: usize = 5;

/// The input of a diagnosis.
#[derive(Clone, Debug, Default)]
pub(super) struct DiagnosisInput {
    pub(super) tenant: String,
    pub(super) service: String,
    /// `None` if the tenant has sent no spans.
    pub(super) report: Option<InspectionReport>,
    /// Names of services that have sent spans before.
    pub(super) known: Vec<String>,
    pub(super) settings: Vec<EffectiveSetting>,
    pub(super) shows_places: bool,
    pub(super) rejected: Vec<DiscardedSpans>,
    pub(super) missing: Vec<MissingNode>,
}

impl DiagnosisInput {
    pub(super) fn diagnose(self) -> MissingServiceResponse {
        let is_silent = self.report.is_none();
        let report = self.report.clone().unwrap_or_default();
        let findings = self.findings(&report);
        let has_example = findings.iter().any(|finding| finding.example.is_some());
        let mut examples = report.examples.iter();
        let counted = examples.find(|of| of.reason.is_none() && !has_example);
        MissingServiceResponse {
            verdict: match is_silent {
                true => Verdict::SilentTenant,
                false => verdict(&report, &findings),
            },
            example: counted.map(|of| of.example.clone()),
            // If the service has sent spans before, its name is right.
            similar: match report.spans > 0 || self.known.contains(&self.service) {
                true => Vec::new(),
                false => similar(&self.service, report.services.iter().chain(&self.known)),
            },
            progress: report.progress,
            started_ms: report.started_ms,
            watched_seconds: report.watched_seconds,
            spans: report.spans,
            tenant_spans: report.tenant_spans,
            unnamed_spans: report.unnamed_spans,
            processors: report.processors,
            findings,
            tenant_source: None,
            tenant: self.tenant,
            service: self.service,
            rejected: self.rejected,
            missing: self.missing,
        }
    }

    fn findings(&self, report: &InspectionReport) -> Vec<Finding> {
        let overflowed = report.processors.iter().map(|of| SpanDiscards {
            processor: of.processor.clone(),
            reason: SERIES_LIMIT.to_owned(),
            spans: of.overflowed,
        });
        let all = report.discards.iter().cloned().chain(overflowed);
        let all = all.filter(|of| of.spans > 0);
        let mut findings: Vec<_> = all.map(|of| self.finding(report, of)).collect();
        findings.sort_by_key(|finding| (!finding.is_problem, std::cmp::Reverse(finding.spans)));
        findings
    }

    fn finding(&self, report: &InspectionReport, discards: SpanDiscards) -> Finding {
        let SpanDiscards {
            processor,
            reason,
            spans,
        } = discards;
        let explained = match reason.as_str() {
            // Internal spans are neither side of a request.
            "kind_not_applicable" if spans == report.spans => Some(Reason {
                what: "It sends only internal spans. Calls between services are made of client, \
                       server, producer and consumer spans",
                advice: "Instrument its HTTP, RPC or messaging library.",
                settings: &[],
            }),
            "no_request"
                if spans == report.spans
                    && report
                        .processors
                        .iter()
                        .all(|of| of.counted + of.waiting == 0) =>
            {
                Some(Reason {
                    what: "It sends no server spans, consumer spans or internal root spans",
                    advice: "Instrument its server or its jobs, or add the processor span-metrics.",
                    settings: &["metrics_generator.processors"],
                })
            }
            other => explain(other),
        };
        let (what, advice) = explained.map_or_else(
            || (reason.clone(), String::new()),
            |reason| (reason.what.to_owned(), reason.advice.to_owned()),
        );
        let is_problem = match reason.as_str() {
            // A service is visible if one processor counts it.
            "processor_off" => report.processors.iter().all(|of| !of.is_on),
            _ => !advice.is_empty() || explained.is_none(),
        };
        let settings = explained.map_or(&[][..], |reason| reason.settings);
        let examples = &mut report.examples.iter();
        let example = examples.find(|of| of.reason.as_ref() == Some(&reason));
        Finding {
            is_problem,
            what,
            advice,
            settings: settings
                .iter()
                .filter_map(|path| self.setting(path))
                // 0 means no limit, so it is not the cause.
                .filter(|setting| reason != SERIES_LIMIT || setting.value != "0")
                .collect(),
            example: example.filter(|_| is_problem).map(|of| of.example.clone()),
            processor,
            reason,
            spans,
        }
    }

    /// Returns the setting at a path, or the one that it follows, because that is the one to change.
    fn setting(&self, path: &str) -> Option<EffectiveSetting> {
        let find = |path: &str| self.settings.iter().find(|setting| setting.path == path);
        let setting = find(path)?;
        let setting = setting.follows.as_deref().and_then(find).unwrap_or(setting);
        Some(EffectiveSetting {
            place: setting.place.clone().filter(|_| self.shows_places),
            ..setting.clone()
        })
    }
}

fn verdict(report: &InspectionReport, findings: &[Finding]) -> Verdict {
    let counts_none = |of: &InspectedProcessor| {
        let is_optional =
            ProcessorKind::named(&of.processor).is_some_and(ProcessorKind::is_optional);
        of.is_on && !is_optional && of.counted == of.overflowed && of.waiting == 0
    };
    match findings.iter().any(|finding| finding.is_problem) {
        _ if report.spans == 0 => Verdict::NotArrived,
        false => Verdict::Counted,
        true if report.processors.iter().any(counts_none) => Verdict::NotCounted,
        true if report
            .processors
            .iter()
            .all(|of| !of.is_on || of.counted + of.waiting == 0) =>
        {
            Verdict::NotCounted
        }
        true => Verdict::PartlyCounted,
    }
}

/// Returns known names similar to `name`, the most similar first.
fn similar<'a>(name: &str, known: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut known: Vec<&str> = known.map(String::as_str).collect();
    known.sort_unstable();
    known.dedup();
    known.retain(|other| *other != name && !other.is_empty());
    let closest = settings::closest_name(name, &known);
    let folded = name.to_lowercase();
    known.retain(|other| {
        let lower = other.to_lowercase();
        Some(*other) != closest && (lower.contains(&folded) || folded.contains(&lower))
    });
    let similar = closest.into_iter().chain(known);
    similar.take(MAX_SIMILAR).map(str::to_owned).collect()
}
