//! `spanmillctl usage` shows the usage of a month, for invoices.

use anyhow::ensure;
use api::usage::{MissingUsage, PlanPeriod, TenantUsageResponse, Usage, UsageResponse};

use crate::api_client::{ApiClient, Request, is_not_found, path};
use crate::options::Output;
use crate::text_table::{Table, or_dash, progress};

/// Shows the spans, bytes, series, plans, samples and suspended days of all tenants in a month, or with --tenant the days of one
///
/// Generators store these numbers periodically, by default once an hour. The report says up to when it is complete.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    output: Output,

    /// The month in UTC [default: the current one]
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<String>,

    /// Print all tenants as CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,

    /// Also list the customers without spans
    #[arg(long)]
    include_idle: bool,
}

/// Runs the command and returns the text to print.
pub(crate) async fn run(
    args: &Args,
    has_tenant: bool,
    client: &ApiClient,
) -> anyhow::Result<String> {
    ensure!(
        !(has_tenant && args.csv),
        "--csv lists all tenants: remove --tenant and SPANMILL_TENANT"
    );
    ensure!(
        !(has_tenant && args.include_idle),
        "--include-idle lists all tenants: remove --tenant and SPANMILL_TENANT"
    );
    let route = match has_tenant {
        true => format!("/api/v1/tenants/{}/usage", client.tenant().await?),
        false => "/api/v1/usage".to_owned(),
    };
    let mut query = vec![("month", args.month.as_deref().unwrap_or_default())];
    // Version 0.2.0 rejects this parameter, also with `false`.
    query.extend(args.include_idle.then_some(("include_idle", "true")));
    let response = client
        .send(&Request::operator(&path(&route, &query)?))
        .await?;
    if has_tenant {
        warn_if_unknown(&response.parse()?, client).await;
        args.output.format(&response, days)
    } else if args.csv {
        args.output.format(&response, |report: &UsageResponse| {
            for missing in &report.missing {
                progress(&missing.describe());
            }
            report.to_csv()
        })
    } else {
        args.output.format(&response, tenants)
    }
}

/// Warns if a report is empty because its tenant does not exist. The route has status 200 for any id.
async fn warn_if_unknown(report: &TenantUsageResponse, client: &ApiClient) {
    if !report.days.is_empty() {
        return;
    }
    let tenant = &report.tenant;
    let request = Request::operator(&format!("/api/v1/tenants/{tenant}"));
    if client
        .send(&request)
        .await
        .is_err_and(|it| is_not_found(&it))
    {
        progress(&format!(
            "warning: the tenant {tenant} is unknown or deleted. Check its id."
        ));
    }
}

fn days(report: &TenantUsageResponse) -> String {
    let days = report.days.iter();
    let mut rows = Vec::from_iter(days.map(|it| {
        (
            it.date.as_str(),
            it.usage,
            it.plan.clone().unwrap_or_default(),
            u64::from(it.is_suspended),
        )
    }));
    rows.push((
        "total",
        report.usage,
        PlanPeriod::describe(&report.plans),
        report.suspended_days,
    ));
    table(
        &report.month,
        "DAY",
        &rows,
        &[report.completeness.describe()],
    )
}

fn tenants(report: &UsageResponse) -> String {
    let tenants = report.tenants.iter();
    let rows = Vec::from_iter(tenants.map(|it| {
        (
            it.tenant.as_str(),
            it.usage,
            PlanPeriod::describe(&it.plans),
            it.suspended_days,
        )
    }));
    // The total is no row, because a tenant can have the id `total`.
    let Usage {
        spans,
        bytes,
        samples,
        native_buckets,
        ..
    } = Usage::total(&report.tenants);
    let mut notes = vec![
        format!(
            "Total: {spans} spans, {bytes} bytes, {samples} samples, {native_buckets} native buckets."
        ),
        report.completeness.describe(),
    ];
    notes.extend(report.missing.iter().map(MissingUsage::describe));
    table(&report.month, "TENANT", &rows, &notes)
}

fn table(month: &str, head: &str, rows: &[(&str, Usage, String, u64)], notes: &[String]) -> String {
    let table = Table::of(rows)
        .left(head, |it| it.0)
        .right("SPANS", |it| it.1.spans)
        .right("BYTES", |it| it.1.bytes)
        .right("MAX SERIES", |it| it.1.max_series)
        .left("PLAN", |it| or_dash(&it.2))
        .right("SAMPLES", |it| it.1.samples)
        .right("NATIVE BUCKETS", |it| it.1.native_buckets)
        .right("SUSPENDED DAYS", |it| it.3);
    format!(
        "Usage in {month} (UTC)\n{}\n{}\n",
        table.text(),
        notes.join("\n")
    )
}
