//! A soak test that measures how tenants affect each other, in a process with 512 MiB of memory.
//!
//! `make soak` runs it against optimized programs. It fails if a span is not accounted for. Performance
//! has goals, but no limits to pass, because machines differ:
//!
//! - The p99 latency of other tenants is at most twice that without a noisy tenant, and they lose no spans.
//! - A process that receives five times its capacity accepts at least 70 % of its capacity, and clients can retry the rest.

use std::io::Write as _;
use std::process::ExitCode;
use std::slice;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Parser, ValueEnum};
use futures_util::future::try_join_all;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::json;
use spanmill_integration::Spanmill;
use spanmill_integration::cgroup::Cgroup;
use spanmill_integration::slow_clients::{Slow, keep_holding};
use spanmill_integration::spangen::{Report, Spangen, Spans};

const MEMORY: u64 = 512 << 20;

/// The discard reason for spans that waited until they were too old.
const LATE: &str = "outside_metrics_ingestion_slack";

/// The number of quiet tenants.
const QUIET: [&str; 3] = ["quiet-1", "quiet-2", "quiet-3"];

/// The arguments of spangen for a quiet tenant. Its rate is below its limit of 2 MB per second.
/// Requests are small, so that there are enough of them for a p99. They are not retried, so a
/// rejected request counts as lost.
const QUIET_ARGUMENTS: [&str; 6] = [
    "--profile=reference",
    "--rate=1000",
    "--batch=20",
    "--series=5000",
    "--retry-for=0s",
    "--timeout=60s",
];

/// The number of tenants that together send five times the capacity.
const OVERLOADING: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Measures fairness between tenants, with the programs in SPANMILL_BIN_DIR.
#[derive(Clone, Debug, Parser)]
struct Args {
    /// Scenarios to run
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "beside,overload"
    )]
    only: Vec<Section>,

    /// Duration of each scenario
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = humantime::parse_duration)]
    duration: Duration,

    /// Limit the overloaded process to this number of CPUs, such as 0.3, instead of pinning it to
    /// one. A small number leaves enough CPU for clients that send five times its capacity
    #[arg(long, value_name = "NUMBER")]
    quota: Option<f64>,

    /// Timeout of the overloading clients. SDKs use 10s
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration)]
    patience: Duration,

    /// Requests in flight on each of the 100 connections of the overloading clients. A collector
    /// has 10
    #[arg(long, value_name = "N", default_value_t = 40)]
    in_flight: u32,
}

impl Args {
    /// Returns the duration, or a part of it, as an argument for spangen.
    fn duration_argument(&self, most: Duration) -> String {
        format!("--duration={}ms", self.duration.min(most).as_millis())
    }
}

/// The scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Quiet tenants and a noisy one, with all CPUs.
    Beside,
    /// Five times the capacity, with one CPU or a part of one.
    Overload,
}

