//! `spanmillctl missing`: explains why a service is missing from the metrics.

use std::fmt::Write as _;
use std::io::Write as _;
use std::time::{Duration, Instant};

use api::missing_service::{Finding, InspectionProgress, MissingServiceResponse, Verdict};
use clap::builder::NonEmptyStringValueParser;

use crate::api_client::{ApiClient, Request, path};
use crate::options::Output;
use crate::text_table::{Table, missing, printable};

/// The interval between requests for the result.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Explains why a service is missing from the metrics or the map
///
/// Watches the spans of the service for 30 seconds, on all nodes. Then it names each rule that
/// discarded some, with the setting to change.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The attribute service.name of its spans
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    service: String,

    /// Print the result so far after this time
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = humantime::parse_duration)]
    wait: Duration,

    #[command(flatten)]
    output: Output,
}

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let inspect = async |after: &str| {
        let path = path(
            "/api/v1/missing-service",
            &[("name", &args.service), ("after", after)],
        )?;
        let response = client.send(&Request::tenant(&path)).await?;
        anyhow::Ok((response.parse::<MissingServiceResponse>()?, response))
    };
    let started = Instant::now();
    let (mut result, mut response) = inspect("").await?;
    let mut after = String::new();
    // The server keeps a result for minutes. The user may have repaired the service since.
    if let Some(started_ms) = result.started_ms.filter(|_| is_final(&result)) {
        let watched_ms = (result.watched_seconds * 1e3) as i64;
        after = started_ms.saturating_add(watched_ms / 2 + 1).to_string();
        (result, response) = inspect(&after).await?;
    }
    if !is_final(&result) && !args.wait.is_zero() {
        let _ = writeln!(
            std::io::stderr(),
            "watching the spans of {} ...",
            printable(&args.service)
        );
    }
    while !is_final(&result) && started.elapsed() < args.wait {
        tokio::time::sleep(POLL_INTERVAL).await;
        (result, response) = inspect(&after).await?;
    }
    args.output.format(&response, text)
}

fn is_final(result: &MissingServiceResponse) -> bool {
    result.progress == InspectionProgress::Done || result.verdict == Verdict::SilentTenant
}

fn text(result: &MissingServiceResponse) -> String {
    let mut text = summary(result);
    if !result.similar.is_empty() {
        let _ = writeln!(
            text,
            "Similar names that send spans: {}",
            printable(&result.similar.join(", "))
        );
    }
    if let Some(source) = result.tenant_source.as_ref().filter(|_| result.spans == 0) {
        let attributes = printable(&source.attributes.join(", or else "));
        let others = match &source.fallback {
            Some(tenant) => format!("go to {}", printable(tenant)),
            None => "are discarded".to_owned(),
        };
        let _ = writeln!(
            text,
            "From a shared Collector, the resource attribute {attributes} must be {}. Spans without it {others}.\n\
             If the attribute is right, check that the Collector's credential allows this tenant. \
             The distributors' warning `spans not admitted` names the reason.",
            result.tenant
        );
    }
    if result.unnamed_spans > 0 {
        let _ = writeln!(
            text,
            "{} spans had no service.name: set OTEL_SERVICE_NAME.",
            result.unnamed_spans
        );
    }
    Table::of(result.processors.iter().filter(|_| result.spans > 0))
        .left("PROCESSOR", |row| &row.processor)
        .left("STATE", |row| if row.is_on { "on" } else { "off" })
        .right("COUNTED", |row| row.counted)
        .right("OVERFLOWED", |row| row.overflowed)
        .right("WAITING", |row| row.waiting)
        .append_to(&mut text);
    text.extend(result.findings.iter().map(describe));
    Table::of(&result.rejected)
        .left("REJECTED ON ARRIVAL, OF ANY SERVICE", |row| &row.reason)
        .right("SPANS", |row| row.spans)
        .append_to(&mut text);
    missing(&mut text, &result.missing);
    text
}

fn summary(result: &MissingServiceResponse) -> String {
    let service = printable(&result.service);
    let verdict = match result.verdict {
        Verdict::SilentTenant => {
            return format!(
                "No spans of tenant {} have arrived since spanmill started. Check the endpoint, tenant and \
                 credential of the clients.\n",
                result.tenant
            );
        }
        Verdict::NotArrived => format!("No spans of {service} have arrived."),
        Verdict::NotCounted => {
            format!("{service} sends spans, but a processor counts none of them.")
        }
        Verdict::PartlyCounted => format!("{service} sends spans, but some of them do not count."),
        Verdict::Counted => format!("All spans of {service} are counted."),
    };
    format!(
        "{verdict}\nIn {:.0} s, {} spans of this service and {} of others arrived.{}\n",
        result.watched_seconds,
        result.spans,
        result.tenant_spans.saturating_sub(result.spans),
        if is_final(result) {
            ""
        } else {
            " The result is not final: raise --wait."
        },
    )
}

fn describe(finding: &Finding) -> String {
    let Finding {
        processor,
        spans,
        reason,
        ..
    } = finding;
    let kind = if finding.is_problem {
        "Problem"
    } else {
        "Normal"
    };
    let mut lines = vec![finding.what.clone(), finding.advice.clone()];
    for setting in &finding.settings {
        let source = setting.place.as_ref().unwrap_or(&setting.layer);
        lines.push(format!("{} = {} ({source})", setting.path, setting.value));
    }
    if let Some(example) = &finding.example {
        lines.push(format!(
            "Example: {} in trace {}",
            example.name, example.trace_id
        ));
    }
    let mut text = format!("\n{kind}: {reason}, {spans} spans ({processor})\n");
    for line in lines.iter().filter(|line| !line.is_empty()) {
        let _ = writeln!(text, "  {}", printable(line));
    }
    text
}

#[cfg(test)]
mod tests {
    use api::tenants::EffectiveSetting;

    use super::*;

    #[test]
    fn finding_names_the_setting_and_its_place() {
        let setting = EffectiveSetting {
            path: "filter_policies".to_owned(),
            value: "[]".to_owned(),
            place: Some("r.yaml:3".to_owned()),
            ..EffectiveSetting::default()
        };
        let finding = Finding {
            processor: "span-metrics".to_owned(),
            reason: "filtered".to_owned(),
            spans: 7,
            is_problem: true,
            what: "a\nb".to_owned(),
            settings: vec![setting],
            ..Finding::default()
        };
        let want = "\nProblem: filtered, 7 spans (span-metrics)\n  a\\nb\n  filter_policies = [] (r.yaml:3)\n";
        assert_eq!(describe(&finding), want);
    }
}
