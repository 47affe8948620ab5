//! The tables of the page, each with its queries.

use ui::format::{duration, duration_or_dash, exact, percent, rate};
use ui::why::{Basis, Row, Table, Topic};

use super::groups::{Group, STATEMENTS};
use super::reader::Window;
use super::selectors::{REQUESTS, SERVICE, Spans, calling_requests};
use super::{Inquiry, Side};

/// The number of rows of a table.
const MAX_ROWS: usize = 8;

/// The fields that name an operation.
pub(super) const OPERATION: [&str; 2] = [SERVICE, "name"];

/// Fields that name an instance, the most readable first.
const INSTANCES: [&str; 3] = [
    "resource.k8s.pod.name",
    "resource.service.instance.id",
    "resource.host.name",
];

const VERSION: &str = "resource.service.version";

impl Inquiry<'_> {
    /// Lists the statements of slow database queries.
    pub(super) async fn statements(&mut self, side: &Side) -> Table {
        let queries = side.spans.narrowed("(span.db.system.name != nil || span.db.system != nil || span.db.name != nil || span.db.namespace != nil)");
        self.durations(
            Topic::Statements,
            &queries.with(&side.is_bad),
            &queries.all(),
        )
        .await
    }

    /// Lists the spans of the origin within its slow requests.
    pub(super) async fn inner_spans(&mut self, side: &Side) -> Table {
        let own = Spans::of(self.service).all();
        let slow = format!("({}) >> {own}", side.spans.with(&side.is_bad));
        self.durations(Topic::InnerSpans, &slow, &own).await
    }

    /// Lists slow spans by their total time, each beside its duration before the problem.
    async fn durations(&mut self, topic: Topic, slow: &str, usual: &str) -> Table {
        const HOST: &str = "span.server.address";
        let by = [&OPERATION[..], &STATEMENTS, &[HOST]].concat();
        let mut groups = self.reader.groups(slow, &by, self.during).await;
        groups.sort_by(|one, other| other.total_ns().total_cmp(&one.total_ns()));
        let mut before = Vec::new();
        if !groups.is_empty() {
            let succeeded = format!("{usual} | {{ status != error }}");
            before = self.reader.groups(&succeeded, &by, self.before).await;
        }
        let place = if topic == Topic::Statements {
            SERVICE
        } else {
            HOST
        };
        table(topic, slow, self.during, &groups, |group| {
            let title = group.text(&[&STATEMENTS[..], &["name"]].concat());
            vec![
                title,
                group.text(&[place]),
                exact(group.spans),
                typical(group),
                typical_among(group, &before),
            ]
        })
    }

    /// Lists the endpoints of the origin, or the calls to it, that show the problem.
    pub(super) fn operations(&self, side: &Side) -> Table {
        let topic = if side.basis == Basis::Calls {
            Topic::Calls
        } else {
            Topic::Endpoints
        };
        table(
            topic,
            &side.spans.with(&side.is_bad),
            self.during,
            &side.bad,
            |group| {
                // Spans keep arriving between two queries.
                let all = group
                    .among(&side.during)
                    .map_or(0, |all| all.spans)
                    .max(group.spans);
                let share = percent(group.spans as f64 / all as f64);
                vec![
                    group.text(&["name"]),
                    group.text(&[SERVICE]),
                    exact(group.spans),
                    share,
                    typical(group),
                    typical_among(group, &side.before),
                ]
            },
        )
    }

    /// Lists the endpoints that wait for bad spans. Those beyond a queue do not wait.
    pub(super) async fn callers(&mut self, side: &Side) -> Table {
        let bad = side.spans.narrowed(&side.is_bad).with("kind != consumer");
        let spans = format!("(({bad}) << {{ kind = consumer }}) !<< (({bad}) << {{ {REQUESTS} }})");
        let groups = self.reader.groups(&spans, &OPERATION, self.during).await;
        // The errors of a summary lack a 5xx without a status.
        let failed = format!("{spans} | {{ {} }}", self.conditions.failure());
        let failed = self.reader.groups(&failed, &OPERATION, self.during).await;
        // The query above is too long for a link.
        table(
            Topic::Callers,
            &calling_requests(&bad),
            self.during,
            &groups,
            |group| {
                vec![
                    group.text(&["name"]),
                    group.text(&[SERVICE]),
                    exact(group.spans),
                    exact(group.among(&failed).map_or(0, |failed| failed.spans)),
                    typical(group),
                ]
            },
        )
    }

    /// Lists the instances that sent spans before the problem.
    pub(super) async fn instances(&mut self) -> Table {
        let spans = Spans::of(self.service).within(self.environment).all();
        self.rates(Topic::Instances, &spans, &INSTANCES, &[SERVICE, VERSION])
            .await
    }

    /// Lists the endpoints that had requests before the problem.
    pub(super) async fn stopped_endpoints(&mut self) -> Table {
        let spans = Spans::requests_of(self.service)
            .within(self.environment)
            .all();
        self.rates(Topic::StoppedEndpoints, &spans, &["name"], &[SERVICE])
            .await
    }

    async fn rates(
        &mut self,
        topic: Topic,
        spans: &str,
        title: &[&'static str],
        place: &[&'static str],
    ) -> Table {
        let by = [title, place].concat();
        let before = self.reader.groups(spans, &by, self.before).await;
        let during = self.reader.groups(spans, &by, self.during).await;
        let per_second = |spans: u64, (start, end): Window| {
            rate(spans as f64 / end.saturating_sub(start).max(1) as f64)
        };
        table(topic, spans, self.around_start(), &before, |group| {
            let place: Vec<_> = place.iter().map(|field| group.text(&[field])).collect();
            let since = group.among(&during).map_or(0, |since| since.spans);
            vec![
                group.text(title),
                place.join(" "),
                per_second(group.spans, self.before),
                per_second(since, self.during),
            ]
        })
    }
}

fn table(
    topic: Topic,
    spans: &str,
    period: Window,
    groups: &[Group],
    cells: impl Fn(&Group) -> Vec<String>,
) -> Table {
    let rows = groups.iter().map(|group| row(spans, group, cells(group)));
    shortened(topic, period, rows, groups.len())
}

/// Returns a table with the first of `count` rows.
pub(super) fn shortened(
    topic: Topic,
    period: Window,
    rows: impl Iterator<Item = Row>,
    count: usize,
) -> Table {
    Table {
        topic,
        period,
        rows: rows.take(MAX_ROWS).collect(),
        left_out: count.saturating_sub(MAX_ROWS),
    }
}

/// Returns the row for a group of some spans.
pub(super) fn row(spans: &str, group: &Group, cells: Vec<String>) -> Row {
    Row {
        cells,
        has_variants: group.has_variants,
        is_usual: false,
        query: format!("{spans} | {{ {} }}", group.condition()),
    }
}

fn typical(group: &Group) -> String {
    duration(group.typical_ns / 1e9)
}

fn typical_among(group: &Group, others: &[Group]) -> String {
    duration_or_dash(group.among(others).map(|other| other.typical_ns / 1e9))
}
