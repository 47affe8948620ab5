mod shipped_queries;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Values by metric, the label besides the tenant, and tenant. A total has the tenant `None`.
type Values = BTreeMap<(&'static str, &'static str, Option<u8>), u64>;

const SENT: &str = "spanmill_remote_write_samples_sent_total";
const BYTES: &str = "spanmill_remote_write_bytes_sent_total";
const DROPPED: &str = "spanmill_remote_write_samples_dropped_total";
const RETRIED: &str = "spanmill_remote_write_samples_retried_total";
const PENDING: &str = "spanmill_remote_write_samples_pending";
const AGE: &str = "spanmill_remote_write_spool_age_seconds";
const SHARDS: &str = "spanmill_remote_write_shards";
const RELABELLED: &str = "reason=\"relabelled\"";

/// The series of each tenant.
const SERIES: [(&str, &str); 9] = [
    (SENT, "endpoint=\"a\""),
    (BYTES, "endpoint=\"a\""),
    (BYTES, "endpoint=\"b\""),
    (DROPPED, RELABELLED),
    (DROPPED, "reason=\"spool_full\""),
    (RETRIED, "endpoint=\"a\""),
    (PENDING, "endpoint=\"a\""),
    (AGE, "endpoint=\"a\""),
    (SHARDS, "endpoint=\"a\""),
];

/// A plain model of the totals of counters.
#[derive(Default)]
struct Model {
    /// The values in the last scrape that counted.
    last: Values,
    totals: Values,
    /// The number of scrapes that counted, by metric.
    scrapes: BTreeMap<&'static str, usize>,
}

impl Model {
    /// Returns the page of a scrape that read `values`, and started after `scrapes`.
    fn page(&mut self, values: &Values, scrapes: &BTreeMap<&str, usize>) -> Values {
        let is_in_total = |metric, label| metric == BYTES || label == RELABELLED;
        for metric in [BYTES, DROPPED] {
            let parts = values.clone().into_iter();
            let parts: Values = parts
                .filter(|((it, label, _), _)| *it == metric && is_in_total(*it, *label))
                .collect();
            let has_never_had_parts = parts.is_empty() && !scrapes.contains_key(metric);
            if has_never_had_parts || scrapes.get(metric) != self.scrapes.get(metric) {
                continue;
            }
            *self.scrapes.entry(metric).or_default() += 1;
            for (key @ (_, label, _), value) in &parts {
                let last = self.last.get(key).copied().unwrap_or(0);
                let increase = value.checked_sub(last).unwrap_or(*value);
                *self.totals.entry((metric, label, None)).or_default() += increase;
            }
            self.totals
                .retain(|key, _| key.0 != metric || parts.keys().any(|part| part.1 == key.1));
            self.last.retain(|key, _| key.0 != metric);
            self.last.extend(parts);
        }
        let mut page = self.totals.clone();
        page.retain(|total, _| {
            let mut keys = values.keys().filter(|key| key.0 == total.0);
            keys.any(|key| scrapes.contains_key(key.0) || is_in_total(key.0, key.1))
        });
        for (&key @ (metric, label, _), &value) in values {
            let is_kept = match metric {
                SENT => true,
                RETRIED | DROPPED => value > 0 && label != RELABELLED,
                PENDING => value >= 10_000,
                AGE => value >= 60,
                _ => false,
            };
            if is_kept {
                page.insert(key, value);
            } else if metric == PENDING {
                *page.entry((metric, label, None)).or_default() += value;
            }
        }
        page
    }
}

/// Returns the text of each metric that has series, and the end.
fn pieces(values: &Values) -> Vec<String> {
    let mut pieces = BTreeMap::new();
    for ((metric, label, tenant), value) in values {
        let text = pieces
            .entry(metric)
            .or_insert_with(|| match metric.strip_suffix("_total") {
                Some(name) => format!("# TYPE {name} counter\n"),
                None => format!("# TYPE {metric} gauge\n"),
            });
        let tenant = tenant.map_or(String::new(), |it| format!("tenant=\"{it}\","));
        writeln!(text, "{metric}{{{tenant}{label}}} {value}").unwrap();
    }
    pieces.into_values().chain(["# EOF\n".to_owned()]).collect()
}

