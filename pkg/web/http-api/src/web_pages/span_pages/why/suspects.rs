//! Compares bad spans with good ones of the same time and of the time before: their own attributes, and
//! those of their callers and root spans.

mod ranking;

use std::collections::BTreeMap;
use std::sync::Arc;

use query_syntax::Value;
use query_syntax::ast::Expr;
use traceql::results::ResultSet;
use ui::prepared_queries::quoted;
use ui::why::Suspect;

use self::ranking::{Candidate, Place, is_id_key};
use super::super::differences::{
    Share, all_spans, counts, has_word, is_ephemeral, is_outcome, unscoped,
};
use super::super::narrower_queries::MAX_LINKED_BYTES;
use super::super::query_results::text_of;
use super::super::{MAX_COMPARED_VALUES, narrower_queries};
use super::groups::{Group, total};
use super::reader::Window;
use super::selectors::{self, SERVICE, Spans};
use super::{Inquiry, ProblemKind, Side};

/// The number of numeric attributes for which a threshold is tested. Each takes three queries.
const MAX_THRESHOLDS: usize = 2;

/// The number of different values from which an attribute is a quantity, and not a code.
const MIN_DIFFERENT_NUMBERS: usize = 5;

/// The number of numeric attributes with more values than a tally keeps. Each takes up to three queries.
const MAX_CUT_QUANTITIES: usize = 4;

/// The quantiles that stand for the values of such an attribute, each for a tenth of the spans.
const DECILES: &str = "0.05, 0.15, 0.25, 0.35, 0.45, 0.55, 0.65, 0.75, 0.85, 0.95";

/// Words in the names of numbers that measure time.
const DURATION_WORDS: [&str; 12] = [
    "duration", "elapsed", "latency", "took", "ns", "us", "ms", "nanos", "micros", "millis",
    "secs", "seconds",
];

/// Words that make such a number a setting.
const SETTING_WORDS: [&str; 5] = ["timeout", "limit", "max", "ttl", "interval"];

/// The number of traces from which it no longer matters that spans of one trace resemble each other.
const MANY_TRACES: usize = 200;

/// The number of variants of a feature flag that are compared. Rarer ones cannot stand out.
const MAX_VARIANTS: usize = 10;

/// The number of feature flags that are compared. Each takes four queries.
const MAX_FLAGS: usize = 4;

/// The name of an evaluated feature flag: <https://opentelemetry.io/docs/specs/semconv/feature-flags/>.
const FLAG: &str = "event.feature_flag.key";

/// Fields with the result of that evaluation, the most readable first.
const VARIANTS: [&str; 3] = [
    "event.feature_flag.result.variant",
    "event.feature_flag.variant",
    "event.feature_flag.result.value",
];

/// The bad spans, the good ones of the same time, and the good ones before the problem.
type Sets = [(Spans, Window); 3];

/// The most frequent values of each attribute in a set of spans.
#[derive(Default)]
struct Tally {
    spans: f64,
    /// The number of traces with these spans, if there are few.
    traces: Option<f64>,
    /// Values with their number of spans, by attribute and literal.
    attributes: BTreeMap<Arc<str>, BTreeMap<String, (Value, f64)>>,
}

