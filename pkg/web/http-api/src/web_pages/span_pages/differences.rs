//! Ranks the result of `compare()`: which values of attributes set the selected spans apart?

use std::collections::HashMap;

use api::failures::SPELLINGS;
use query_syntax::Value;
use query_syntax::ast::{Body, Expr, Field, Function, MetricsQuery};
use traceql::results::{Label, ResultSet};
use ui::query::{Comparison, Difference};

use super::narrower_queries::{metrics_query, of_selection};
use super::query_results::text_of;

/// The label with the role of a series of `compare()`.
const META_TYPE: &str = "__meta_type";

/// The number of selected spans that must have a value. Rarer values are ids, or chance.
const MIN_SPANS: f64 = 3.0;

/// The smallest difference between the two shares.
const MIN_DIFFERENCE: f64 = 0.05;

/// The smallest z-score of that difference. It is high because hundreds of values are tested.
const MIN_Z_SCORE: f64 = 3.0;

/// Fields that say that a span failed, besides the [`SPELLINGS`]. A selection by one implies the others.
const OUTCOMES: [&str; 5] = [
    "status",
    "outcome",
    "statusMessage",
    "otel.status_description",
    "http.status_text",
];

/// The endings of further such fields.
const OUTCOME_ENDINGS: [&str; 3] = ["status_code", "response_code", "response_flags"];

/// Words in the names of further such fields.
const OUTCOME_WORDS: [&str; 4] = ["error", "err", "exception", "stacktrace"];

/// Numbers that the operating system assigns. Pools repeat them, so they do not look unique.
const EPHEMERAL: [&str; 6] = [
    "client.port",
    "source.port",
    "network.peer.port",
    "net.peer.port",
    "net.sock.peer.port",
    "thread.id",
];

/// The number of spans with a value, among some spans.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) count: f64,
    pub(super) of: f64,
}

impl Share {
    /// Returns the share from 0 to 1; 0 without spans.
    pub(super) fn ratio(self) -> f64 {
        self.count / self.of.max(1.0)
    }

    /// Tests whether this share is clearly the larger one, with a G-test: unlike a z-test, it holds for few
    /// spans. The square root of its statistic is a z-score.
    pub(super) fn exceeds(self, other: Self, difference: f64, z_score: f64) -> bool {
        let pooled = Self {
            count: self.count + other.count,
            of: self.of + other.of,
        };
        let statistic =
            2.0 * (self.log_likelihood() + other.log_likelihood() - pooled.log_likelihood());
        self.count >= MIN_SPANS
            && other.of > 0.0
            && self.ratio() - other.ratio() >= difference
            && statistic >= z_score * z_score
    }

    fn log_likelihood(self) -> f64 {
        let counts = [self.count, self.of - self.count].into_iter();
        counts
            .filter(|count| *count > 0.0)
            .map(|count| count * (count / self.of).ln())
            .sum()
    }
}

