//! Incidents: temporary faults of a topology, or of the way its spans arrive.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::topology_file::duration;
use super::{Outage, Protocol, Scanner, Topology, Work};

/// How long callers wait for a server that hangs, unless the incident sets it.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The upper limit of `hang`, `timeout` and `delay`. It keeps times in nanoseconds far from an overflow.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

/// An incident in the topology file. Values that it does not set keep their usual value.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Incident {
    name: String,
    /// The name of a service, database or external API.
    at: Option<String>,
    /// An operation of the service; `None` means all of them.
    operation: Option<String>,
    #[serde(default, deserialize_with = "some_duration")]
    latency: Option<Duration>,
    errors: Option<f64>,
    #[serde(default)]
    down: bool,
    /// How long a server goes on after its caller has timed out.
    #[serde(default, deserialize_with = "some_duration")]
    hang: Option<Duration>,
    #[serde(default, deserialize_with = "some_duration")]
    timeout: Option<Duration>,
    /// The percentage of requests from outside that ask for unknown URLs.
    scanner: Option<f64>,
    /// The age of all spans when they are sent.
    #[serde(default, deserialize_with = "some_duration")]
    delay: Option<Duration>,
}

fn some_duration<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    match duration(deserializer)? {
        duration if duration <= LONGEST => Ok(Some(duration)),
        _ => Err(serde::de::Error::custom("must be at most 24h")),
    }
}

impl Topology {
    /// Returns the name of each incident with the topology during it.
    pub(crate) fn incidents(&self) -> anyhow::Result<Vec<(String, Self)>> {
        let during = |incident: &Incident| match self.during(incident) {
            Ok(changed) => Ok((incident.name.clone(), changed)),
            Err(problem) => bail!("incident {}: {problem}", incident.name),
        };
        self.incidents.iter().map(during).collect()
    }

    fn during(&self, incident: &Incident) -> anyhow::Result<Self> {
        let mut changed = self.clone();
        changed.delay = incident.delay.unwrap_or_default();
        let scanner = incident.scanner.map(|percent| self.scanner(percent));
        changed.scanner = scanner.transpose()?;
        let outage = incident.outage()?;
        let Some(at) = &incident.at else {
            let has_place = outage.is_some()
                || incident.operation.is_some()
                || incident.latency.is_some()
                || incident.errors.is_some();
            ensure!(
                !has_place && (incident.scanner.is_some() || incident.delay.is_some()),
                "at: must name a service, database or external API"
            );
            return Ok(changed);
        };
        let operations = self.operations_at(at, incident.operation.as_deref());
        if let Some(outage) = outage {
            self.check_outage(outage, &operations)?;
        }
        let apply = |work: &mut Work| {
            work.median = incident.latency.unwrap_or(work.median);
            work.errors = incident.errors.unwrap_or(work.errors);
            work.outage = outage;
        };
        for operation in &operations {
            apply(&mut changed.operations[*operation].work);
        }
        if operations.is_empty() {
            if let Some(operation) = &incident.operation {
                bail!("no service or database is named {at} with operation {operation}");
            }
            let databases = changed.databases.iter_mut();
            let databases = databases.map(|database| (&database.name, &mut database.work));
            let apis = changed
                .apis
                .iter_mut()
                .map(|api| (&api.name, &mut api.work));
            let place = databases.chain(apis).find(|(name, _)| *name == at);
            let missing = || format!("no service or database is named {at}, and no external API");
            apply(place.with_context(missing)?.1);
        }
        Ok(changed)
    }

    /// Returns the indices of the operations of a service: all, or those with this title.
    fn operations_at(&self, service: &str, title: Option<&str>) -> Vec<usize> {
        let is_wanted = |index: &usize| {
            let operation = &self.operations[*index];
            self.services[operation.service].name == service
                && title.is_none_or(|title| operation.protocol.title() == title)
        };
        (0..self.operations.len()).filter(is_wanted).collect()
    }

    /// Rejects an outage that no caller's span would show.
    fn check_outage(&self, outage: Outage, operations: &[usize]) -> anyhow::Result<()> {
        let mut entries = self.entries.iter().map(|(_, entry)| entry);
        if let Some(entry) = entries.find(|entry| operations.contains(entry)) {
            let title = self.title(*entry);
            bail!("{title} is called from outside, so it cannot be down or hang");
        }
        let has_effect = |index: &usize| match self.operations[*index].protocol {
            Protocol::Http { .. } | Protocol::Grpc { .. } => true,
            Protocol::Consumes { .. } => outage == Outage::Down,
            Protocol::Internal { .. } => false,
        };
        ensure!(
            operations.is_empty() || operations.iter().any(has_effect),
            "only http and grpc operations can hang, and only these and consumers can be down"
        );
        Ok(())
    }

    /// Returns a scanner of the first service that gets HTTP requests from outside.
    fn scanner(&self, percent: f64) -> anyhow::Result<Scanner> {
        ensure!(
            (0.0..=100.0).contains(&percent),
            "scanner: must be a percentage from 0 to 100"
        );
        let mut entries = self.entries.iter().map(|(_, at)| &self.operations[*at]);
        let entry = entries.find(|entry| matches!(entry.protocol, Protocol::Http { .. }));
        let entry = entry.context("scanner: no http operation has a weight")?;
        let service = entry.service;
        Ok(Scanner { service, percent })
    }
}

impl Incident {
    fn outage(&self) -> anyhow::Result<Option<Outage>> {
        Ok(match (self.down, self.hang, self.timeout) {
            (false, None, None) => None,
            (true, None, None) => Some(Outage::Down),
            (false, Some(overrun), timeout) => Some(Outage::Hang {
                timeout: timeout.unwrap_or(TIMEOUT),
                overrun,
            }),
            (true, Some(_), _) => bail!("down and hang exclude each other"),
            (_, None, Some(_)) => bail!("timeout needs hang"),
        })
    }
}
