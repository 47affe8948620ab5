//! `spanmillctl red`: shows the RED metrics (rate, errors, duration) of each service.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::bail;
use api::services::{RequestStats, ServiceResponse, ServicesResponse};
use clap::ValueEnum;

use crate::api_client::{ApiClient, Request, Response, is_unknown_path, path};
use crate::options::Output;

mod samples;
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

    /// Only this environment, of a tenant that separates them. Cannot be used with --interval
    #[arg(long, value_name = "NAME", conflicts_with = "interval")]
    environment: Option<String>,

    #[command(flatten)]
    output: Output,

    /// Measure during this time: scrape the series of one node twice. Without the processor requests, this counts by span kind and status alone
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, conflicts_with = "json")]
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
    /// The spans by which work enters a service: outermost SERVER and CONSUMER spans, and roots of jobs
    Served,
    /// Every span, with the processor span-metrics. Without SERVICE, this scrapes the series of one node twice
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
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let needs_answer = args.output.json || args.service.is_some();
    let environment = args.environment.as_deref().unwrap_or_default();
    if !environment.is_empty() && args.kinds == Kinds::All && !needs_answer {
        bail!("--kinds all can only select the environment of one service. Add SERVICE");
    }
    let needs_answer = needs_answer || !environment.is_empty();
    if args.interval.is_some() || args.kinds == Kinds::All && !needs_answer {
        return two_scrapes::run(client, args).await;
    }
    let services = match services(client, args).await {
        Err(error) if is_unknown_path(&error) && !needs_answer => {
            return two_scrapes::run(client, args).await;
        }
        Err(error) if is_unknown_path(&error) => bail!(
            "{} has no {SERVICES}. If the server is older than this command, leave out SERVICE and --json",
            client.server()
        ),
        services => services?,
    };
    let (body, response) = services;
    if response.services.is_empty() || response.verdict.environments.is_empty() {
        crate::status::check_environment(&response.verdict, environment)?;
    }
    let Some(name) = &args.service else {
        return args.output.format(&body, |response: &ServicesResponse| {
            if response.services.is_empty() {
                service_tables::nothing(response, &body.server)
            } else {
                service_tables::services(response)
            }
        });
    };
    if response
        .services
        .iter()
        .all(|service| service.name != *name)
    {
        bail!(
            "{}",
            service_tables::unknown_service(name, &response, &body.server)
        );
    }
    let mut path = path(SERVICE, &[("name", name), ("environment", environment)])?;
    if name.is_empty() {
        // Spans without `service.name` count under the empty name, which `path` leaves out.
        path += if path.contains('?') {
            "&name="
        } else {
            "?name="
        };
    }
    let request = Request::tenant(&path);
    let text = |response: &ServiceResponse| service_tables::service(response, args.kinds);
    args.output.format(&client.send(&request).await?, text)
}

/// Requests all services until there are meaningful rates, or `--wait` is over. Returns the body
/// of the response and the parsed response.
async fn services(client: &ApiClient, args: &Args) -> anyhow::Result<(Response, ServicesResponse)> {
    let mut waiting = WaitForSeries::new(args.wait);
    let environment = args.environment.as_deref().unwrap_or_default();
    let request = Request::tenant(&path(SERVICES, &[("environment", environment)])?);
    loop {
        let body = client.send(&request).await?;
        let response: ServicesResponse = body.parse()?;
        let is_idle = |requests: &RequestStats| requests.per_second == 0.0;
        let has_rates = response.period_seconds >= SHORTEST_PERIOD_SECONDS
            || response.services.iter().all(|of| is_idle(&of.requests));
        // The first verdict lists the environments.
        let is_listed = environment.is_empty() || !response.verdict.environments.is_empty();
        // Once others are listed, an unknown environment fails at once, as an unknown service does.
        let is_unknown =
            !environment.is_empty() && response.verdict.unknown_environment(environment).is_some();
        let is_final = if response.services.is_empty() {
            is_unknown
        } else {
            has_rates
        };
        if is_final && is_listed || !waiting.pause().await {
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
