//! `spanmillctl compare`: runs the same queries on two Prometheus servers and lists the
//! differences. `docs/internals/migration-tools.md` describes the method.

use std::collections::BTreeSet;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use model::Clock;

pub(crate) use distribution::Distribution;
use prometheus_api::Server;
use report::{Outcome, Report};
use selector::Selector;
use tolerance::Tolerance;

mod alignment;
mod discovery;
mod distribution;
mod generated_metrics;
mod increase;
mod own_queries;
mod prometheus_api;
mod report;
mod selector;
mod tolerance;
mod window;

/// Runs the same queries on two Prometheus servers and lists the differences
///
/// Finds the span metrics and service graphs on both sides, and compares metric names, labels,
/// buckets, counts, durations and quantiles. Send the same spans to both systems first, for about
/// an hour.
///
/// The exit code is 0 if the sides agree, 1 if they differ, and 2 if there is an error or too
/// little data to tell.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = CREDENTIALS_HELP)]
pub(crate) struct Args {
    /// The first server, with its path prefix if it has one
    url_a: String,

    /// The second server. It may be the first one again, with another selector or tenant
    url_b: String,

    /// The length of the time range
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = humantime::parse_duration)]
    range: Duration,

    /// The end of the time range in UTC, such as 2026-03-01T12:00:00Z. Default: now
    #[arg(long, value_name = "DATE", value_parser = humantime::parse_rfc3339_weak)]
    end: Option<SystemTime>,

    /// How much two values may differ
    #[arg(long, value_name = "PERCENT", default_value = "1%")]
    tolerance: Tolerance,

    /// How much two quantiles may differ
    #[arg(long, value_name = "PERCENT", default_value = "10%")]
    quantile_tolerance: Tolerance,

    /// How much later one system may report a span than the other. The default suits systems that
    /// send their metrics once a minute
    #[arg(long, value_name = "TIME", default_value = "70s", value_parser = humantime::parse_duration)]
    lag: Duration,

    /// Add up series that differ only in this label. Can be repeated
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    ignore_label: Vec<String>,

    /// Leave out this metric; name a histogram without _bucket. Can be repeated
    #[arg(long, value_name = "METRIC", value_delimiter = ',')]
    ignore_metric: Vec<String>,

    /// Use only these series of the first server, such as 'source="alloy"'
    #[arg(long, value_name = "MATCHERS")]
    selector_a: Option<Selector>,

    /// Use only these series of the second server
    #[arg(long, value_name = "MATCHERS")]
    selector_b: Option<Selector>,

    /// The header X-Scope-OrgID for the first server
    #[arg(long, value_name = "TENANT")]
    tenant_a: Option<String>,

    /// The header X-Scope-OrgID for the second server
    #[arg(long, value_name = "TENANT")]
    tenant_b: Option<String>,

    /// Compare the result of this PromQL query instead. $range becomes the time range, $selector
    /// the matchers of each side. Can be repeated
    #[arg(long, value_name = "PROMQL")]
    query: Vec<String>,

    /// Read such queries from a file, one on each line. An indented line continues a query
    #[arg(long, value_name = "FILE")]
    query_file: Option<PathBuf>,

    /// Maximum number of series to show in each table
    #[arg(long, default_value_t = 10)]
    limit: usize,
}

/// The two servers and the settings that all parts of a comparison need.
#[derive(Debug)]
struct Comparison {
    a: Server,
    b: Server,
    /// The requested time range, in seconds since the Unix epoch.
    start: f64,
    end: f64,
    /// `--lag` in seconds.
    lag: f64,
    tolerance: Tolerance,
    quantile_tolerance: Tolerance,
    ignored_labels: BTreeSet<String>,
    ignored_metrics: Vec<String>,
}

/// The exit code after an error.
pub(crate) const FAILURE: u8 = Outcome::Undecided as u8;

const CREDENTIALS_HELP: &str = "\
Credentials come from the environment; for the second server, write B in place of A:
  SPANMILL_A_TOKEN                            a bearer token
  SPANMILL_A_USERNAME, SPANMILL_A_PASSWORD    basic authentication
  SPANMILL_A_CA_FILE                          CA certificates in place of the system's
  SPANMILL_A_CERT_FILE, SPANMILL_A_KEY_FILE   a client certificate";

/// Labels that name the writer of a series: a generator of Tempo, a Collector, and the component
/// of a Collector that made the metric.
const WRITER_LABELS: [&str; 5] = [
    "__metrics_gen_instance",
    "collector_instance_id",
    "otel_scope_name",
    "otel_scope_schema_url",
    "otel_scope_version",
];

impl Comparison {
    fn new(args: &Args) -> anyhow::Result<Self> {
        ensure!(
            args.range >= Duration::from_secs(1),
            "--range must be at least 1s"
        );
        let end = match args.end {
            Some(end) => end.duration_since(UNIX_EPOCH)?,
            None => Duration::from_nanos(Clock::system().unix_nanos()),
        };
        ensure!(args.range < end, "--range must begin after the year 1970");
        let server = |name, url: &str, tenant: &Option<String>, selector: &Option<Selector>| {
            let selector = selector.clone().unwrap_or_default();
            Server::new(name, url, tenant.clone(), selector, |variable| {
                std::env::var(variable).ok()
            })
        };
        let a = server("A", &args.url_a, &args.tenant_a, &args.selector_a)?;
        let b = server("B", &args.url_b, &args.tenant_b, &args.selector_b)?;
        if a.has_same_series_as(&b) {
            bail!(
                "both sides are the same series. If both systems write to this server, tell them \
                 apart with --selector-a and --selector-b, or with --tenant-a and --tenant-b"
            );
        }
        let mut ignored_labels = BTreeSet::from(WRITER_LABELS.map(str::to_owned));
        ignored_labels.extend(args.ignore_label.iter().map(|name| name.trim().to_owned()));
        ignored_labels.extend(a.selector.labels_that_differ(&b.selector));
        Ok(Self {
            a,
            b,
            start: (end.as_secs() - args.range.as_secs()) as f64,
            end: end.as_secs() as f64,
            lag: args.lag.as_secs_f64(),
            tolerance: args.tolerance,
            quantile_tolerance: args.quantile_tolerance,
            ignored_labels,
            ignored_metrics: args.ignore_metric.clone(),
        })
    }
}

/// Runs the command and returns the report and the exit code.
pub(crate) async fn run(args: &Args) -> anyhow::Result<(String, ExitCode)> {
    let comparison = Comparison::new(args)?;
    let mut queries = args.query.clone();
    if let Some(file) = &args.query_file {
        queries.extend(own_queries::read(file)?);
    }
    let mut report = Report::new(args.limit);
    let servers = [&comparison.a, &comparison.b];
    for server in servers {
        report.line(&format!("{}  {server}", server.name));
    }
    if queries.is_empty() {
        generated_metrics::compare(&comparison, &mut report).await?;
    }
    for query in &queries {
        own_queries::compare(&comparison, query, &mut report).await?;
    }
    for server in servers {
        for warning in server.warnings() {
            let name = server.name;
            report.doubt(format!(
                "The results of {name} may be incomplete. It warned: {warning}"
            ));
        }
    }
    let (outcome, text) = report.finish();
    Ok((text, ExitCode::from(outcome as u8)))
}