impl Inquiry<'_> {
    /// Returns the values that set the bad spans apart, the likeliest cause first. Returns `None` if there are
    /// no good spans to compare with.
    pub(super) async fn suspects(&mut self, side: &Side) -> Option<Vec<Suspect>> {
        let is_good = format!("!({})", side.is_bad);
        let sets = [
            (side.spans.narrowed(&side.is_bad), self.during),
            (side.spans.narrowed(&is_good), self.during),
            (side.spans.narrowed(&is_good), self.before),
        ];
        let mut traces = [None; 3];
        for (traces, (spans, window)) in traces.iter_mut().zip(&sets) {
            let found = self.reader.search(spans.all(), *window, MANY_TRACES).await;
            let found = found.traces.len();
            *traces = (1..MANY_TRACES).contains(&found).then_some(found as f64);
        }
        let own = self.tallies(Place::Own, &sets, traces).await;
        let [bad, good, before] = &own;
        if bad.spans == 0.0 || good.spans + before.spans == 0.0 {
            return None;
        }
        let mut candidates = self.values(Place::Own, &sets, &own);
        for place in [Place::Caller, Place::Root] {
            let tallies = self.tallies(place, &sets, traces).await;
            candidates.extend(self.values(place, &sets, &tallies));
        }
        candidates.extend(self.large_numbers(&sets, &own).await);
        candidates.extend(self.flags(&sets, &own).await);
        Some(ranking::rank(candidates))
    }

    /// Counts the values in each set. A set whose query fails has no spans, so that nothing is compared with it.
    async fn tallies(&mut self, place: Place, sets: &Sets, traces: [Option<f64>; 3]) -> [Tally; 3] {
        let mut tallies = traces.map(|traces| Tally {
            traces,
            ..Tally::default()
        });
        for (index, (tally, (spans, window))) in tallies.iter_mut().zip(sets).enumerate() {
            let mut spans = spans_at(place, spans);
            if place == Place::Caller {
                // Only the nearest request counts, so that each share is of one kind of span.
                spans = format!("({spans}) !<< ({spans})");
            }
            let query = format!("{spans} | compare({{ true }}, {MAX_COMPARED_VALUES})");
            if let Some(result) = self.reader.metrics(&query, *window).await {
                tally.read(&result);
            }
            if index == 0 && tally.spans == 0.0 {
                break;
            }
        }
        tallies
    }

    /// Returns each value of the bad spans.
    fn values(&self, place: Place, sets: &Sets, tallies: &[Tally; 3]) -> Vec<Candidate> {
        let ([(spans, _), ..], [bad, ..]) = (sets, tallies);
        let spans = spans_at(place, spans);
        let services = bad.attributes.get(SERVICE).filter(|all| all.len() == 1);
        let service = services.and_then(|all| all.values().next());
        let service = service.map(|(name, _)| text_of(name));
        let tested = bad.attributes.values().map(BTreeMap::len).sum();
        let mut candidates = Vec::new();
        for (attribute, values) in &bad.attributes {
            if self.is_no_cause(place, attribute) {
                continue;
            }
            let is_duration = measures_time(attribute);
            for (literal, (value, _)) in values {
                if scheduler::checkpoint().is_err() {
                    return candidates;
                }
                if is_duration && matches!(value, Value::Int(_) | Value::Float(_)) {
                    continue;
                }
                let mut candidate = Candidate {
                    place,
                    service: service.clone(),
                    attribute: attribute.to_string(),
                    value: text_of(value),
                    shares: tallies.each_ref().map(|it| it.share(attribute, literal)),
                    traces: tallies.each_ref().map(|it| it.traces),
                    query: None,
                };
                if candidate.value != "nil" && candidate.stands_out(tested) {
                    candidate.query = narrower_queries::with_value(&spans, attribute, value);
                    candidates.push(candidate);
                }
            }
        }
        candidates
    }

    /// Returns whether an attribute is a result of the problem, is random, or repeats another one.
    fn is_no_cause(&self, place: Place, attribute: &str) -> bool {
        let key = unscoped(attribute);
        let is_result = is_outcome(key) || key.starts_with("http.response");
        // The response can be the reason for a delay, but only at the slow span itself.
        let is_news = self.kind == ProblemKind::Slow && place == Place::Own;
        (is_result && !is_news)
            || is_ephemeral(key)
            || ["rootName", "rootServiceName"].contains(&key)
    }

    /// Returns quantities, such as sizes, that are much larger in the bad spans.
    async fn large_numbers(&mut self, sets: &Sets, tallies: &[Tally; 3]) -> Vec<Candidate> {
        let [bad, good, before] = tallies;
        let [bad_set, good_set, before_set] = sets;
        let mut usual = vec![(before, before_set)];
        // A few good spans among many bad ones would give thresholds by chance.
        if good.spans >= bad.spans.min(before.spans) {
            usual.push((good, good_set));
        }
        let quantities = bad.attributes.keys().filter(|attribute| {
            attribute.starts_with("span.")
                && !is_id_key(attribute)
                && !measures_time(attribute)
                && !self.is_no_cause(Place::Own, attribute)
                && bad.numbers(attribute).len() >= MIN_DIFFERENT_NUMBERS
        });
        let quantities = quantities.take_while(|_| scheduler::checkpoint().is_ok());
        let (cut, whole): (Vec<_>, Vec<_>) =
            quantities.partition(|key| tallies.iter().any(|tally| tally.is_cut(key)));
        let mut thresholds = Vec::new();
        for &key in whole.iter().chain(cut.iter().take(MAX_CUT_QUANTITIES)) {
            if scheduler::checkpoint().is_err() {
                break;
            }
            let large = self.distribution(key, bad, bad_set).await;
            let mut found = Vec::new();
            for (tally, set) in &usual {
                found.extend(threshold(&large, &self.distribution(key, tally, set).await));
            }
            let best = found
                .into_iter()
                .max_by(|one, other| one.1.total_cmp(&other.1));
            thresholds.extend(best.map(|best| (key, best)));
        }
        thresholds.sort_by(|(_, (_, one)), (_, (_, other))| other.total_cmp(one));
        let mut candidates = Vec::new();
        // A tally lacks rare values, so the spans above each threshold are counted again.
        for (attribute, (threshold, _)) in thresholds.into_iter().take(MAX_THRESHOLDS) {
            let field = ui::prepared_queries::attribute("span", unscoped(attribute));
            let condition = format!("{field} >= {}", Expr::Literal(Value::Float(threshold)));
            let groups = self.groups_of_sets(sets, &condition, &[SERVICE]).await;
            let value = at_least(threshold);
            let counts = groups.each_ref().map(|groups| total(groups));
            candidates.extend(counted(attribute, value, &condition, counts, sets, tallies));
        }
        candidates
    }

    /// Returns the ascending values of a numeric attribute in a set, each with its weight.
    async fn distribution(
        &mut self,
        attribute: &str,
        tally: &Tally,
        (spans, window): &(Spans, Window),
    ) -> Vec<(f64, f64)> {
        if !tally.is_cut(attribute) {
            return tally.numbers(attribute);
        }
        // The values that a tally keeps are no random sample.
        let field = ui::prepared_queries::attribute("span", unscoped(attribute));
        let query = format!("{} | quantile_over_time({field}, {DECILES})", spans.all());
        let result = self.reader.metrics(&query, *window).await;
        let series = result.iter().flat_map(|result| &result.series);
        let samples = series.flat_map(|series| &series.samples);
        let mut numbers: Vec<_> = samples.map(|sample| (sample.value, 1.0)).collect();
        numbers.retain(|(number, _)| number.is_finite());
        numbers.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        numbers
    }

    /// Returns the variants of feature flags. They are in events, which `compare()` does not read.
    async fn flags(&mut self, sets: &Sets, tallies: &[Tally; 3]) -> Vec<Candidate> {
        let [(bad, _), ..] = sets;
        let mut unread = bad.narrowed(&format!("{FLAG} != \"\""));
        let mut candidates = Vec::new();
        // A query reads one event of each span, so the flags are found one by one.
        for _ in 0..MAX_FLAGS {
            let flags = self
                .reader
                .groups(&unread.all(), &[FLAG], self.during)
                .await;
            let Some(flag) = flags.first().map(|flag| flag.text(&[FLAG])) else {
                break;
            };
            unread = unread.narrowed(&format!("{FLAG} != {}", quoted(&flag)));
            let is_flag = format!("{FLAG} = {}", quoted(&flag));
            let groups = self.groups_of_sets(sets, &is_flag, &VARIANTS).await;
            let [bad, ..] = &groups;
            for variant in bad.iter().take(MAX_VARIANTS) {
                let counts = groups.each_ref().map(|groups| variant.among(groups));
                let counts = counts.map(|group| group.map_or(0, |group| group.spans));
                let attribute = format!("feature flag {flag}");
                let condition = format!("{is_flag} && {}", variant.condition());
                let value = variant.text(&VARIANTS);
                candidates.extend(counted(
                    &attribute, value, &condition, counts, sets, tallies,
                ));
            }
        }
        candidates
    }

    /// Groups the spans of each set that meet a condition. There are no groups if a query fails.
    async fn groups_of_sets(
        &mut self,
        sets: &Sets,
        condition: &str,
        by: &[&'static str],
    ) -> [Vec<Group>; 3] {
        let mut found: [Vec<Group>; 3] = Default::default();
        for (groups, (spans, window)) in found.iter_mut().zip(sets) {
            let spans = spans.with(condition);
            match self.reader.try_groups(&spans, by, *window).await {
                Some(result) => *groups = result,
                None => return Default::default(),
            }
        }
        found
    }
}

