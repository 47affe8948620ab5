//! Parses and validates topology files, and resolves the names in them to indices.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde::{Deserialize, Deserializer};

use super::incident::Incident;
use super::{Api, Call, Callee, Database, Operation, Protocol, Service, Topology, Work};
use crate::semconv;
use crate::trace::Resource;

const METHODS: [&str; 6] = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD"];

/// Indices by name, to resolve calls.
type Names<'a> = HashMap<&'a str, usize>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TopologyFile {
    #[serde(default = "default_namespace")]
    namespace: String,
    #[serde(default)]
    peer_service: bool,
    #[serde(default)]
    customers: Vec<String>,
    services: Vec<ServiceEntry>,
    #[serde(default)]
    databases: Vec<DatabaseEntry>,
    #[serde(default)]
    apis: Vec<ApiEntry>,
    #[serde(default)]
    queues: Vec<Queue>,
    #[serde(default)]
    incidents: Vec<Incident>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceEntry {
    name: String,
    #[serde(default = "default_language")]
    language: String,
    #[serde(default = "default_version")]
    version: String,
    #[serde(default = "one")]
    instances: usize,
    operations: Vec<OperationEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationEntry {
    http: Option<String>,
    grpc: Option<String>,
    consumes: Option<String>,
    work: Option<String>,
    #[serde(default)]
    weight: f64,
    #[serde(default = "default_latency", deserialize_with = "duration")]
    latency: Duration,
    #[serde(default = "default_spread")]
    spread: f64,
    #[serde(default)]
    errors: f64,
    #[serde(default)]
    calls: Vec<CallEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CallEntry {
    to: String,
    operation: Option<String>,
    statement: Option<String>,
    #[serde(default = "hundred")]
    percent: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DatabaseEntry {
    name: String,
    system: String,
    database: String,
    #[serde(default = "default_latency", deserialize_with = "duration")]
    latency: Duration,
    #[serde(default = "default_spread")]
    spread: f64,
    #[serde(default)]
    errors: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ApiEntry {
    name: String,
    #[serde(default = "default_latency", deserialize_with = "duration")]
    latency: Duration,
    #[serde(default = "default_spread")]
    spread: f64,
    #[serde(default)]
    errors: f64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Queue {
    pub(super) name: String,
    pub(super) system: String,
    #[serde(default = "default_latency", deserialize_with = "duration")]
    pub(super) delay: Duration,
    /// The indices of the operations that consume its messages.
    #[serde(skip)]
    pub(super) consumers: Vec<usize>,
}

fn default_namespace() -> String {
    "shop".to_owned()
}

fn default_language() -> String {
    "go".to_owned()
}

fn default_version() -> String {
    "1.0.0".to_owned()
}

fn default_latency() -> Duration {
    Duration::from_millis(5)
}

fn default_spread() -> f64 {
    0.5
}

fn one() -> usize {
    1
}

fn hundred() -> f64 {
    100.0
}

pub(super) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    humantime::parse_duration(&text).map_err(|problem| {
        serde::de::Error::custom(format!("{text:?} is not a duration such as 5ms: {problem}"))
    })
}

/// Parses a topology file, resolves its names and validates it.
pub(super) fn read(text: &str) -> anyhow::Result<Topology> {
    let file: TopologyFile =
        serde_saphyr::from_str(text).map_err(|problem| anyhow!("{problem}"))?;
    let (services, resources) = build_resources(&file);
    let mut topology = Topology {
        services,
        resources,
        databases: file.databases.iter().map(DatabaseEntry::build).collect(),
        apis: file.apis.iter().map(ApiEntry::build).collect(),
        queues: file.queues.clone(),
        operations: Vec::new(),
        entries: Vec::new(),
        incidents: file.incidents.clone(),
        peer_service: file.peer_service,
        customers: file.customers.clone(),
        fault: None,
        scanner: None,
        delay: Duration::ZERO,
    };
    let queues = names(file.queues.iter().map(|queue| queue.name.as_str()))?;
    let databases = names(file.databases.iter().map(|database| database.name.as_str()))?;
    let services = names(file.services.iter().map(|service| service.name.as_str()))?;
    let apis = names(file.apis.iter().map(|api| api.name.as_str()))?;
    // A call can name a later operation, so calls are resolved afterwards.
    let mut unresolved = Vec::new();
    let mut weights = 0.0;
    for (index, service) in file.services.iter().enumerate() {
        for entry in &service.operations {
            let place = format!("service {}, {}", service.name, entry.title());
            let protocol = entry.protocol(&place, &queues)?;
            let number = topology.operations.len();
            if let Protocol::Consumes { queue } = protocol {
                topology.queues[queue].consumers.push(number);
            }
            if entry.weight > 0.0 {
                weights += entry.weight;
                topology.entries.push((weights, number));
            }
            topology.operations.push(Operation {
                service: index,
                protocol,
                work: Work {
                    median: entry.latency,
                    spread: entry.spread,
                    errors: entry.errors,
                    outage: None,
                },
                calls: Vec::new(),
            });
            unresolved.extend(entry.calls.iter().map(|call| (number, place.clone(), call)));
        }
    }
    for (caller, place, call) in unresolved {
        let to = call.resolve(&place, &topology, &services, &databases, &apis, &queues)?;
        let probability = call.percent / 100.0;
        topology.operations[caller]
            .calls
            .push(Call { to, probability });
    }
    check(&topology)?;
    Ok(topology)
}

fn build_resources(file: &TopologyFile) -> (Vec<Service>, Vec<Resource>) {
    const NODES: usize = 4;
    let mut resources = Vec::new();
    let mut services = Vec::new();
    for service in &file.services {
        let first = resources.len();
        for number in 0..service.instances.max(1) {
            resources.push(semconv::resource(semconv::Instance {
                service: &service.name,
                namespace: &file.namespace,
                version: &service.version,
                language: &service.language,
                number,
                node: resources.len() % NODES,
            }));
        }
        services.push(Service {
            name: service.name.clone(),
            language: service.language.clone(),
            instances: first..resources.len(),
        });
    }
    (services, resources)
}

fn names<'a>(all: impl Iterator<Item = &'a str>) -> anyhow::Result<Names<'a>> {
    let mut names = Names::new();
    for (index, name) in all.enumerate() {
        if names.insert(name, index).is_some() {
            bail!("{name}: this name is used twice");
        }
    }
    Ok(names)
}

/// Rejects topologies that would never send a span, or whose traces would never end.
fn check(topology: &Topology) -> anyhow::Result<()> {
    ensure!(
        !topology.entries.is_empty(),
        "services: no operation has a weight, so nothing is called from outside"
    );
    for (_, entry) in &topology.entries {
        find_cycle(topology, *entry, &mut Vec::new())?;
    }
    topology.incidents()?;
    Ok(())
}

fn find_cycle(topology: &Topology, operation: usize, path: &mut Vec<usize>) -> anyhow::Result<()> {
    /// The maximum depth of calls. The number of paths can grow exponentially with the depth.
    const MAX_DEPTH: usize = 64;
    let again = path.contains(&operation);
    path.push(operation);
    if again || path.len() > MAX_DEPTH {
        let names: Vec<_> = path.iter().map(|one| topology.title(*one)).collect();
        let (place, names) = (topology.title(operation), names.join(" > "));
        bail!("{place}: calls itself, so a trace would never end: {names}");
    }
    for call in &topology.operations[operation].calls {
        let callees = match &call.to {
            Callee::Operation(callee) => std::slice::from_ref(callee),
            Callee::Queue(queue) => &topology.queues[*queue].consumers,
            Callee::Query { .. } | Callee::Request { .. } => &[],
        };
        for callee in callees {
            find_cycle(topology, *callee, path)?;
        }
    }
    path.pop();
    Ok(())
}

impl DatabaseEntry {
    fn build(&self) -> Database {
        Database {
            name: self.name.clone(),
            system: self.system.clone(),
            database: self.database.clone(),
            work: Work {
                median: self.latency,
                spread: self.spread,
                errors: self.errors,
                outage: None,
            },
        }
    }
}

impl ApiEntry {
    fn build(&self) -> Api {
        Api {
            name: self.name.clone(),
            work: Work {
                median: self.latency,
                spread: self.spread,
                errors: self.errors,
                outage: None,
            },
        }
    }
}

/// Splits `METHOD /route`.
fn method_and_route(text: &str) -> Option<(&'static str, String)> {
    let (method, route) = text.split_once(' ')?;
    let method = METHODS.into_iter().find(|known| *known == method)?;
    let route = route.trim();
    route.starts_with('/').then(|| (method, route.to_owned()))
}

impl OperationEntry {
    fn title(&self) -> &str {
        let names = [&self.http, &self.grpc, &self.consumes, &self.work];
        names.into_iter().find_map(Option::as_deref).unwrap_or("")
    }

    fn protocol(&self, place: &str, queues: &Names<'_>) -> anyhow::Result<Protocol> {
        Ok(match (&self.http, &self.grpc, &self.consumes, &self.work) {
            (Some(http), None, None, None) => match method_and_route(http) {
                Some((method, route)) => Protocol::Http { method, route },
                None => bail!("{place}: http: must be METHOD /route, such as GET /cart"),
            },
            (None, Some(grpc), None, None) => match grpc.split_once('/') {
                Some((service, method)) => Protocol::Grpc {
                    service: service.to_owned(),
                    method: method.to_owned(),
                },
                None => bail!("{place}: grpc: must be package.Service/Method"),
            },
            (None, None, Some(queue), None) => match queues.get(queue.as_str()) {
                Some(queue) => Protocol::Consumes { queue: *queue },
                None => bail!("{place}: no queue is named {queue}"),
            },
            (None, None, None, Some(name)) => Protocol::Internal { name: name.clone() },
            _ => bail!("{place}: an operation must have exactly one of http, grpc, consumes, work"),
        })
    }
}

impl CallEntry {
    fn resolve(
        &self,
        place: &str,
        topology: &Topology,
        services: &Names<'_>,
        databases: &Names<'_>,
        apis: &Names<'_>,
        queues: &Names<'_>,
    ) -> anyhow::Result<Callee> {
        let to = self.to.as_str();
        ensure!(
            self.statement.is_none() || databases.contains_key(to),
            "{place}: only a call to a database has a statement"
        );
        if let Some(queue) = queues.get(to) {
            return Ok(Callee::Queue(*queue));
        }
        let Some(wanted) = &self.operation else {
            bail!("{place}: the call to {to} needs an operation");
        };
        if let Some(&database) = databases.get(to) {
            let query = wanted.clone();
            return Ok(Callee::Query {
                database,
                query,
                statement: self.statement.clone(),
            });
        }
        if let Some(&api) = apis.get(to) {
            let Some((method, route)) = method_and_route(wanted) else {
                bail!("{place}: the operation of {to} must be METHOD /route, such as GET /rates");
            };
            return Ok(Callee::Request { api, method, route });
        }
        let Some(service) = services.get(to) else {
            bail!("{place}: no service, database or queue is named {to}, and no external API");
        };
        let callee = topology.operations.iter().position(|operation| {
            operation.service == *service && operation.protocol.title() == *wanted
        });
        callee
            .map(Callee::Operation)
            .with_context(|| format!("{place}: service {to} has no operation {wanted:?}"))
    }
}
