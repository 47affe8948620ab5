//! Appends a million spans to the log, converts them to blocks, and prints the cost.
//!
//! ```text
//! cargo run --release -p spanmill-span-store --example store_spans -- [--unique] [MILLIONS] [DIRECTORY]
//! ```
//!
//! The spans are like those of spangen's reference profile: 630 bytes, 13 attributes, and 11 attributes of
//! the resource. `--unique` adds values that rarely repeat, as real applications send them.

#![allow(clippy::print_stdout, reason = "a program for developers")]

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use encoding::protobuf::ProtobufWriter;
use model::TenantId;
use otlp::fields::{
    any_value, key_value, request, resource, resource_spans, scope, scope_spans, span, status,
};
use spanmill_span_store::log::record::{PushSummary, Selection};
use spanmill_span_store::{SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TRACES_PER_REQUEST: u64 = 15;
const SPANS_PER_TRACE: u64 = 21;
const START_NS: u64 = 1_766_600_000_000_000_000;
/// The CPU time of a clock tick, in seconds.
const TICK: f64 = 0.01;

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1).peekable();
    let is_unique = arguments.next_if_eq("--unique").is_some();
    let millions: f64 = arguments.next().as_deref().unwrap_or("1").parse()?;
    let scratch = tempfile::tempdir()?;
    let directory = arguments.next().map(PathBuf::from);
    let directory = directory.unwrap_or_else(|| scratch.path().to_owned());
    let config = StoreConfig {
        directory: directory.clone(),
        max_bytes: u64::MAX,
        min_free_bytes: 0,
        fsync: SpanFsync::Never,
    };
    let store = SpanStore::open(config, SpanStoreMetrics::default())?;
    let tenant = TenantId::single();
    let mut random = Random(7);
    let spans = (millions * 1e6) as u64;
    let (mut sent, mut bytes, mut log_cpu) = (0, 0, 0.0);
    while sent < spans {
        let now_ns = START_NS + sent * 50_000;
        let request = request(&mut random, now_ns, is_unique)?;
        let summary = PushSummary {
            arrival_ns: now_ns,
            selection: Selection::ALL,
            spans: (TRACES_PER_REQUEST * SPANS_PER_TRACE) as u32,
            first_start_ns: now_ns,
            last_end_ns: now_ns + 1_000_000_000,
        };
        let before = thread_seconds()?;
        anyhow::ensure!(store.append(&tenant, &summary, &request, &[], 128 << 20));
        log_cpu += thread_seconds()? - before;
        sent += TRACES_PER_REQUEST * SPANS_PER_TRACE;
        bytes += request.len() as u64;
    }
    let (before, memory) = (cpu_seconds()?, peak_memory()?);
    store.convert_all()?;
    let convert_cpu = cpu_seconds()? - before;
    let per_million = 1e6 / sent as f64;
    println!(
        "spans                      {sent} of {} bytes",
        bytes / sent
    );
    println!(
        "append                     {:.2} CPU s per million",
        log_cpu * per_million
    );
    println!(
        "convert                    {:.2} CPU s per million",
        convert_cpu * per_million
    );
    println!(
        "peak memory                {} MB, {memory} MB before the conversion",
        peak_memory()?
    );
    println!(
        "blocks                     {:.1} bytes per span",
        size(&directory)? as f64 / sent as f64
    );
    Ok(())
}

fn size(path: &Path) -> anyhow::Result<u64> {
    if path.is_file() {
        return Ok(fs::metadata(path)?.len());
    }
    fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}

fn cpu_seconds() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().context("stat")?;
    let times = fields.split_whitespace().skip(11).take(2);
    let ticks: Result<Vec<f64>, _> = times.map(str::parse).collect();
    Ok(ticks?.iter().sum::<f64>() * TICK)
}

fn thread_seconds() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanoseconds: f64 = stat.split(' ').next().context("schedstat")?.parse()?;
    Ok(nanoseconds / 1e9)
}

/// Returns the peak of the memory in use, in MB.
fn peak_memory() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next());
    Ok(kilobytes.context("VmHWM")?.parse::<u64>()? / 1024)
}

