//! `spanmillctl red`: shows the RED metrics (rate, errors, duration) of each service.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::bail;
use api::services::{RequestStats, ServiceResponse, ServicesResponse};
use clap::ValueEnum;
use reqwest::Url;

use crate::api_client::{ApiClient, UnknownPath, parse, pretty};

mod scrape;
mod service_tables;
mod two_scrapes;

/// Shows requests, errors and latencies of each service
///
/// The numbers cover the last 30 to 60 seconds and all nodes of a cluster. With SERVICE the
/// command shows that service's endpoints, callers and callees.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// A service, database or external system, by its name
    #[arg(conflicts_with = "interval")]
    service: Option<String>,

    /// Spanmill's HTTP API
    #[arg(long, default_value = "http://127.0.0.1:3200")]
    url: String,

    /// The tenant, if there are several
    #[arg(long)]
    tenant: Option<String>,

    /// Print spanmill's answer as JSON
    #[arg(long, conflicts_with = "interval")]
    json: bool,

    /// Measure during this time: scrape the series of one node twice
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    interval: Option<Duration>,

    /// How long to wait for the first series
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = humantime::parse_duration)]
    wait: Duration,

    /// Which spans count as requests
    #[arg(long, value_enum, default_value = "served")]
    kinds: Kinds,
}

/// The kinds of spans that count as requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kinds {
    /// Requests that the service received: SERVER and CONSUMER spans
    Served,
    /// Every span. Without SERVICE, this scrapes the series of one node twice
    All,
}

/// The path of the API for all services of a tenant.
const SERVICES: &str = "/api/v1/services";
/// The path of the API for one service.
const SERVICE: &str = "/api/v1/service";

/// The shortest period, in seconds, whose rates are shown. Right after the first spans, rates are
/// not meaningful.
const SHORTEST_PERIOD_SECONDS: f64 = 3.0;
/// The interval between requests while there are no series yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args) -> anyhow::Result<String> {
    let client = ApiClient::new(&args.url, args.tenant.as_deref())?;
    let needs_answer = args.json || args.service.is_some();
    if args.interval.is_some() || args.kinds == Kinds::All && !needs_answer {
        return two_scrapes::run(&client, args).await;
    }
    let services = match services(&client, args).await {
        Err(error) if error.is::<UnknownPath>() && !needs_answer => {
            return two_scrapes::run(&client, args).await;
        }
        Err(error) if error.is::<UnknownPath>() => bail!(
            "{} has no {SERVICES}. If the URL ends with the server's http_api_prefix, leave that \
             out. If the server is older than this command, leave out SERVICE and --json",
            args.url
        ),
        services => services?,
    };
    let (body, response) = services;
    let Some(name) = &args.service else {
        return match args.json {
            true => pretty(&body),
            false if response.services.is_empty() => Ok(service_tables::nothing(&response, args)),
            false => Ok(service_tables::services(&response)),
        };
    };
    if response
        .services
        .iter()
        .all(|service| service.name != *name)
    {
        bail!("{}", service_tables::unknown_service(name, &response, args));
    }
    // The host is irrelevant: `Url` only encodes the name.
    let path = Url::parse_with_params(&format!("http://localhost{SERVICE}"), [("name", name)])?;
    let path = format!("{SERVICE}?{}", path.query().unwrap_or_default());
    let body = client.get(&path).await?;
    if args.json {
        return pretty(&body);
    }
    let response: ServiceResponse = parse(&body, &args.url, SERVICE)?;
    Ok(service_tables::service(&response, args.kinds))
}

/// Requests all services until there are meaningful rates, or `--wait` is over. Returns the body
/// of the response and the parsed response.
async fn services(client: &ApiClient, args: &Args) -> anyhow::Result<(String, ServicesResponse)> {
    let mut waiting = WaitForSeries::new(args.wait);
    loop {
        let body = client.get(SERVICES).await?;
        let response: ServicesResponse = parse(&body, &args.url, SERVICES)?;
        let is_idle = |requests: &RequestStats| requests.per_second == 0.0;
        let has_rates = response.period_seconds >= SHORTEST_PERIOD_SECONDS
            || response.services.iter().all(|of| is_idle(&of.requests));
        if !response.services.is_empty() && has_rates || !waiting.pause().await {
            return Ok((body, response));
        }
    }
}

/// Polling for the first series, for at most `--wait`.
struct WaitForSeries {
    started: Instant,
    wait: Duration,
    has_printed: bool,
}

impl WaitForSeries {
    fn new(wait: Duration) -> Self {
        Self {
            started: Instant::now(),
            wait,
            has_printed: false,
        }
    }

    /// Sleeps until the next request; the first time, also prints a message. Returns `false`
    /// without sleeping if the time is over.
    async fn pause(&mut self) -> bool {
        if self.started.elapsed() >= self.wait {
            return false;
        }
        if !self.has_printed {
            self.has_printed = true;
            let _ = writeln!(std::io::stderr(), "waiting for the first series ...");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        true
    }
}

#[cfg(test)]
mod tests;