/// Returns the values that are more frequent in the selection than in the baseline of the result of `query`.
pub(super) fn comparison(query: &str, result: &ResultSet) -> Comparison {
    let parsed = query_syntax::parse(query).ok();
    let asked = parsed.as_ref().and_then(|query| match &query.body {
        Body::Metrics(expression) => metrics_query(expression),
        Body::Spans(_) => None,
    });
    let mut selected_by = Vec::new();
    if let Some(MetricsQuery {
        function: Function::Compare { selection, .. },
        ..
    }) = asked
    {
        collect_keys(selection, &mut selected_by);
    }
    let is_by_outcome = selected_by.iter().any(|key| is_outcome(key));
    let is_informative = |label: &Label| {
        let key = unscoped(&label.key);
        let is_implied = selected_by.contains(&key) || (is_by_outcome && is_outcome(key));
        !is_implied && !is_ephemeral(key) && text_of(&label.value) != "nil"
    };

    let selected = all_spans(result, "selection_total");
    let others = all_spans(result, "baseline_total");
    let identity = |label: &Label| {
        (
            label.key.clone(),
            Expr::Literal(label.value.clone()).to_string(),
        )
    };
    let among_others: HashMap<_, _> = counts(result, "baseline")
        .take_while(|_| scheduler::checkpoint().is_ok())
        .map(|(label, count)| (identity(label), count))
        .collect();
    let mut differences = Vec::new();
    for (label, count) in
        counts(result, "selection").take_while(|_| scheduler::checkpoint().is_ok())
    {
        let other_count = among_others.get(&identity(label)).copied().unwrap_or(0.0);
        let share = Share {
            count,
            of: selected,
        };
        let other_share = Share {
            count: other_count,
            of: others,
        };
        if is_informative(label) && share.exceeds(other_share, MIN_DIFFERENCE, MIN_Z_SCORE) {
            differences.push(Difference {
                attribute: label.key.to_string(),
                value: text_of(&label.value),
                selected: count / selected,
                others: other_count / others,
                query: asked.and_then(|asked| of_selection(asked, &label.key, &label.value)),
            });
        }
    }
    // A new version ties with the names of its pods and hosts, and is the likeliest cause among them.
    let is_version = |row: &Difference| row.attribute == "resource.service.version";
    differences.sort_by(|one, other| {
        let by_size = (other.selected - other.others).total_cmp(&(one.selected - one.others));
        by_size.then_with(|| is_version(other).cmp(&is_version(one)))
    });
    Comparison {
        selected: selected as u64,
        others: others as u64,
        differences,
    }
}

/// Returns the attribute and the number of spans of each series with a role.
pub(super) fn counts<'a>(
    result: &'a ResultSet,
    role: &str,
) -> impl Iterator<Item = (&'a Label, f64)> {
    let role = Value::String(role.into());
    result.series.iter().filter_map(move |series| {
        let own_role = series
            .labels
            .iter()
            .find(|label| *label.key == *META_TYPE)?;
        let attribute = series
            .labels
            .iter()
            .find(|label| *label.key != *META_TYPE)?;
        let count = series.samples.iter().map(|sample| sample.value).sum();
        (own_role.value == role).then_some((attribute, count))
    })
}

/// Returns the number of spans on one side. Each attribute has its own total, and all spans have a status.
pub(super) fn all_spans(result: &ResultSet, role: &str) -> f64 {
    let total = counts(result, role).find(|(label, _)| *label.key == *"status");
    total.map_or(0.0, |(_, count)| count)
}

/// Returns the name of an attribute without its scope.
pub(super) fn unscoped(attribute: &str) -> &str {
    attribute.split_once('.').map_or(attribute, |(_, key)| key)
}

pub(super) fn is_ephemeral(key: &str) -> bool {
    EPHEMERAL.contains(&key)
}

pub(super) fn is_outcome(key: &str) -> bool {
    OUTCOMES.contains(&key)
        || SPELLINGS.iter().any(|row| row.keys.contains(&key))
        || OUTCOME_ENDINGS.iter().any(|ending| key.ends_with(ending))
        || has_word(key, &OUTCOME_WORDS)
}

/// Returns whether a name such as `db.duration_ms` or `elapsedMs` has one of some words.
pub(super) fn has_word(name: &str, words: &[&str]) -> bool {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for char in name.chars() {
        if follows_lowercase && char.is_uppercase() {
            spaced.push(' ');
        }
        follows_lowercase = char.is_lowercase();
        spaced.push(char.to_ascii_lowercase());
    }
    let mut own = spaced.split(|char: char| !char.is_alphabetic());
    own.any(|word| words.contains(&word))
}

/// Adds the fields that a condition reads, without their scope.
fn collect_keys<'a>(condition: &'a Expr, keys: &mut Vec<&'a str>) {
    match condition {
        Expr::Literal(_) => {}
        Expr::Attribute(attribute) => keys.push(match &attribute.field {
            Field::AnyScope(key) | Field::Scoped(_, key) => key,
            Field::Intrinsic(_) => match attribute.text.as_str() {
                "trace:rootService" => "rootServiceName",
                text => text
                    .trim_start_matches("span:")
                    .trim_start_matches("trace:"),
            },
        }),
        Expr::Unary { operand, .. } => collect_keys(operand, keys),
        Expr::Binary { left, right, .. } => {
            collect_keys(left, keys);
            collect_keys(right, keys);
        }
    }
}
