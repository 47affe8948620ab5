//! The health check of a rollout: the signs that a tenant overflows or loses its metrics.
//!
//! The symptoms from before a change end its comment in the tenant's history. So a later run on any machine can tell
//! them from new ones.

use std::collections::BTreeSet;

use api::condition::{DeliveryState, LimitState, LimitUse};
use api::processors::{DiscardReason, Processor};
use api::tenants::TenantResponse;
use tenant_store::SYMPTOMS_MARK as MARK;

/// The start of the items that say what a tenant has: a processor, or the percentage that passes some rules.
const HAS: &str = "has ";

/// The sign between the name and the value of an item that is a measurement. Version 0.3.0 ignores such items.
const EQUALS: char = '=';

/// The end of the name of a measurement that says which percentage of a limit the tenant needs.
const NEEDED: &str = " needed";

/// The number of spans or samples from which a percentage is more than chance.
const MIN_COUNT: u64 = 100;

/// The symptoms of a tenant and the metrics that it has, in words.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Symptoms(BTreeSet<String>);

impl Symptoms {
    /// Returns the present symptoms.
    pub(super) fn of(status: &TenantResponse) -> Self {
        let condition = status.condition.clone().unwrap_or_default();
        let mut found = BTreeSet::new();
        for limit in reached_limits(status) {
            // These words are stored in comments, and compared when a rollout continues.
            found.insert(format!("at the limit {}", limit.setting));
            let (key, needed) = (last_key(limit), needed_percent(status, limit));
            found.extend(limit.limit.map(|it| format!("{key}{EQUALS}{it}")));
            found.extend(needed.map(|it| format!("{key}{NEEDED}{EQUALS}{it}")));
        }
        found.extend(
            condition
                .harmful_rules
                .iter()
                .map(|it| it.effect.title().to_lowercase()),
        );
        for (is_found, text) in [
            (status.processors.is_empty(), "no processor"),
            (condition.is_collection_disabled, "no collection"),
            (
                status.spans.per_second > 0.0 && status.series.active == 0,
                "no series",
            ),
            (
                condition.delivery == DeliveryState::NoDestination,
                "no destination",
            ),
            (
                condition.delivery >= DeliveryState::Delayed,
                "undelivered samples",
            ),
        ] {
            found.extend(is_found.then(|| text.to_owned()));
        }
        found.extend(status.processors.iter().map(|it| format!("{HAS}{it}")));
        for (what, all, removed) in counters(status) {
            let kept = kept_percent(all, removed).filter(|it| *it < 100);
            found.extend(kept.map(|kept| format!("{HAS}{what} {kept}%")));
        }
        Self(found)
    }

    /// Lists the metrics that the tenant has lost since: those of a processor, or more than half of what passed its
    /// rules. The rules are judged by the counts between `start` and `now`.
    pub(super) fn losses(&self, start: &TenantResponse, now: &TenantResponse) -> Vec<String> {
        let had = || self.0.iter().filter_map(|it| it.strip_prefix(HAS));
        let present = Vec::from_iter(now.processors.iter().flat_map(|it| subprocessors(it)));
        let processors = had()
            .filter(|it| !it.ends_with('%'))
            .flat_map(subprocessors);
        let lost = processors.filter(|it| !present.contains(it));
        let mut losses = Vec::from_iter(lost.map(|it| format!("no {it}")));
        for ((what, all, removed), (_, old_all, old_removed)) in
            counters(now).into_iter().zip(counters(start))
        {
            let before: u64 = had()
                .find_map(|it| it.strip_prefix(what)?.trim_matches([' ', '%']).parse().ok())
                .unwrap_or(100);
            if let Some(kept) = kept_percent(
                all.saturating_sub(old_all),
                removed.saturating_sub(old_removed),
            ) && 2 * kept < before
            {
                losses.push(format!("{kept}% of its {what} instead of {before}%"));
            }
        }
        losses
    }

    /// Reads the symptoms at the end of a comment.
    pub(super) fn in_comment(comment: &str) -> Self {
        let list = comment
            .strip_suffix(']')
            .and_then(|it| it.rsplit_once(MARK));
        let symptoms = list
            .into_iter()
            .flat_map(|(_, list)| list.split_terminator(", "));
        Self(symptoms.map(str::to_owned).collect())
    }

