//! Computes rates from two scrapes of one node, as Prometheus' `rate()` does. Used for `--interval`,
//! for `--kinds all`, and for servers without `/api/v1/services`.

use std::time::{Duration, Instant};

use super::scrape::{Scrape, Services};
use super::{Args, Kinds, WaitForSeries, service_tables};
use crate::api_client::{ApiClient, Request};

/// The path of the generated series.
const PATH: &str = "/metrics/generated";

/// The time between the scrapes if `--interval` is not given.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);

/// Scrapes twice and returns the text to print.
pub(super) async fn run(client: &ApiClient, args: &Args) -> anyhow::Result<String> {
    let interval = args.interval.unwrap_or(DEFAULT_INTERVAL);
    let first = first_scrape(client, args).await?;
    let started = Instant::now();
    tokio::time::sleep(interval).await;
    let second = scrape(client, args.kinds).await?;
    let elapsed = started.elapsed();
    if second.is_empty() {
        return Ok(nothing(&client.server()));
    }
    let caveat = if args.kinds == Kinds::All && second.has_only_requests() {
        "(only requests are counted: --kinds all needs the processor span-metrics)\n"
    } else {
        ""
    };
    let between = Services::between(&first, &second);
    if !first.is_empty() && !between.is_idle() {
        return Ok(service_tables::rates(&between, elapsed) + caveat);
    }
    let note = if first.is_empty() {
        "the first series have only just appeared".to_owned()
    } else {
        let interval = humantime::format_duration(interval);
        format!("no requests in the last {interval}")
    };
    let totals = Services::between(&Scrape::default(), &second);
    Ok(service_tables::totals(&totals, &note) + caveat)
}

/// Scrapes until there are series or `--wait` is over.
async fn first_scrape(client: &ApiClient, args: &Args) -> anyhow::Result<Scrape> {
    let mut waiting = WaitForSeries::new(args.wait);
    loop {
        let scrape = scrape(client, args.kinds).await?;
        if !scrape.is_empty() || !waiting.pause().await {
            return Ok(scrape);
        }
    }
}

async fn scrape(client: &ApiClient, kinds: Kinds) -> anyhow::Result<Scrape> {
    let response = client.send(&Request::below_prefix(PATH)).await?;
    Ok(Scrape::read(&response.body, kinds)?)
}

fn nothing(url: &str) -> String {
    format!(
        "No request series at {url} yet.\n\
         Are spans arriving? \"spangen --duration 1m\" sends some. Series appear with the first \
         SERVER or CONSUMER span;\n\
         --kinds all shows every span, --tenant NAME those of one tenant.\n"
    )
}
