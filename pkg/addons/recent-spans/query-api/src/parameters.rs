//! The parameters in the URL of a query.

use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;
use traceql::TimeRange;

use super::error::QueryError;
use super::questions::Times;
use super::times::{parse_since, parse_step, parse_time};
use crate::config::MetricsQueryConfig;

/// The time range of a query without start.
const DEFAULT_SINCE: Duration = Duration::from_secs(3_600);

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The parameters in the URL. Parameters in the body of a form are ignored.
#[derive(Clone, Debug, Default)]
pub(super) struct Parameters {
    pairs: Vec<(String, String)>,
    /// The tags of a search over gRPC. The parameter `tags` has no escapes, so it cannot express all of them.
    pub(super) tags: Vec<(String, String)>,
}

impl Parameters {
    /// Returns the parameters of a request that has no URL. Empty ones count as missing.
    pub(super) fn new<const N: usize>(parameters: [(&str, String); N]) -> Self {
        let owned = parameters.map(|(name, value)| (name.to_owned(), value));
        Self {
            pairs: owned.into(),
            tags: Vec::new(),
        }
    }

    /// Reads the parameters of a URL.
    pub(super) fn of(uri: &Uri) -> Result<Self, QueryError> {
        match Query::try_from_uri(uri) {
            Ok(Query(pairs)) => Ok(Self {
                pairs,
                tags: Vec::new(),
            }),
            Err(error) => Err(QueryError::parameter("URL", error.body_text())),
        }
    }

    /// Returns a parameter; `None` if it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.pairs.iter().find(|(key, _)| key == name)?;
        (!value.is_empty()).then_some(value)
    }

    /// Returns a number; `default` if it is missing or 0.
    pub(super) fn number(&self, name: &'static str, default: usize) -> Result<usize, QueryError> {
        let number = self.parsed(name, |text| text.parse().ok(), "a number")?;
        Ok(number.filter(|number| *number > 0).unwrap_or(default))
    }

    /// Returns a boolean; `None` if it is missing.
    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, QueryError> {
        self.parsed(
            name,
            |text| text.to_ascii_lowercase().parse().ok(),
            "true or false",
        )
    }

    /// Parses a parameter; `None` if it is missing. `expected` describes the accepted values.
    fn parsed<T>(
        &self,
        name: &'static str,
        parse: fn(&str) -> Option<T>,
        expected: &str,
    ) -> Result<Option<T>, QueryError> {
        let value =
            |text| parse(text).ok_or_else(|| QueryError::not_accepted(name, text, expected));
        self.get(name).map(value).transpose()
    }

    /// Returns the text of the query, `q` or `query`.
    pub(super) fn query(&self) -> &str {
        let query = self.get("q").or_else(|| self.get("query"));
        query.unwrap_or_default()
    }

    /// Returns the smaller of `exemplars` and the limit. Tempo takes 0 and anything unreadable as "as many
    /// as possible".
    pub(super) fn exemplars(&self, limit: usize) -> usize {
        let wanted = self.get("exemplars").and_then(|text| text.parse().ok());
        wanted
            .filter(|wanted| *wanted > 0)
            .unwrap_or(limit)
            .min(limit)
    }

    /// Returns the smaller of `maxSeries` and the limit; 0 means no limit.
    pub(super) fn max_series(&self, limit: usize) -> usize {
        let wanted = self.get("maxSeries").and_then(|text| text.parse().ok());
        match (wanted.unwrap_or(0), limit) {
            (0, limit) => limit,
            (wanted, 0) => wanted,
            (wanted, limit) => wanted.min(limit),
        }
    }

    /// Returns the time range of a graph with its step.
    pub(super) fn graph(
        &self,
        now_ns: u64,
        limits: &MetricsQueryConfig,
    ) -> Result<Times, QueryError> {
        let (start_ns, end_ns) = self.period(now_ns)?;
        let expected = "a duration such as 15s or 1m30s, or a number of seconds";
        let step_ns = self.parsed("step", parse_step, expected)?;
        let step_ns = step_ns.unwrap_or_else(|| TimeRange::default_step_ns(start_ns, end_ns));
        check_graph(start_ns, end_ns, step_ns, limits)
    }

    /// Returns the time range of an instant query.
    pub(super) fn instant(
        &self,
        now_ns: u64,
        limits: &MetricsQueryConfig,
    ) -> Result<Times, QueryError> {
        let (start_ns, end_ns) = self.period(now_ns)?;
        check_duration(start_ns, end_ns, limits.max_duration)?;
        Ok(Times::Instant { start_ns, end_ns })
    }

    /// Returns the start and the end, in nanoseconds since 1970.
    fn period(&self, now_ns: u64) -> Result<(u64, u64), QueryError> {
        let end_ns = self.time("end")?.unwrap_or(now_ns);
        let start_ns = match self.time("start")? {
            Some(start_ns) => start_ns,
            None => end_ns.min(now_ns).saturating_sub(self.since_ns()?),
        };
        Ok((start_ns, end_ns))
    }

    fn since_ns(&self) -> Result<u64, QueryError> {
        let since = self.parsed("since", parse_since, "a duration such as 1h30m")?;
        Ok(u64::try_from(since.unwrap_or(DEFAULT_SINCE).as_nanos()).unwrap_or(u64::MAX))
    }

    fn time(&self, name: &'static str) -> Result<Option<u64>, QueryError> {
        let expected = "seconds or nanoseconds since 1970, or a time such as 2023-11-14T22:13:20Z";
        self.parsed(name, parse_time, expected)
    }

    /// Returns the time range of a search, in whole seconds. A missing start or end leaves that
    /// side unbounded. Includes spans that start exactly at the start.
    pub(super) fn seconds(&self) -> Result<Times, QueryError> {
        let second = |name: &'static str| match self.get(name).map(str::parse::<u32>) {
            None => Ok(0),
            Some(Ok(second)) => Ok(u64::from(second)),
            Some(Err(_)) => Err(QueryError::parameter(name, "expected seconds since 1970")),
        };
        let (start, end) = (second("start")?, second("end")?);
        if end != 0 && end < start {
            return Err(QueryError::parameter("end", "must not be before the start"));
        }
        Ok(Times::Instant {
            start_ns: (start * NANOS_PER_SECOND).saturating_sub(1),
            end_ns: match end {
                0 => u64::MAX,
                end => end * NANOS_PER_SECOND,
            },
        })
    }
}

