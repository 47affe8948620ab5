//! `spanmillctl query`: runs a TraceQL query over recent spans and draws its result.

use std::time::Duration;

use anyhow::bail;
use model::Clock;
use query_syntax::ast::Body;
use serde_json::Value;

use crate::api_client::{self, ApiClient, Request};
use crate::options::Output;

mod chart;
mod result_tables;

/// Runs a TraceQL query over recent spans
///
/// Draws the result of a metrics query, such as `{ status = error } | rate() by
/// (resource.service.name)`. Any other query lists the newest traces with matching spans.
/// --tenant can name several tenants, joined by `|`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The query
    query: String,

    /// The length of the time range, which ends now
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = humantime::parse_duration)]
    since: Duration,

    /// The time between two values. By default, each value is a column of the chart
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    step: Option<Duration>,

    /// Print one value for the whole time range instead of a chart
    #[arg(long, conflicts_with = "step")]
    instant: bool,

    /// Maximum number of series or traces to show
    #[arg(long, default_value_t = 20)]
    limit: usize,

    /// The width of the chart in characters
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u16).range(1..=1000))]
    width: u16,

    #[command(flatten)]
    output: Output,
}

/// Round step lengths, in seconds. Longer ones are whole hours.
const STEPS: [u64; 12] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800];

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let query = match query_syntax::parse(&args.query) {
        Ok(query) => query,
        Err(error) => bail!("{error}\n{}", error.excerpt()),
    };
    let now = Duration::from_nanos(Clock::system().unix_nanos());
    let path = path(args, &query.body, now)?;
    let response = client.send(&Request::below_prefix(&path)).await?;
    let width = usize::from(args.width);
    args.output
        .format(&response, |result: &Value| match query.body {
            Body::Spans(_) => result_tables::traces(result),
            Body::Metrics(_) if args.instant => result_tables::values(result, args.limit),
            Body::Metrics(_) => result_tables::charts(result, width, args.limit),
        })
}

/// Returns the path of the API for a query, with its parameters.
fn path(args: &Args, body: &Body, now: Duration) -> anyhow::Result<String> {
    let start = now.saturating_sub(args.since);
    let (path, unit): (_, fn(&Duration) -> u128) = match body {
        // Searches know only whole seconds.
        Body::Spans(_) => ("/api/search", |time| u128::from(time.as_secs())),
        Body::Metrics(_) if args.instant => ("/api/metrics/query", Duration::as_nanos),
        Body::Metrics(_) => ("/api/metrics/query_range", Duration::as_nanos),
    };
    let (start, end) = (unit(&start).to_string(), unit(&now).to_string());
    let (name, value) = match body {
        Body::Spans(_) => ("limit", args.limit.to_string()),
        Body::Metrics(_) if args.instant => ("step", String::new()),
        Body::Metrics(_) => {
            let step = args.step.unwrap_or(clock_step(args.since, args.width));
            ("step", step.as_secs_f64().to_string())
        }
    };
    let query = [
        // The output says if a result is partial.
        ("partial", "true"),
        ("q", &*args.query),
        ("start", &start),
        ("end", &end),
        (name, &value),
    ];
    api_client::path(path, &query)
}

/// Returns the shortest step that needs at most `width` columns.
fn clock_step(range: Duration, width: u16) -> Duration {
    let exact = range.as_secs_f64() / f64::from(width);
    let step = STEPS.into_iter().find(|step| *step as f64 >= exact);
    Duration::from_secs(step.unwrap_or((exact / 3600.0).ceil() as u64 * 3600))
}

#[cfg(test)]
mod tests;