impl Tally {
    fn read(&mut self, result: &ResultSet) {
        self.spans = all_spans(result, "selection_total");
        let values = counts(result, "selection").take_while(|_| scheduler::checkpoint().is_ok());
        for (label, count) in values {
            let literal = Expr::Literal(label.value.clone()).to_string();
            let values = self.attributes.entry(label.key.clone()).or_default();
            values.insert(literal, (label.value.clone(), count));
        }
    }

    /// Returns whether an attribute may have more values than were kept.
    fn is_cut(&self, attribute: &str) -> bool {
        let values = self.attributes.get(attribute);
        values.is_some_and(|values| values.len() >= MAX_COMPARED_VALUES)
    }

    fn share(&self, attribute: &str, literal: &str) -> Share {
        let values = self.attributes.get(attribute);
        let found = values.and_then(|values| values.get(literal));
        Share {
            count: found.map_or(0.0, |(_, count)| *count),
            of: self.spans,
        }
    }

    /// Returns the numeric values of an attribute in ascending order, each with its number of spans.
    fn numbers(&self, attribute: &str) -> Vec<(f64, f64)> {
        let values = self.attributes.get(attribute).into_iter().flatten();
        let numbers = values.filter_map(|(_, (value, count))| match value {
            Value::Int(number) => Some((*number as f64, *count)),
            Value::Float(number) if number.is_finite() => Some((*number, *count)),
            _ => None,
        });
        let mut numbers: Vec<_> = numbers.collect();
        numbers.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        numbers
    }
}