/// Checks the limits of a graph.
pub fn check_graph(
    start_ns: u64,
    end_ns: u64,
    step_ns: u64,
    limits: &MetricsQueryConfig,
) -> Result<Times, QueryError> {
    check_duration(start_ns, end_ns, limits.max_duration)?;
    // `TimeRange::graph` rejects a step of 0 later, and names the smallest possible one.
    let steps = (end_ns - start_ns).checked_div(step_ns);
    if limits.max_intervals > 0 && steps.is_some_and(|steps| steps > limits.max_intervals) {
        let problem = format!(
            "the time range has more than {} steps (query_frontend.metrics.max_intervals): use a longer \
             step",
            limits.max_intervals
        );
        return Err(QueryError::Limit(problem));
    }
    Ok(Times::Graph {
        start_ns,
        end_ns,
        step_ns,
    })
}

/// Checks the length of a time range.
fn check_duration(start_ns: u64, end_ns: u64, longest: Duration) -> Result<(), QueryError> {
    let Some(length) = end_ns.checked_sub(start_ns) else {
        return Err(QueryError::parameter("end", "must be after the start"));
    };
    if !longest.is_zero() && u128::from(length) > longest.as_nanos() {
        let longest = settings::duration::format(longest);
        return Err(QueryError::Limit(format!(
            "the time range exceeds the maximum of {longest} (query_frontend.metrics.max_duration)"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const NOW: u64 = 1_700_000_000 * SECOND;

    fn graph(query: &str) -> Result<Times, String> {
        let uri: Uri = format!("/x?{query}").parse().unwrap();
        let parameters = Parameters::of(&uri).unwrap();
        let times = parameters.graph(NOW, &MetricsQueryConfig::default());
        times.map_err(|error| error.to_string())
    }

    #[test]
    fn a_missing_time_has_a_default() {
        for (query, ago_start, ago_end, step) in [
            ("", 3_600, 0, 15),
            ("start=1699998800", 1_200, 0, 5),
            ("end=1699998800", 4_800, 1_200, 15),
            ("since=10m", 600, 0, 2),
            // `since` ends now if the end is in the future.
            ("since=10m&end=1700000600", 600, -600, 5),
            ("start=1699998800&since=1m&step=60", 1_200, 0, 60),
        ] {
            let want = Times::Graph {
                start_ns: NOW - ago_start * SECOND,
                end_ns: NOW.saturating_add_signed(-ago_end * 1_000_000_000),
                step_ns: step * SECOND,
            };
            assert_eq!(graph(query), Ok(want), "{query}");
        }
    }

    #[test]
    fn invalid_times_are_explained() {
        for (query, want) in [
            ("start=abc", "start: \"abc\" is not accepted"),
            ("start=1700000001", "end: must be after the start"),
            ("since=-1h", "since: \"-1h\" is not accepted"),
            ("since=4h", "the time range exceeds the maximum of 3h "),
            ("step=1d", "step: \"1d\" is not accepted"),
            ("step=100ms", "the time range has more than 10000 steps"),
        ] {
            let error = graph(query).unwrap_err();
            assert!(error.starts_with(want), "{query}: {error}");
        }
    }
}