    /// Appends the symptoms to a comment.
    pub(super) fn add_to(&self, comment: &str) -> String {
        // A comment that looks like a list must not be taken for one.
        if self.0.is_empty() && !comment.contains(MARK) {
            return comment.to_owned();
        }
        let items = Vec::from_iter(self.0.iter().map(String::as_str));
        format!("{comment} {MARK}{}]", items.join(", "))
    }

    /// Lists the symptoms that are new, and the limits that cost the tenant more than they did: a lower one, or one
    /// of which it needs more than twice as much.
    pub(super) fn worse(&self, now: &TenantResponse) -> Vec<String> {
        let present = Self::of(now).0;
        let new = present.difference(&self.0);
        let new = new.filter(|it| !it.starts_with(HAS) && !it.contains(EQUALS));
        let tighter = reached_limits(now).filter_map(|limit| {
            let (setting, key) = (&limit.setting, last_key(limit));
            let values = self.measured(key).zip(limit.limit);
            if let Some((old, new)) = values.filter(|(old, new)| new < old) {
                return Some(format!(
                    "at the limit {setting}, which is {new} instead of {old}"
                ));
            }
            let old = self.measured(&format!("{key}{NEEDED}"))?;
            let new =
                needed_percent(now, limit).filter(|new| *new > old.max(100).saturating_mul(2))?;
            Some(format!(
                "needs {new}% of the limit {setting} instead of {old}%"
            ))
        });
        new.cloned().chain(tighter).collect()
    }

    fn measured(&self, name: &str) -> Option<u64> {
        let mut items = self.0.iter();
        items.find_map(|it| it.strip_prefix(name)?.strip_prefix(EQUALS)?.parse().ok())
    }
}

fn reached_limits(status: &TenantResponse) -> impl Iterator<Item = &LimitUse> {
    let limits = status.condition.iter().flat_map(|it| &it.limits);
    limits.filter(|it| it.state == LimitState::Reached)
}

/// Returns the short name of a limit. A comment has little room.
fn last_key(limit: &LimitUse) -> &str {
    limit.setting.rsplit('.').next().unwrap_or_default()
}

/// Returns the percentage of a limit that the tenant would use without it; `None` if that is not measured.
fn needed_percent(status: &TenantResponse, limit: &LimitUse) -> Option<u64> {
    let (demand, limit) = match last_key(limit) {
        "max_active_series" | "max_billed_samples_per_minute" => {
            (status.series.demand, status.series.limit)
        }
        "max_active_entities" => (status.label_sets.demand, status.label_sets.limit),
        "max_cardinality_per_label" => limit.used.zip(limit.limit)?,
        _ => return None,
    };
    demand.saturating_mul(100).checked_div(limit)
}

