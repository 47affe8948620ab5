//! The table of errors: where they start, the origin's own exceptions, and which of them are usual.

use std::cmp::Reverse;
use std::collections::HashMap;

use ui::format::exact;
use ui::why::{Row, Table, Topic};

use super::groups::{Group, MESSAGES, total};
use super::reader::Window;
use super::selectors::{ANSWER, ERROR, EXCEPTION, SERVICE, Spans, in_and_below};
use super::tables::{OPERATION, row, shortened};
use super::{Inquiry, Side};

/// Fields with the type of an error, the most telling first.
const ERROR_TYPES: [&str; 6] = [
    "event.exception.type",
    "span.error.type",
    "span.http.response.status_code",
    "span.http.status_code",
    "span.rpc.response.status_code",
    "span.rpc.grpc.status_code",
];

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
        let by = [&OPERATION[..], &ERROR_TYPES, &MESSAGES].concat();
        let errors = in_and_below(spans, &ERROR.to_string());
        let own_exceptions = format!("{} && {EXCEPTION}", Spans::of(self.service).condition());
        let queries = [
            format!("{{ {ERROR} }} !< ({errors})"),
            // A failed child does not explain an exception: it can be the reaction to a usual error.
            in_and_below(spans, &own_exceptions),
            // Nor does an answer such as 404 explain the error of the span that received it.
            format!(
                "({errors} | {{ {ANSWER} }}) < {{ status = error && ({EXCEPTION} || statusMessage != \"\") }}"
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
            let query = in_and_below(&all, &format!("({ERROR} || {EXCEPTION})"));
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

/// Returns the type and the pattern of the message.
fn error_of(group: &Group) -> [&str; 2] {
    [group.pattern(&ERROR_TYPES), group.pattern(&MESSAGES)]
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
    let mut parts = vec![group.text(&ERROR_TYPES), group.text(&MESSAGES)];
    parts.retain(|part| !part.is_empty());
    parts.dedup();
    let operation = OPERATION.map(|field| group.text(&[field])).join(" ");
    vec![parts.join(": "), operation, exact(group.spans)]
}
