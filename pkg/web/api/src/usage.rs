//! Usage for invoices: `/api/v1/usage` and `/api/v1/tenants/{id}/usage`. Days and months are in UTC.

use std::fmt::Write as _;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The usage of a tenant in a day or a month.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// Accepted spans, without retries.
    pub spans: u64,
    /// Their size as uncompressed OTLP protobuf.
    pub bytes: u64,
    /// The highest number of active series at a collection.
    pub max_series: u64,
    /// The samples that were produced, other than those of native histograms. Each counts once for all destinations.
    #[serde(default)]
    pub samples: u64,
    /// The buckets with counts in the samples of native histograms.
    #[serde(default)]
    pub native_buckets: u64,
}

/// The stored usage of all tenants in a month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageResponse {
    /// The month, such as `2026-01`.
    pub month: String,
    /// The tenants with any usage, also deleted ones, sorted by id. With `include_idle`, also customers without usage.
    pub tenants: Vec<TenantUsage>,
    /// The sum of each number over all tenants.
    #[serde(default)]
    pub total: Usage,
    /// Up to when the numbers are complete.
    #[serde(default)]
    pub completeness: Completeness,
    /// The generators whose usage is overdue or lost.
    #[serde(default)]
    pub missing: Vec<MissingUsage>,
}

/// Up to when a report is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Completeness {
    /// The time before which all counted spans are stored, such as `2026-01-31T12:00:00Z`; at most the end of the
    /// month. It is unknown until all generators have written.
    pub until: Option<String>,
    /// Whether that is the end of the month, so that the month can be billed.
    pub is_final: bool,
}

/// A generator that may have usage which the store lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingUsage {
    /// Its id.
    pub node: String,
    /// The time up to which it has stored its usage, if that is known.
    pub since: Option<String>,
    /// Whether it has been out of the cluster for a day. Then `completeness` no longer waits for it.
    pub is_lost: bool,
}

/// Consecutive days on which a tenant had one plan. The last plan of a day counts for all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanPeriod {
    /// The name of the plan.
    pub plan: String,
    /// The first day, such as `2026-01-01`.
    pub first_day: String,
    /// The last day.
    pub last_day: String,
    /// The number of days, with or without spans.
    pub days: u64,
    /// The usage on these days.
    pub usage: Usage,
    /// The number of these days at whose end the tenant was suspended.
    #[serde(default)]
    pub suspended_days: u64,
}

/// One tenant of a month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantUsage {
    /// The tenant.
    pub tenant: String,
    /// Its usage in the month.
    pub usage: Usage,
    /// Its plans in the month, oldest first.
    #[serde(default)]
    pub plans: Vec<PlanPeriod>,
    /// The number of days at whose end it was suspended. Today counts while it is suspended.
    #[serde(default)]
    pub suspended_days: u64,
}

/// The stored usage of one tenant in a month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantUsageResponse {
    /// The tenant.
    pub tenant: String,
    /// The month, such as `2026-01`.
    pub month: String,
    /// Its usage in the month.
    pub usage: Usage,
    /// The days with any usage, and the suspended ones, oldest first.
    pub days: Vec<DayUsage>,
    /// Its plans in the month, oldest first.
    #[serde(default)]
    pub plans: Vec<PlanPeriod>,
    /// The number of days at whose end it was suspended. Today counts while it is suspended.
    #[serde(default)]
    pub suspended_days: u64,
    /// Up to when the numbers are complete.
    #[serde(default)]
    pub completeness: Completeness,
}

/// One day of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DayUsage {
    /// The day, such as `2026-01-31`.
    pub date: String,
    /// The usage on that day.
    pub usage: Usage,
    /// The last plan of that day, if the tenant had one.
    pub plan: Option<String>,
    /// Whether the tenant was suspended at the end of that day.
    #[serde(default)]
    pub is_suspended: bool,
}

impl Usage {
    /// Adds up each number of some tenants.
    pub fn total(tenants: &[TenantUsage]) -> Self {
        let all = tenants.iter().map(|it| it.usage);
        all.fold(Self::default(), Self::plus)
    }

    /// Returns the sum of each number.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            spans: self.spans.saturating_add(other.spans),
            bytes: self.bytes.saturating_add(other.bytes),
            max_series: self.max_series.saturating_add(other.max_series),
            samples: self.samples.saturating_add(other.samples),
            native_buckets: self.native_buckets.saturating_add(other.native_buckets),
        }
    }
}

