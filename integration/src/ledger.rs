//! Checks that every span is accounted for. These equations hold at the end of each test, for every
//! tenant:
//!
//! | Component | Equation |
//! |---|---|
//! | distributor | received = pushed + rejected by reason |
//! | generator, for each processor | received = counted + discarded by reason |
//! | service graphs | received + taken over from other generators = counted + discarded + waiting for the other side of their call |
//! | requests | received = counted + discarded + waiting for other spans of their trace |
//!
//! A reason of the processor `all` applies to each processor, except `local-blocks`: it also stores spans
//! that are too old to be counted. Generators receive at least the spans
//! that distributors pushed, or more, because clients can also push to a generator directly.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};

use crate::exposition::Exposition;

/// Numbers of counted spans by tenant and processor, and of discarded spans by tenant and reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    counted: BTreeMap<(String, String), u64>,
    discarded: BTreeMap<(String, String), u64>,
}

const DISTRIBUTOR_RECEIVED: &str = "spanmill_distributor_spans_received_total";
const PUSHED: &str = "spanmill_distributor_spans_pushed_total";
const REJECTED: &str = "spanmill_distributor_spans_refused_total";
const RECEIVED: &str = "spanmill_generator_spans_received_total";
const COUNTED: &str = "spanmill_generator_spans_counted_total";
const DISCARDED: &str = "spanmill_generator_spans_discarded_total";
const TAKEN_OVER: &str = "spanmill_generator_processor_service_graphs_spans_taken_over_total";
const WAITING: &str = "spanmill_generator_processor_service_graphs_waiting_spans";
const WAITING_REQUESTS: &str = "spanmill_generator_processor_requests_waiting_spans";

/// The log message with which a generator reports its total at the end.
const FINAL_COUNT: &str = "spans counted since the start";

impl Ledger {
    /// Checks the equations on a scrape of a single process. Also checks that its generator received
    /// the spans that its distributor pushed.
    ///
    /// # Errors
    ///
    /// The first tenant and processor whose spans do not add up.
    pub fn check(metrics: &Exposition) -> anyhow::Result<Self> {
        let mut ledger = Self::default();
        for (tenant, metrics) in metrics.by("tenant") {
            ledger
                .check_tenant(&metrics, &tenant)
                .and_then(|()| check_arrival(&metrics))
                .with_context(|| context(&tenant))?;
        }
        Ok(ledger)
    }

    /// Checks the equations on a scrape of a cluster's node, whose spans other nodes may have received.
    ///
    /// A scrape can have a part of a push. Under load, hardly any scrape is right for hundreds of tenants at once. So
    /// this adds each tenant that is right to `passed`, and skips it in later scrapes.
    ///
    /// # Errors
    ///
    /// The first tenant and processor whose spans do not add up.
    pub fn check_node(metrics: &Exposition, passed: &mut BTreeSet<String>) -> anyhow::Result<()> {
        let mut result = Ok(());
        for (tenant, metrics) in metrics.by("tenant") {
            match Self::default().check_tenant(&metrics, &tenant) {
                Ok(()) => _ = passed.insert(tenant),
                Err(_) if passed.contains(&tenant) => {}
                Err(error) => result = result.and(Err(error.context(context(&tenant)))),
            }
        }
        result
    }