#[tokio::main]
async fn main() -> ExitCode {
    match measure(Args::parse()).await {
        Ok(table) => {
            // A closed stdout is not an error here.
            let _ = write!(std::io::stdout(), "{table}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The variants of the noisy tenant.
struct Noise {
    name: &'static str,
    arguments: &'static [&'static str],
    /// Whether other clients hold connections at the same time.
    has_slow_clients: bool,
}

const NOISES: [Noise; 4] = [
    Noise {
        name: "no other tenant",
        arguments: &[],
        has_slow_clients: false,
    },
    Noise {
        name: "one at ten times its rate",
        // It continues after a temporary rejection.
        arguments: &[
            "--profile=reference",
            "--rate=31746",
            "--in-flight=64",
            "--retry-for=0s",
        ],
        has_slow_clients: false,
    },
    // A span with a new label set creates 17 series.
    Noise {
        name: "one with a million new series a minute",
        arguments: &["--profile=reference", "--rate=1000", "--series=20000000"],
        has_slow_clients: false,
    },
    Noise {
        name: "6,000 slow connections",
        arguments: &[],
        has_slow_clients: true,
    },
];

async fn measure(args: Args) -> anyhow::Result<String> {
    let mut table = machine();
    if args.only.contains(&Section::Beside) {
        table.push_str(&noises(&args).await?);
    }
    if args.only.contains(&Section::Overload) {
        table.push_str(&overload(&args).await?);
    }
    Ok(table)
}

async fn noises(args: &Args) -> anyhow::Result<String> {
    let mut table = format!(
        "\n{:42}{:>10}{:>10}{:>7}{:>13}{:>10}{:>8}{:>9}\n",
        "3 quiet tenants of 1,000 spans/s, and",
        "quiet p50",
        "quiet p99",
        "lost",
        "noisy: OK",
        "rejected",
        "killed",
        "peak MiB"
    );
    for noise in NOISES {
        eprintln!("quiet tenants and {}", noise.name);
        let row = beside(&noise, args).await?;
        let of_noisy = |of: fn(&Report) -> u64| row.noisy.as_ref().map_or(0, of);
        table.push_str(&format!(
            "{:42}{}{:>13}{:>10}{:>8}{:>9}\n",
            noise.name,
            effect_on_quiet_tenants(&row.quiet),
            of_noisy(|report| report.spans.accepted),
            of_noisy(|report| report.spans.refused),
            row.end.killed,
            row.end.peak_mib,
        ));
    }
    Ok(table)
}

/// Describes the machine and its load from other work.
fn machine() -> String {
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    format!("{processors} processors, load {load} before it begins\n")
}

/// The effect on quiet tenants: the median and p99 of the slowest one, and the lost spans of all.
fn effect_on_quiet_tenants(quiet: &[Report]) -> String {
    let slowest = |of: fn(&Report) -> f64| quiet.iter().map(of).fold(0.0, f64::max) * 1e3;
    let lost = |report: &Report| report.spans.sent - report.spans.accepted;
    format!(
        "{:>7.1} ms{:>7.1} ms{:>7}",
        slowest(|report| report.push_seconds.p50),
        slowest(|report| report.push_seconds.p99),
        quiet.iter().map(lost).sum::<u64>(),
    )
}

/// Formats the reports of quiet tenants that ran together with a noisy one.
struct Beside {
    quiet: Vec<Report>,
    noisy: Option<Report>,
    end: End,
}

/// Describes a process at its end.
struct End {
    killed: u64,
    peak_mib: u64,
}

/// Starts a process in which each tenant has this number of filters.
async fn start(cgroup: &Cgroup, rate: u64, filters: usize) -> anyhow::Result<Spanmill> {
    let filter = |number| {
        let name = format!(".*-exec-[a-z]+{number}$");
        let attributes = json!([{"key": "span.thread.name", "value": name}]);
        json!({"exclude": {"match_type": "regex", "attributes": attributes}})
    };
    let filters: Vec<_> = (0..filters).map(filter).collect();
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {"defaults": {
            "ingestion": {"rate_limit_bytes": rate, "burst_size_bytes": rate},
            "metrics_generator": {
                "processors": ["span-metrics"],
                "collection_interval": "15s",
                "processor": {"span_metrics": {"filter_policies": filters}},
            },
        }},
    })
    .to_string();
    let spanmill = Spanmill::builder().config(&config).start();
    let within = cgroup.within(spanmill);
    within.await.context("spanmill did not start")
}

/// The responses that a tenant got for all its spans.
type TenantReports<'a> = (&'a str, &'a [Report]);

/// Stops the process, and checks that it counted exactly the spans that it accepted from each
/// tenant.
async fn stop(
    spanmill: Spanmill,
    cgroup: &Cgroup,
    reports_by_tenant: &[TenantReports<'_>],
) -> anyhow::Result<End> {
    let end = End {
        killed: cgroup.killed()?,
        peak_mib: spanmill.peak_resident_bytes()? >> 20,
    };
    let ledger = spanmill.ledger().await?;
    for (tenant, reports) in reports_by_tenant {
        // Spans that waited until they were too old are accepted, but not counted.
        let taken = ledger.counted(tenant, "span-metrics") + ledger.discarded(tenant, LATE);
        let spans = Spans::sum(reports);
        let is_sure = spans.unknown == 0 || !QUIET.contains(tenant);
        ensure!(
            is_sure,
            "tenant {tenant} got no response to some requests: {reports:?}"
        );
        let may_be = spans.counted();
        ensure!(
            may_be.contains(&taken),
            "tenant {tenant}: {taken} spans were accepted, but its responses say {may_be:?}: {reports:?}"
        );
    }
    spanmill.stop().await?;
    Ok(end)
}

async fn beside(noise: &Noise, args: &Args) -> anyhow::Result<Beside> {
    let duration = &*args.duration_argument(Duration::MAX);
    let cgroup = Cgroup::new(MEMORY, None).context("this needs the right to create cgroups")?;
    let spanmill = start(&cgroup, 2_000_000, 0).await?;
    let endpoint = spanmill.otlp_grpc();
    let noisy = match noise.arguments {
        [] => None,
        some => {
            let arguments = [some, &[duration]].concat();
            Some(Spangen::start(&endpoint, "noisy", &arguments)?)
        }
    };
    let arguments = [&QUIET_ARGUMENTS[..], &[duration]].concat();
    let url = spanmill.otlp_http();
    let slow = Slow::ALL.iter().filter(|_| noise.has_slow_clients);
    let slow = slow.map(|how| keep_holding(&url, *how, args.duration));
    let (quiet, _) = tokio::try_join!(reports(&endpoint, &QUIET, &arguments), try_join_all(slow))?;
    let noisy = match noisy {
        Some(noisy) => Some(noisy.report().await?),
        None => None,
    };
    for report in &quiet {
        let spans = &report.spans;
        ensure!(
            spans.accepted == spans.sent,
            "a quiet tenant lost spans: {report:?}"
        );
    }
    let mut reports_by_tenant: Vec<TenantReports<'_>> =
        QUIET.into_iter().zip(quiet.chunks(1)).collect();
    reports_by_tenant.extend(
        noisy
            .iter()
            .map(|report| ("noisy", slice::from_ref(report))),
    );
    let end = stop(spanmill, &cgroup, &reports_by_tenant).await?;
    Ok(Beside { quiet, noisy, end })
}

/// Measures the accepted rate under overload, compared with that of clients that send as fast as
/// they get responses. Also measures the effect on quiet tenants.
async fn overload(args: &Args) -> anyhow::Result<String> {
    /// A rate limit in bytes per second that is never reached.
    const RATE: u64 = 1_000_000_000;
    /// The number of filters. They make spans so expensive that clients can send five times the
    /// capacity with the same number of CPUs.
    const FILTERS: usize = 60;

    // The reference measurement takes at most a minute.
    let for_a_minute = &args.duration_argument(Duration::from_secs(60));
    let duration = &args.duration_argument(Duration::MAX);
    let cgroup = Cgroup::new(MEMORY, args.quota)?;
    let spanmill = match args.quota {
        Some(_) => start(&cgroup, RATE, 0).await?,
        None => {
            let all = sched_getaffinity(None)?;
            let (one, others) = split_off_one_cpu(&all)?;
            // Processes that this thread starts run on the same CPU.
            sched_setaffinity(None, &one)?;
            let spanmill = start(&cgroup, RATE, FILTERS).await?;
            sched_setaffinity(None, &others)?;
            spanmill
        }
    };
    let endpoint = spanmill.otlp_grpc();

    let quiet_arguments = [&QUIET_ARGUMENTS[..], &[for_a_minute]].concat();
    eprintln!("3 tenants of 1,000 spans/s beside five clients as fast as they are answered");
    let arguments = [
        "--profile=reference",
        "--rate=max",
        "--timeout=60s",
        for_a_minute,
    ];
    let process = spanmill.pid()?;
    let begun = processor_seconds(process)?;
    let (quiet_answered, answered) = tokio::try_join!(
        reports(&endpoint, &QUIET, &quiet_arguments),
        reports(&endpoint, &OVERLOADING, &arguments),
    )?;
    let cpu_answered = processor_seconds(process)? - begun;
    // A span in a small request costs more, so both measurements use the same size of requests.
    let taken = |five: &[Report], quiet: &[Report]| -> f64 {
        let reports = five.iter().chain(quiet);
        reports.map(|report| report.accepted_per_second).sum()
    };
    let most = taken(&answered, &quiet_answered);

    eprintln!("3 tenants of 1,000 spans/s");
    let before = reports(&endpoint, &QUIET, &quiet_arguments).await?;

    eprintln!("the same beside five that send {most:.0} spans/s each");
    let rate = format!("--rate={most:.0}");
    let patience = format!("--timeout={}ms", args.patience.as_millis());
    let in_flight = format!("--in-flight={}", args.in_flight);
    // Clients neither retry nor wait long for responses, so that the load does not depend on the
    // responses.
    let arguments = [
        "--profile=reference",
        "--connections=100",
        &in_flight,
        &patience,
        "--retry-for=0s",
        &rate,
        duration,
    ];
    let quiet_arguments = [&QUIET_ARGUMENTS[..], &[duration]].concat();
    let begun = processor_seconds(process)?;
    let (quiet, five) = tokio::try_join!(
        reports(&endpoint, &QUIET, &quiet_arguments),
        reports(&endpoint, &OVERLOADING, &arguments),
    )?;
    let cpu_overloaded = processor_seconds(process)? - begun;

    let of_quiet = by_tenant([&quiet_answered, &before, &quiet]);
    let of_five = by_tenant([&answered, &five]);
    let reports_by_tenant = QUIET.into_iter().zip(&of_quiet);
    let reports_by_tenant = reports_by_tenant.chain(OVERLOADING.into_iter().zip(&of_five));
    let reports_by_tenant: Vec<TenantReports<'_>> = reports_by_tenant
        .map(|(tenant, all)| (tenant, &all[..]))
        .collect();
    let end = stop(spanmill, &cgroup, &reports_by_tenant).await?;

    let all = Spans::sum(&five);
    let sent = (all.sent + Spans::sum(&quiet).sent) as f64 / args.duration.as_secs_f64();
    // The average over the time in which responses arrived.
    let taken = taken(&five, &quiet);
    let for_good = |report: &Report| {
        let reasons = report.reasons.iter();
        let for_good = reasons.filter(|(reason, _)| !reason.starts_with("gave up: "));
        for_good.map(|(_, spans)| spans).sum::<u64>()
    };
    // On a shared machine, the process does not always get its CPU share.
    let per_second = |five: &[Report], quiet: &[Report], cpu: f64| {
        let accepted = Spans::sum(five).accepted + Spans::sum(quiet).accepted;
        accepted as f64 / cpu.max(0.01)
    };
    let of_cpu = per_second(&five, &quiet, cpu_overloaded)
        / per_second(&answered, &quiet_answered, cpu_answered);
    let lost = quiet.iter().flat_map(|report| &report.reasons);
    let lost: String = lost
        .map(|(reason, spans)| format!("lost by quiet tenants: {spans} spans: {reason}\n"))
        .collect();
    Ok(format!(
        "\nwith {} CPUs, whose capacity is {most:.0} spans/s\n\
         {:42}{}\n{:42}{}\n\
         all tenants sent {:.1} times the capacity; accepted: {:.0} % of the capacity \
         ({:.0} % relative to the CPU time of the process)\n\
         spans of the five noisy tenants: {} accepted; {} rejected; {} rejected permanently or \
         without a response; killed: {}; peak MiB: {}\n{lost}",
        args.quota.unwrap_or(1.0),
        "quiet tenants only",
        effect_on_quiet_tenants(&before),
        "quiet tenants and five noisy ones",
        effect_on_quiet_tenants(&quiet),
        sent / most,
        100.0 * taken / most,
        100.0 * of_cpu,
        all.accepted,
        all.refused,
        five.iter().map(for_good).sum::<u64>(),
        end.killed,
        end.peak_mib
    ))
}

/// Returns one CPU, and the others.
fn split_off_one_cpu(all: &CpuSet) -> anyhow::Result<(CpuSet, CpuSet)> {
    let mut processors = (0..CpuSet::MAX_CPU).filter(|number| all.is_set(*number));
    let first = processors.next().context("no processor")?;
    ensure!(processors.next().is_some(), "this needs two processors");
    let (mut one, mut others) = (CpuSet::new(), *all);
    one.set(first);
    others.unset(first);
    Ok((one, others))
}

/// Returns the CPU time of a process in seconds: `utime` and `stime` in
/// <https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html>.
fn processor_seconds(process: u32) -> anyhow::Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("no name in stat")?;
    let times = fields.split_whitespace().skip(11).take(2);
    let ticks: Vec<f64> = times.map(str::parse).collect::<Result<_, _>>()?;
    Ok(ticks.iter().sum::<f64>() / TICKS_PER_SECOND)
}

/// Combines reports of consecutive periods by tenant.
fn by_tenant<const TIMES: usize>(times: [&[Report]; TIMES]) -> Vec<Vec<Report>> {
    let tenants = 0..times.first().map_or(0, |reports| reports.len());
    let of = |tenant| times.iter().filter_map(move |reports| reports.get(tenant));
    tenants
        .map(|tenant| of(tenant).cloned().collect())
        .collect()
}

/// Runs spangen for several tenants at the same time, with the same arguments. Returns their
/// reports.
async fn reports(
    endpoint: &str,
    tenants: &[&str],
    arguments: &[&str],
) -> anyhow::Result<Vec<Report>> {
    let mut running = Vec::new();
    for tenant in tenants {
        // The latency of quiet tenants must not depend on how busy the clients are.
        let start = match QUIET.contains(tenant) {
            true => Spangen::start_before_others,
            false => Spangen::start,
        };
        running.push(start(endpoint, tenant, arguments)?);
    }
    let mut reports = Vec::new();
    for spangen in running {
        reports.push(spangen.report().await?);
    }
    Ok(reports)
}