fn sorted_samples(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
    lines.sort_unstable();
    lines
}

#[test]
fn forall_changes_and_overlapping_scrapes_the_page_is_that_of_a_plain_model() {
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let (rollup, mut model) = (TenantRollup::default(), Model::default());
        let (mut values, mut running) = (Values::new(), Vec::new());
        for step in 0..150 {
            let tenant = Some(random.random_range(0..3));
            match random.random_range(0..10) {
                0 => values.retain(|key, _| key.2 != tenant),
                1 | 2 => {
                    running.push((rollup.start_scrape(), values.clone(), model.scrapes.clone()))
                }
                3..6 if !running.is_empty() => {
                    let (mut scrape, read, scrapes) =
                        running.remove(random.random_range(0..running.len()));
                    let page: String = pieces(&read).iter().map(|it| scrape.roll_up(it)).collect();
                    let want = pieces(&model.page(&read, &scrapes)).concat();
                    assert_eq!(
                        sorted_samples(&page),
                        sorted_samples(&want),
                        "seed {seed}, step {step}"
                    );
                }
                _ => {
                    for (metric, label) in SERIES {
                        if random.random_bool(0.5) {
                            let number = [0, 1, 59, 60, 9_999, 10_000][random.random_range(0..6)];
                            let value = values.entry((metric, label, tenant)).or_default();
                            *value = number
                                + if metric.ends_with("_total") {
                                    *value
                                } else {
                                    0
                                };
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn total_does_not_fall_when_a_tenant_leaves_or_an_older_scrape_ends_later() {
    let text = |values: &[(u8, u64)]| {
        let series = |&(tenant, value)| ((BYTES, "endpoint=\"a\"", Some(tenant)), value);
        pieces(&values.iter().map(series).collect()).concat()
    };
    let rollup = TenantRollup::default();
    let first = rollup.start_scrape().roll_up(&text(&[(1, 100), (2, 5)]));
    let mut slow = rollup.start_scrape();
    let pages = [
        first,
        rollup.start_scrape().roll_up(&text(&[(2, 8)])),
        slow.roll_up(&text(&[(1, 100), (2, 6)])),
        rollup.start_scrape().roll_up(&text(&[(1, 1), (2, 8)])),
    ];
    let want = [105, 108, 108, 109].map(|total| format!("{BYTES}{{endpoint=\"a\"}} {total}"));
    assert_eq!(pages.map(|page| sorted_samples(&page).concat()), want);
}

#[test]
fn histograms_and_the_names_of_tempo_have_only_totals_and_other_lines_stay() {
    let text = r#"# HELP spanmill_ring_members Members.
# TYPE spanmill_ring_members gauge
spanmill_ring_members{state="tenant=\"a\""} 0
# TYPE spanmill_remote_write_push_to_delivery_seconds histogram
d_sum{tenant="a"} 0.5
d_bucket{le="5.0",tenant="a"} 1
d_bucket{le="+Inf",tenant="a"} 1
d_sum{tenant="b"} 7.25
d_bucket{le="5.0",tenant="b"} 0
d_bucket{le="+Inf",tenant="b"} 1
# TYPE tempo_expired_edges unknown
tempo_expired_edges{tenant="a"} 2
tempo_expired_edges{tenant="b"} 3
# TYPE tempo_limits_overrides gauge
tempo_limits_overrides{limit_name="series",user="a"} 500
# EOF
"#;
    let want = r#"# HELP spanmill_ring_members Members.
# TYPE spanmill_ring_members gauge
spanmill_ring_members{state="tenant=\"a\""} 0
# TYPE spanmill_remote_write_push_to_delivery_seconds histogram
d_sum 7.75
d_bucket{le="5.0"} 1
d_bucket{le="+Inf"} 2
# TYPE tempo_expired_edges unknown
tempo_expired_edges 5
# TYPE tempo_limits_overrides gauge
# EOF
"#;
    assert_eq!(TenantRollup::default().start_scrape().roll_up(text), want);
}