/// Makes random numbers: xorshift.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, end: u64) -> u64 {
        (self.next() >> 16) % end
    }
}

/// A span before its request is written.
struct PlannedSpan {
    service: u64,
    trace_id: [u8; 16],
    id: u64,
    parent: u64,
    start_ns: u64,
    duration_ns: u64,
}

/// Makes a request: a resource message for each service, with its spans.
fn request(random: &mut Random, now_ns: u64, is_unique: bool) -> anyhow::Result<Vec<u8>> {
    let mut spans = Vec::new();
    for _ in 0..TRACES_PER_REQUEST {
        let high = random.next().to_be_bytes();
        let low = random.next().to_be_bytes();
        let trace_id: [u8; 16] = [high, low].concat().try_into().unwrap_or_default();
        let mut ids: Vec<u64> = Vec::new();
        for number in 0..SPANS_PER_TRACE {
            let parent = match number {
                0 => 0,
                _ => ids.get(random.below(number) as usize).copied().unwrap_or(0),
            };
            ids.push(random.next());
            spans.push(PlannedSpan {
                service: random.below(60),
                trace_id,
                id: ids.last().copied().unwrap_or(1),
                parent,
                start_ns: now_ns + number * 3_000_000 + random.below(1_000_000),
                duration_ns: 1_000_000 + random.below(200_000_000),
            });
        }
    }
    spans.sort_by_key(|span| span.service);
    let mut out = ProtobufWriter::default();
    for spans in spans.chunk_by(|a, b| a.service == b.service) {
        let service = spans.first().map_or(0, |span| span.service);
        let resource_spans = out.open(request::RESOURCE_SPANS);
        let resource = out.open(resource_spans::RESOURCE);
        for (key, value) in [
            ("service.name", format!("service-{service:02}")),
            ("service.namespace", "reference".into()),
            ("service.version", "1.24.3".into()),
            (
                "service.instance.id",
                format!("5f0c1e8a-7d1b-4a5c-9d44-{service:012}"),
            ),
            ("host.name", format!("node-{}", service % 8)),
            (
                "k8s.pod.name",
                format!("service-{service:02}-7d9f8b6c5-x2v{service:02}"),
            ),
            ("k8s.namespace.name", "reference".into()),
            ("k8s.deployment.name", format!("service-{service:02}")),
            ("telemetry.sdk.language", "java".into()),
            ("telemetry.sdk.name", "opentelemetry".into()),
            ("telemetry.sdk.version", "1.44.1".into()),
        ] {
            text(&mut out, resource::ATTRIBUTES, key, &value)?;
        }
        out.close(resource)?;
        let scope_spans = out.open(resource_spans::SCOPE_SPANS);
        let scope = out.open(scope_spans::SCOPE);
        out.bytes(scope::NAME, b"io.opentelemetry.tomcat-10.0", false);
        out.bytes(scope::VERSION, b"2.10.0-alpha", false);
        out.close(scope)?;
        for planned in spans {
            span(&mut out, random, planned, is_unique)?;
        }
        out.close(scope_spans)?;
        out.close(resource_spans)?;
    }
    Ok(out.finish())
}