    /// Checks the equations for one tenant.
    fn check_tenant(&mut self, metrics: &Exposition, tenant: &str) -> anyhow::Result<()> {
        check_distributor(metrics)?;
        let received = spans(metrics.sum(RECEIVED, &[]))?;
        let mut processors: Vec<&str> = [COUNTED, DISCARDED]
            .iter()
            .flat_map(|name| metrics.select(name, &[]))
            .filter_map(|sample| sample.labels.get("processor"))
            .map(String::as_str)
            .filter(|processor| *processor != "all")
            .collect();
        for sample in metrics.select(DISCARDED, &[]) {
            let reason = sample.labels.get("reason").context("no reason")?;
            let key = (tenant.to_owned(), reason.clone());
            *self.discarded.entry(key).or_default() += spans(sample.value)?;
        }
        processors.sort_unstable();
        processors.dedup();
        let for_all = spans(metrics.sum(DISCARDED, &[("processor", "all")]))?;
        for processor in processors {
            let labels = [("processor", processor)];
            let counted = spans(metrics.sum(COUNTED, &labels))?;
            let for_all = match processor {
                "local-blocks" => 0,
                _ => for_all,
            };
            let discarded = spans(metrics.sum(DISCARDED, &labels))? + for_all;
            let (taken_over, waiting) = match processor {
                "service-graphs" => (
                    spans(metrics.sum(TAKEN_OVER, &[]))?,
                    spans(metrics.sum(WAITING, &[]))?,
                ),
                "requests" => (0, spans(metrics.sum(WAITING_REQUESTS, &[]))?),
                _ => (0, 0),
            };
            let received = received + taken_over;
            ensure!(
                received == counted + discarded + waiting,
                "{processor}: received {received}, counted {counted}, discarded {discarded}, waiting {waiting}"
            );
            self.counted
                .insert((tenant.to_owned(), processor.to_owned()), counted);
        }
        Ok(())
    }

    /// Returns the number of spans in span metrics by tenant, without tenants that have none.
    #[must_use]
    pub fn calls(&self) -> BTreeMap<&str, u64> {
        let of_spans = self
            .counted
            .iter()
            .filter(|((_, processor), calls)| processor == "span-metrics" && **calls > 0);
        let calls = of_spans.map(|((tenant, _), calls)| (tenant.as_str(), *calls));
        calls.collect()
    }

    /// Returns the number of spans of `tenant` that `processor` counted.
    #[must_use]
    pub fn counted(&self, tenant: &str, processor: &str) -> u64 {
        self.counted
            .get(&(tenant.to_owned(), processor.to_owned()))
            .copied()
            .unwrap_or_default()
    }

    /// Returns the number of spans of `tenant` that were discarded for `reason`.
    #[must_use]
    pub fn discarded(&self, tenant: &str, reason: &str) -> u64 {
        self.discarded
            .get(&(tenant.to_owned(), reason.to_owned()))
            .copied()
            .unwrap_or_default()
    }
}

/// Reads from the log how many spans a process counted in span metrics until its planned stop. A
/// scrape would miss its last spans. Returns `None` if the log does not have the number, as with
/// distributors and earlier versions.
///
/// # Errors
///
/// If the log cannot be read.
pub fn calls_in_log(log: &str) -> anyhow::Result<Option<u64>> {
    let line = log.lines().find(|line| line.contains(FINAL_COUNT));
    line.map(|line| number_in_log(line, "span_metrics"))
        .transpose()
}

/// Adds the count in the log of a stopped process to that of earlier processes. Returns `None` if
/// either is unknown.
pub(crate) fn with_calls_in_log(before: Option<u64>, log: &str) -> anyhow::Result<Option<u64>> {
    let calls = before.zip(calls_in_log(log)?);
    Ok(calls.map(|(before, now)| before + now))
}

/// Returns the number in a field of a log line, in logfmt or JSON.
pub(crate) fn number_in_log(line: &str, name: &str) -> anyhow::Result<u64> {
    let fields = [format!("{name}="), format!("\"{name}\":")];
    let mut found = fields.iter().filter_map(|field| line.split_once(field));
    let (_, rest) = found.next().with_context(|| format!("no {name}: {line}"))?;
    let number = rest.split(|next: char| !next.is_ascii_digit()).next();
    Ok(number.unwrap_or_default().parse()?)
}

fn context(tenant: &str) -> String {
    format!("the ledger of tenant {tenant} does not add up")
}