impl UsageResponse {
    /// Returns the month as CSV. A name that a spreadsheet would convert begins with an apostrophe.
    pub fn to_csv(&self) -> String {
        let mut csv =
            "tenant,spans,bytes,max_series,plan,plan_days,complete_until,is_final,samples,native_buckets,suspended_days\r\n".to_owned();
        for TenantUsage {
            tenant,
            usage,
            plans,
            suspended_days,
        } in &self.tenants
        {
            let days = Vec::from_iter(plans.iter().map(|it| format!("{}:{}", it.plan, it.days)));
            // Writing to a string does not fail.
            let _ = write!(
                csv,
                "{},{},{},{},{},{},{},{},{},{},{suspended_days}",
                cell(tenant),
                usage.spans,
                usage.bytes,
                usage.max_series,
                cell(plans.last().map_or("", |it| &it.plan)),
                cell(&days.join(" ")),
                self.completeness.until.as_deref().unwrap_or_default(),
                self.completeness.is_final,
                usage.samples,
                usage.native_buckets,
            );
            csv.push_str("\r\n");
        }
        csv
    }
}

impl Completeness {
    /// Returns it as text for people.
    pub fn describe(&self) -> String {
        match &self.until {
            _ if self.is_final => "The month is complete.".to_owned(),
            Some(until) => format!(
                "Complete up to {}. Later spans can be missing.",
                readable(until)
            ),
            None => "Not complete yet. Usage is stored periodically, by default once an hour."
                .to_owned(),
        }
    }
}

impl MissingUsage {
    /// Returns it as text for operators.
    pub fn describe(&self) -> String {
        let (node, since) = (
            &self.node,
            self.since
                .as_deref()
                .map_or_else(|| "its start".to_owned(), readable),
        );
        match self.is_lost {
            true => format!(
                "The generator {node} is gone, and its usage since {since} can be missing. If you have its data directory, start it again."
            ),
            false => format!(
                "The generator {node} has not confirmed its usage since {since}. If this lasts, check that it runs, has the current version and can write to the store."
            ),
        }
    }
}

impl PlanPeriod {
    /// Returns periods as text for people, such as `free (1 day), pro (30 days)`.
    pub fn describe(periods: &[Self]) -> String {
        let text = |it: &Self| {
            format!(
                "{} ({} day{})",
                it.plan,
                it.days,
                if it.days == 1 { "" } else { "s" }
            )
        };
        Vec::from_iter(periods.iter().map(text)).join(", ")
    }
}

fn readable(rfc3339: &str) -> String {
    rfc3339.replace('T', " ").replace('Z', " UTC")
}

/// Returns a name as a field of CSV.
fn cell(text: &str) -> String {
    let mark = if text.is_empty() || stays_text(text) {
        ""
    } else {
        "'"
    };
    // Only a plan from an edited backup or store can have these.
    match text.contains([',', ';', '"', '\t', '\r', '\n']) {
        true => format!("\"{mark}{}\"", text.replace('"', "\"\"")),
        false => format!("{mark}{text}"),
    }
}

/// Returns whether an id looks like no formula, number, truth value or English date.
fn stays_text(id: &str) -> bool {
    const MONTHS: &str =
        "january february march april may june july august september october november december";
    let id = id.to_ascii_lowercase();
    let word = id
        .split(|it: char| !it.is_ascii_alphabetic())
        .next()
        .unwrap_or_default();
    let is_date = word.len() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(word));
    !(word.is_empty() || is_date || id == "true" || id == "false")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_stay_text_in_a_spreadsheet() {
        for (mark, ids) in [
            ("", "acme team-1 marketing"),
            ("'", "-SUM(A1) 007 1e5 (3) Mar-1 TRUE 'a"),
        ] {
            for id in ids.split(' ') {
                let tenants = vec![TenantUsage {
                    tenant: id.to_owned(),
                    usage: Usage {
                        samples: 7,
                        native_buckets: 8,
                        ..Usage::default()
                    },
                    plans: vec![PlanPeriod {
                        plan: "-1".to_owned(),
                        days: 3,
                        ..PlanPeriod::default()
                    }],
                    suspended_days: 2,
                }];
                let csv = UsageResponse {
                    tenants,
                    ..UsageResponse::default()
                }
                .to_csv();
                assert_eq!(
                    csv,
                    format!(
                        "tenant,spans,bytes,max_series,plan,plan_days,complete_until,is_final,samples,native_buckets,suspended_days\r\n{mark}{id},0,0,0,'-1,'-1:3,,false,7,8,2\r\n"
                    )
                );
            }
        }
    }
}