/// Returns for each kind of rules what it applies to, how many it has seen, and how many it has removed.
fn counters(status: &TenantResponse) -> [(&'static str, u64, u64); 4] {
    let filtered = |reason: DiscardReason| -> u64 {
        let discards = status
            .discards
            .iter()
            .filter(|it| it.reason == <&str>::from(reason));
        discards.map(|it| it.spans).sum()
    };
    let destinations = || status.remote_write.iter().flat_map(|it| &it.destinations);
    let sent: u64 = destinations().map(|it| it.sent_samples).sum();
    let dropped: u64 = destinations()
        .filter_map(|it| it.dropped_samples.get("relabelled"))
        .sum();
    let spans = status.spans.total;
    [
        (
            "spans in span metrics",
            spans,
            filtered(DiscardReason::SpanMetricsFiltered),
        ),
        (
            "spans in service graphs",
            spans,
            filtered(DiscardReason::ServiceGraphsFiltered),
        ),
        (
            "spans in requests",
            spans.saturating_sub(filtered(DiscardReason::NoRequest)),
            filtered(DiscardReason::RequestsFiltered),
        ),
        ("samples", sent + dropped, dropped),
    ]
}

fn kept_percent(all: u64, removed: u64) -> Option<u64> {
    (all >= MIN_COUNT).then(|| all.saturating_sub(removed).saturating_mul(100) / all)
}

/// Returns the parts of a processor, because replacing it by all of them loses nothing.
fn subprocessors(name: &str) -> Vec<&str> {
    let parts: &[Processor] = match name {
        "span-metrics" => &[
            Processor::SpanMetricsCount,
            Processor::SpanMetricsLatency,
            Processor::SpanMetricsSize,
        ],
        "service-graphs" => &[
            Processor::ServiceGraphsRequest,
            Processor::ServiceGraphsLatency,
        ],
        _ => return vec![name],
    };
    parts.iter().map(|it| <&'static str>::from(*it)).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn forall_changes_a_loss_is_a_missing_processor_or_half_of_the_spans() {
        // Each list of processors has a bit for each of its metrics.
        let lists = [
            ("span-metrics", 0b0111),
            ("span-metrics-count", 0b0001),
            ("span-metrics-count host-info", 0b1001),
            (
                "span-metrics-count span-metrics-latency span-metrics-size",
                0b0111,
            ),
        ];
        let status = |processors: &str, total: u64, kept: u64| TenantResponse {
            processors: processors.split(' ').map(str::to_owned).collect(),
            spans: api::tenants::TotalAndRate {
                total,
                per_second: 0.0,
            },
            discards: vec![api::tenants::DiscardedSpans {
                reason: "span_metrics_filtered".to_owned(),
                spans: total - kept,
                ..Default::default()
            }],
            ..TenantResponse::default()
        };
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let [((old, had), kept), ((new, has), keeps)] = [(); 2].map(|()| {
                (
                    lists[random.random_range(0..4)],
                    random.random_range(0..=100_u64),
                )
            });
            let (start, now) = (
                status(old, 1_000, 10 * kept),
                status(new, 1_100, 10 * kept + keeps),
            );
            let before = Symptoms::in_comment(&Symptoms::of(&start).add_to(""));
            let losses = before.losses(&start, &now);
            assert_eq!(
                losses.is_empty(),
                had & has == had && 2 * keeps >= kept,
                "{before:?} {losses:?}"
            );
            assert!(before.worse(&now).is_empty());
        }
    }

    #[test]
    fn tenant_at_its_limit_is_worse_off_with_a_lower_one_or_twice_the_need() {
        let status = |limit, demand| TenantResponse {
            series: api::tenants::CountAndLimit {
                active: limit,
                limit,
                demand,
            },
            condition: Some(api::condition::TenantCondition {
                limits: vec![LimitUse {
                    setting: LimitUse::SERIES.to_owned(),
                    limit: Some(limit),
                    state: LimitState::Reached,
                    ..LimitUse::default()
                }],
                ..Default::default()
            }),
            ..TenantResponse::default()
        };
        let before = Symptoms::in_comment(&Symptoms::of(&status(500, 600)).add_to(""));
        for (name, limit, demand, want) in [
            ("unchanged", 500, 600, ""),
            ("more traffic", 500, 1_200, ""),
            ("a higher limit", 550, 600, ""),
            ("a higher limit for a new dimension", 5_000, 6_000, ""),
            (
                "a lower limit",
                499,
                600,
                "at the limit S, which is 499 instead of 500",
            ),
            (
                "a new dimension",
                500,
                1_250,
                "needs 250% of the limit S instead of 120%",
            ),
        ] {
            let found = before.worse(&status(limit, demand)).concat();
            assert_eq!(found.replace(LimitUse::SERIES, "S"), want, "{name}");
        }
    }

    #[test]
    fn forall_comments_the_symptoms_are_read_back() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let parts =
                [(); 4].map(|()| [MARK, "]", "no series", ", ", ""][random.random_range(0..5)]);
            let all = ["no series", "at a.b"].map(str::to_owned).into_iter();
            let symptoms = Symptoms(all.filter(|_| random.random()).collect());
            assert_eq!(
                Symptoms::in_comment(symptoms.add_to(&parts.concat()).trim()),
                symptoms
            );
        }
    }
}