/// Returns whether a numeric attribute measures time. It then repeats that a span is slow, or has timed out.
fn measures_time(attribute: &str) -> bool {
    has_word(attribute, &DURATION_WORDS) && !has_word(attribute, &SETTING_WORDS)
}

fn at_least(threshold: f64) -> String {
    if threshold < 1.0 {
        format!("{threshold} or more")
    } else {
        format!("{} or more", ui::format::count(threshold))
    }
}

/// Returns the query for some spans, or for the spans at a place above them.
fn spans_at(place: Place, spans: &Spans) -> String {
    match place {
        Place::Own => spans.all(),
        Place::Caller => selectors::calling_requests(&spans.all()),
        Place::Root => selectors::roots(&spans.all()),
    }
}

/// Returns the candidate for the spans that meet a condition, if it stands out.
fn counted(
    attribute: &str,
    value: String,
    condition: &str,
    [bad, good, before]: [u64; 3],
    [(spans, _), ..]: &Sets,
    [all_bad, all_good, all_before]: &[Tally; 3],
) -> Option<Candidate> {
    let shares = [(bad, all_bad), (good, all_good), (before, all_before)];
    let candidate = Candidate {
        place: Place::Own,
        service: None,
        attribute: attribute.to_owned(),
        value,
        shares: shares.map(|(count, all)| Share {
            // Spans keep arriving between two queries.
            count: all.spans.min(count as f64),
            of: all.spans,
        }),
        traces: shares.map(|(_, all)| all.traces),
        query: (condition.len() <= MAX_LINKED_BYTES).then(|| spans.with(condition)),
    };
    let tested = all_bad.attributes.values().map(BTreeMap::len).sum();
    candidate.stands_out(tested).then_some(candidate)
}

/// Returns the round number that best separates larger bad numbers from the usual ones, and the difference
/// between the shares that reach it. It is at least twice the usual median, which rules out times and counters.
fn threshold(bad: &[(f64, f64)], usual: &[(f64, f64)]) -> Option<(f64, f64)> {
    let share_from = |numbers: &[(f64, f64)], limit: f64| {
        let above = numbers.iter().filter(|(number, _)| *number >= limit);
        let all: f64 = numbers.iter().map(|(_, count)| count).sum();
        above.map(|(_, count)| count).sum::<f64>() / all
    };
    let lowest = 2.0 * quantile(usual, 0.5)?;
    let limits = [0.5, 0.25, 0.1, 0.05].into_iter().filter_map(|share| {
        // Rounding the text avoids limits such as 0.30000000000000004.
        let number = format!("{:e}", quantile(bad, share)?);
        let (digits, exponent) = number.split_once('e')?;
        let limit = format!("{}e{exponent}", digits.split('.').next()?).parse::<f64>();
        limit.ok().filter(|limit| *limit > 0.0 && *limit >= lowest)
    });
    limits
        .map(|limit| (limit, share_from(bad, limit) - share_from(usual, limit)))
        .max_by(|(_, one), (_, other)| one.total_cmp(other))
}

/// Returns a quantile of ascending numbers with their counts.
fn quantile(numbers: &[(f64, f64)], share: f64) -> Option<f64> {
    let mut left = share * numbers.iter().map(|(_, count)| count).sum::<f64>();
    let found = numbers.iter().find(|(_, count)| {
        left -= count;
        left <= 0.0
    });
    found.map(|(number, _)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_thresholds_keep_their_digit() {
        for (number, want) in [(0.0034, "0.003"), (0.3, "0.3"), (2_500.0, "2k")] {
            let (limit, _) = threshold(&[(number, 1.0)], &[(0.0001, 1.0)]).unwrap();
            assert_eq!(at_least(limit), format!("{want} or more"));
        }
    }
}
