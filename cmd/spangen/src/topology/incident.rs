//! Incidents: temporary faults of a topology, or of the way its spans arrive.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::topology_file::duration;
use super::{Callee, Outage, Protocol, Scanner, Topology, Work};
use crate::trace::Attributes;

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
    /// An operation of the service, or a query of the database; `None` means all of them.
    operation: Option<String>,
    #[serde(default, deserialize_with = "some_duration")]
    latency: Option<Duration>,
    errors: Option<f64>,
    /// A new version of the service's last instance, which alone has the fault.
    version: Option<String>,
    /// The only customer whose requests have the fault.
    customer: Option<String>,
    /// The exception that failed spans record, as `TYPE: MESSAGE`.
    exception: Option<String>,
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

/// Changed durations and error rates of a service, for all or some of its requests.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// The indices of operations, each with its values during the incident.
    operations: Vec<(usize, Work)>,
    /// The index of the only resource with the fault.
    instance: Option<usize>,
    customer: Option<String>,
    pub(super) exception: Option<Attributes>,
}

impl Fault {
    /// Returns the values for a request if it has the fault.
    pub(super) fn work(
        &self,
        operation: usize,
        instance: usize,
        customer: Option<&str>,
    ) -> Option<Work> {
        let (_, work) = self.operations.iter().find(|(own, _)| *own == operation)?;
        let applies = self.instance.is_none_or(|own| own == instance)
            && self
                .customer
                .as_deref()
                .is_none_or(|own| Some(own) == customer);
        applies.then_some(*work)
    }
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
                || incident.has_cause()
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
        if incident.has_cause() {
            ensure!(
                outage.is_none(),
                "version, customer and exception exclude down and hang"
            );
            changed.add_fault(incident, &operations, apply)?;
            return Ok(changed);
        }
        for operation in &operations {
            apply(&mut changed.operations[*operation].work);
        }
        if operations.is_empty() {
            if let Some(operation) = &incident.operation {
                let missing =
                    || format!("no service or database is named {at} with operation {operation}");
                apply(
                    changed
                        .separate_query(at, operation)
                        .with_context(missing)?,
                );
                return Ok(changed);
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

    /// Changes operations for the instance and the customer of an incident.
    fn add_fault(
        &mut self,
        incident: &Incident,
        operations: &[usize],
        apply: impl Fn(&mut Work),
    ) -> anyhow::Result<()> {
        let first = operations
            .first()
            .context("version, customer and exception need a service in at")?;
        if let Some(customer) = &incident.customer {
            ensure!(
                self.customers.contains(customer),
                "customer: {customer} is not in customers"
            );
        }
        let last = self.services[self.operations[*first].service].instances.end - 1;
        if let Some(version) = &incident.version {
            let attributes = &mut self.resources[last].attributes;
            attributes.retain(|(key, _)| *key != "service.version");
            attributes.push(("service.version", version.clone().into()));
        }
        let mut exception = None;
        if let Some(text) = &incident.exception {
            let (name, message) = text
                .split_once(": ")
                .context("exception: must be TYPE: MESSAGE")?;
            exception = Some(vec![
                ("exception.type", name.to_owned().into()),
                ("exception.message", message.to_owned().into()),
            ]);
        }
        let changed = operations.iter().map(|operation| {
            let mut work = self.operations[*operation].work;
            apply(&mut work);
            (*operation, work)
        });
        self.fault = Some(Fault {
            operations: changed.collect(),
            instance: incident.version.is_some().then_some(last),
            customer: incident.customer.clone(),
            exception,
        });
        Ok(())
    }

    /// Moves one query to a copy of its database, and returns the values of that copy.
    fn separate_query(&mut self, name: &str, wanted: &str) -> Option<&mut Work> {
        let original = self
            .databases
            .iter()
            .position(|database| database.name == name)?;
        let copy = self.databases.len();
        self.databases.push(self.databases[original].clone());
        let mut is_used = false;
        for call in self
            .operations
            .iter_mut()
            .flat_map(|operation| &mut operation.calls)
        {
            if let Callee::Query {
                database, query, ..
            } = &mut call.to
                && *database == original
                && query == wanted
            {
                (*database, is_used) = (copy, true);
            }
        }
        is_used.then_some(&mut self.databases[copy].work)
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
    fn has_cause(&self) -> bool {
        self.version.is_some() || self.customer.is_some() || self.exception.is_some()
    }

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