/// Checks the equation of the distributor for one tenant.
fn check_distributor(metrics: &Exposition) -> anyhow::Result<()> {
    let received = spans(metrics.sum(DISTRIBUTOR_RECEIVED, &[]))?;
    let pushed = spans(metrics.sum(PUSHED, &[]))?;
    let rejected = spans(metrics.sum(REJECTED, &[]))?;
    ensure!(
        received == pushed + rejected,
        "distributor: received {received}, pushed {pushed}, rejected {rejected}"
    );
    Ok(())
}

fn check_arrival(metrics: &Exposition) -> anyhow::Result<()> {
    let pushed = spans(metrics.sum(PUSHED, &[]))?;
    let arrived = spans(metrics.sum(RECEIVED, &[]))?;
    ensure!(
        arrived >= pushed,
        "distributor: pushed {pushed}, but the generator received {arrived}"
    );
    Ok(())
}

/// Converts the value of a sample to a number of spans. Fails if it is not a whole number.
fn spans(value: f64) -> anyhow::Result<u64> {
    ensure!(
        value >= 0.0 && value.fract() == 0.0 && value < 9e15,
        "{value} is no number of spans"
    );
    Ok(value as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rejected: u64, pushed: u64, counted: u64) -> anyhow::Result<Ledger> {
        let text = format!(
            "{DISTRIBUTOR_RECEIVED}{{tenant=\"a\"}} 12\n\
             {REJECTED}{{tenant=\"a\",reason=\"too_large\"}} {rejected}\n\
             {PUSHED}{{tenant=\"a\"}} {pushed}\n\
             {RECEIVED}{{tenant=\"a\"}} 10\n\
             {DISCARDED}{{tenant=\"a\",processor=\"all\",reason=\"late\"}} 2\n\
             {DISCARDED}{{tenant=\"a\",processor=\"span-metrics\",reason=\"filtered\"}} 3\n\
             {COUNTED}{{tenant=\"a\",processor=\"span-metrics\"}} {counted}\n\
             {RECEIVED}{{tenant=\"b\"}} 7\n\
             {COUNTED}{{tenant=\"b\",processor=\"span-metrics\"}} 7\n"
        );
        Ledger::check(&Exposition::parse(&text)?)
    }

    #[test]
    fn reasons_of_the_processor_and_of_all_count_once_each() {
        let ledger = check(2, 10, 5).unwrap();
        assert_eq!(ledger.counted("a", "span-metrics"), 5);
        assert_eq!(ledger.discarded("a", "late"), 2);
        assert_eq!(ledger.discarded("a", "filtered"), 3);
        assert_eq!(ledger.discarded("a", "duplicate"), 0);
        assert_eq!(ledger.calls(), BTreeMap::from([("a", 5), ("b", 7)]));
    }

    #[test]
    fn each_tenant_of_a_node_must_be_right_in_one_scrape() {
        let mut passed = BTreeSet::new();
        let mut check = |[a, b]: [u64; 2]| {
            let text = format!("{PUSHED}{{tenant=\"a\"}} {a}\n{PUSHED}{{tenant=\"b\"}} {b}\n");
            let result = Ledger::check_node(&Exposition::parse(&text).unwrap(), &mut passed);
            result.err().map(|error| error.to_string())
        };
        assert_eq!(check([1, 0]), Some(context("a")));
        assert_eq!(check([1, 1]), Some(context("a")));
        assert_eq!(check([0, 1]), None);
    }

    #[test]
    fn missing_spans_are_reported_with_their_component() {
        for (rejected, pushed, counted, want) in [
            (
                2,
                10,
                4,
                "span-metrics: received 10, counted 4, discarded 5, waiting 0",
            ),
            (1, 10, 5, "distributor: received 12, pushed 10, rejected 1"),
            (
                1,
                11,
                5,
                "distributor: pushed 11, but the generator received 10",
            ),
        ] {
            let error = check(rejected, pushed, counted).unwrap_err();
            assert_eq!(
                format!("{error:#}"),
                format!("the ledger of tenant a does not add up: {want}")
            );
        }
    }
}