fn span(
    out: &mut ProtobufWriter,
    random: &mut Random,
    planned: &PlannedSpan,
    is_unique: bool,
) -> anyhow::Result<()> {
    let (route, is_client) = (random.below(45), planned.id.is_multiple_of(2));
    let status = if random.below(16) == 0 { 504 } else { 200 };
    let span = out.open(scope_spans::SPANS);
    out.bytes(span::TRACE_ID, &planned.trace_id, false);
    out.bytes(span::SPAN_ID, &planned.id.to_be_bytes(), false);
    if planned.parent != 0 {
        out.bytes(span::PARENT_SPAN_ID, &planned.parent.to_be_bytes(), false);
    }
    let name = format!("GET /api/resources/{route}/{{id}}");
    out.bytes(span::NAME, name.as_bytes(), false);
    out.varint(span::KIND, if is_client { 3 } else { 2 }, false);
    out.fixed64(span::START_TIME_UNIX_NANO, planned.start_ns, false);
    out.fixed64(
        span::END_TIME_UNIX_NANO,
        planned.start_ns + planned.duration_ns,
        false,
    );
    let peer = random.below(60);
    text(out, span::ATTRIBUTES, "http.request.method", "GET")?;
    if is_client {
        let url = format!("http://service-{peer:02}.svc:8080/internal/calls/{route}");
        text(out, span::ATTRIBUTES, "url.full", &url)?;
        text(
            out,
            span::ATTRIBUTES,
            "peer.service",
            &format!("service-{peer:02}"),
        )?;
        text(out, span::ATTRIBUTES, "network.transport", "tcp")?;
        number(out, "http.request.body.size", 512)?;
    } else {
        text(
            out,
            span::ATTRIBUTES,
            "http.route",
            &format!("/api/resources/{route}/{{id}}"),
        )?;
        text(
            out,
            span::ATTRIBUTES,
            "url.path",
            &format!("/api/resources/{route}/5f2c"),
        )?;
        text(out, span::ATTRIBUTES, "url.scheme", "https")?;
        text(
            out,
            span::ATTRIBUTES,
            "user_agent.original",
            "Java-http-client/21.0.2",
        )?;
    }
    number(out, "http.response.status_code", status)?;
    number(out, "http.response.body.size", 100 + random.below(4000))?;
    let address = format!("10.42.{}.{}", peer % 8, peer + 10);
    text(out, span::ATTRIBUTES, "network.peer.address", &address)?;
    text(
        out,
        span::ATTRIBUTES,
        "server.address",
        &format!("service-{peer:02}.reference.svc"),
    )?;
    number(out, "server.port", 8080)?;
    number(out, "thread.id", route % 16)?;
    text(
        out,
        span::ATTRIBUTES,
        "thread.name",
        &format!("http-nio-8080-exec-{:02}", route % 16),
    )?;
    if is_unique {
        unique_attributes(out, random, is_client)?;
    }
    let outcome = out.open(span::STATUS);
    out.varint(status::CODE, if status == 504 { 2 } else { 0 }, false);
    out.close(outcome)?;
    out.close(span)?;
    Ok(())
}

/// Adds the id of an order and a port; to a server span also a user, an address and a request id of 128 bits.
fn unique_attributes(
    out: &mut ProtobufWriter,
    random: &mut Random,
    is_client: bool,
) -> anyhow::Result<()> {
    text(
        out,
        span::ATTRIBUTES,
        "url.query",
        &format!("order={}", random.below(100_000_000)),
    )?;
    number(out, "network.peer.port", 32_768 + random.below(28_000))?;
    if is_client {
        return Ok(());
    }
    text(
        out,
        span::ATTRIBUTES,
        "user.id",
        &format!("user-{}", random.below(1_000_000)),
    )?;
    let address = std::net::Ipv4Addr::from(random.next() as u32);
    text(
        out,
        span::ATTRIBUTES,
        "client.address",
        &address.to_string(),
    )?;
    let id = format!("{:016x}{:016x}", random.next(), random.next());
    text(out, span::ATTRIBUTES, "request.id", &id)
}

fn text(out: &mut ProtobufWriter, field: u32, key: &str, value: &str) -> anyhow::Result<()> {
    let attribute = out.open(field);
    out.bytes(key_value::KEY, key.as_bytes(), false);
    let any = out.open(key_value::VALUE);
    out.bytes(any_value::STRING_VALUE, value.as_bytes(), true);
    out.close(any)?;
    out.close(attribute)?;
    Ok(())
}

fn number(out: &mut ProtobufWriter, key: &str, value: u64) -> anyhow::Result<()> {
    let attribute = out.open(span::ATTRIBUTES);
    out.bytes(key_value::KEY, key.as_bytes(), false);
    let any = out.open(key_value::VALUE);
    out.varint(any_value::INT_VALUE, value, true);
    out.close(any)?;
    out.close(attribute)?;
    Ok(())
}
