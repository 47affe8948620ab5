//! The table of errors: where they start, the origin's own exceptions, and which of them are usual.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::LazyLock;

use api::failures::{self, CONTEXT_KEYS, Codes, HTTP_CODE_KEYS, SPELLINGS};
use api::requests::Response;
use ui::format::exact;
use ui::why::{Row, Table, Topic};

use super::groups::{Group, MESSAGES, total};
use super::reader::Window;
use super::selectors::{EXCEPTION, SERVICE, Spans, in_and_below};
use super::tables::{OPERATION, row, shortened};
use super::{Inquiry, Side};

const EXCEPTION_TYPE: &str = "event.exception.type";

/// The attributes with status codes and those that explain them, each with its field.
static CODE_FIELDS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let keys = failures::keys().into_iter().chain(CONTEXT_KEYS);
    keys.map(|key| (key, format!("span.{key}"))).collect()
});

/// The factor by which an error must have become more frequent to be new.
const MIN_GROWTH: f64 = 2.0;

/// The share of the bad spans from which a new error comes before more frequent ones.
const MIN_LEADING_SHARE: f64 = 0.1;

/// The number of groups of each query that are compared with each other.
const MAX_GROUPS: usize = 100;

impl Inquiry<'_> {
    /// Lists the errors in and below some spans. With a side, frequent new ones come first.
    pub(super) async fn errors(
        &mut self,
        spans: &str,
        window: Window,
        side: Option<&Side>,
    ) -> Table {
        let mut by = [&OPERATION[..], &[EXCEPTION_TYPE], &MESSAGES].concat();
        by.extend(CODE_FIELDS.iter().map(|(_, field)| field.as_str()));
        let (error, answer) = (self.conditions.error(), self.conditions.refusal());
        let errors = in_and_below(spans, &error);
        let own_exceptions = format!("{} && {EXCEPTION}", Spans::of(self.service).condition());
        let queries = [
            format!("{{ {error} }} !< ({errors})"),
            // A failed child does not explain an exception: it can be the reaction to a usual error.
            in_and_below(spans, &own_exceptions),
            // Nor does an answer such as 404 explain the error of the span that received it.
            format!(
                "({errors} | {{ {answer} }}) < {{ status = error && ({EXCEPTION} || statusMessage != \"\") }}"
            ),
        ];
        let mut found: Vec<Group> = Vec::new();
        let mut unread = 0;
        for (index, query) in queries.iter().enumerate() {
            let groups = self.reader.groups(query, &by, window).await;
            unread += groups.len().saturating_sub(MAX_GROUPS);
            for group in one_for_each_row(groups.into_iter().take(MAX_GROUPS)) {
                // An exception is recorded again by each span that it passes.
                let same = found.iter().filter(|it| error_of(it) == error_of(&group));
                if index == 0 || same.map(|it| it.spans).sum::<u64>() < group.spans {
                    found.retain(|it| row_of(it) != row_of(&group));
                    found.push(group);
                }
            }
        }

        let mut before = Vec::new();
        let mut scale = 0.0;
        if let Some(side) = side.filter(|side| found.len() > 1 && !side.before.is_empty()) {
            let all = side.spans.all();
            let query = in_and_below(&all, &format!("({error} || {EXCEPTION})"));
            before = self.reader.groups(&query, &by, self.before).await;
            // `side.before` lacks the spans that failed.
            let all = total(&self.reader.groups(&all, &[SERVICE], self.before).await);
            scale = total(&side.during) as f64 / all.max(total(&side.before)) as f64;
        }
        let mut expected = HashMap::new();
        for group in &before {
            *expected.entry(row_of(group)).or_insert(0.0) += group.spans as f64 * scale;
        }
        let is_usual = |group: &Group| {
            let expected = expected.get(&row_of(group)).copied().unwrap_or(0.0);
            (group.spans as f64) < MIN_GROWTH * expected
        };
        let min_leading = MIN_LEADING_SHARE * side.map_or(0, |side| total(&side.bad)) as f64;
        let leads = |group: &Group| !is_usual(group) && group.spans as f64 >= min_leading;
        found.sort_by_cached_key(|group| (!leads(group), Reverse(group.spans)));
        // The queries above are too long for a link, so it leads to all such spans in the same traces.
        let rows = found.iter().map(|group| {
            let status = if group.has_error_status {
                "status = error"
            } else {
                ""
            };
            Row {
                is_usual: is_usual(group),
                ..row(
                    &format!("({spans}) && {{ }} | {{ {status} }}"),
                    group,
                    cells(group),
                )
            }
        });
        shortened(Topic::Errors, window, rows, found.len() + unread)
    }
}

/// Returns the fields that can have the type of a group's error, the most telling first.
fn types(group: &Group) -> Vec<&'static str> {
    let field = |key: &str| Some(CODE_FIELDS.iter().find(|it| it.0 == key)?.1.as_str());
    let code = |key: &str| group.code(field(key)?);
    let rows = SPELLINGS.iter().rev();
    let keys = rows.filter(|row| row.codes != Codes::Flag).flat_map(|row| {
        row.keys.iter().filter(move |key| {
            let response = code(key).and_then(|it| row.classify(it, &code));
            response.is_some_and(|it| it > Response::Wait)
        })
    });
    let fields = keys.chain(&HTTP_CODE_KEYS).filter_map(|key| field(key));
    [EXCEPTION_TYPE].into_iter().chain(fields).collect()
}

/// Returns the type and the pattern of the message.
fn error_of(group: &Group) -> [&str; 2] {
    [group.pattern(&types(group)), group.pattern(&MESSAGES)]
}

/// Returns what a row shows of a group: the error and the operation.
fn row_of(group: &Group) -> [[&str; 2]; 2] {
    let operation = OPERATION.map(|field| group.pattern(&[field]));
    [error_of(group), operation]
}

/// Merges groups that differ only in fields that their rows do not show.
fn one_for_each_row(groups: impl Iterator<Item = Group>) -> Vec<Group> {
    let mut merged: Vec<Group> = Vec::new();
    for group in groups {
        match merged.iter_mut().find(|it| row_of(it) == row_of(&group)) {
            Some(first) => {
                first.spans += group.spans;
                first.has_variants = true;
            }
            None => merged.push(group),
        }
    }
    merged
}

fn cells(group: &Group) -> Vec<String> {
    let mut parts = vec![group.text(&types(group)), group.text(&MESSAGES)];
    parts.retain(|part| !part.is_empty());
    parts.dedup();
    let operation = OPERATION.map(|field| group.text(&[field])).join(" ");
    vec![parts.join(": "), operation, exact(group.spans)]
}
