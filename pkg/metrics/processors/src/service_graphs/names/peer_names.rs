//! Names the other side of a call by attributes, if that side sends no spans: a database, a queue,
//! or an external system. See docs/reference/service-graphs.md.

use otlp::AnyValue;
use registry::InvalidLabels;
use tenant_config::{Compatibility, TenantConfig, VirtualNodes};

use super::database_names::System;
use super::targets::{RawTargets, TargetKeys};
use crate::attributes::semantic_conventions::{
    CLIENT_SERVICE, SERVER_SERVICE, for_side, names, names_of_caller,
};
use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};
use crate::labels::LabelWriter;
use crate::labels::lane_key_encoding::write_raw;
use crate::labels::span_name_template::{UUID_LENGTH, is_uuid};
use crate::service_graphs::is_named;

/// The bytes of a value after which its text may be cut, if it is a part of a name.
const MAX_NAME_BYTES: usize = 512;

/// The attributes that name the other side of a call, each with all of its former names.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    /// `peer_attributes`, which name the callee of a client span.
    callees: Vec<KeyIndex>,
    /// `peer_attributes` without those that describe the server itself. They name the caller of a
    /// server span.
    callers: Vec<KeyIndex>,
    databases: Vec<KeyIndex>,
    /// The attributes with the product of a database, such as `postgresql`.
    systems: Vec<KeyIndex>,
    /// Whether the next attributes name databases.
    names_databases_by_peer: bool,
    /// These and the next ones name a database better than its own attributes, best first.
    services: Vec<KeyIndex>,
    addresses: Vec<KeyIndex>,
    network_addresses: Vec<KeyIndex>,
    network_ports: Vec<KeyIndex>,
    /// Only with `name_databases_by_system`: the number of a Redis database in the old conventions.
    database_number: Option<KeyIndex>,
    /// `None` if no edge can lead to a queue.
    queues: Option<Queues>,
    /// Whether queues are nodes between all producers and consumers.
    has_queue_nodes: bool,
    /// `None` if neither unpaired calls nor the names of databases need them.
    targets: Option<TargetKeys>,
    /// Whether numbers and UUIDs are no names.
    skips_generated_names: bool,
    /// All keys above.
    keys: KeySet,
    /// The keys of `callees`, which include those of `callers`.
    pub(crate) peer_keys: KeySet,
    /// The keys of `databases`.
    pub(crate) database_keys: KeySet,
}

/// The attributes that name the queue or topic between a producer and a consumer.
#[derive(Clone, Debug)]
struct Queues {
    templates: Vec<KeyIndex>,
    destinations: Vec<KeyIndex>,
    /// Whether the destination is temporary or anonymous. Its name is then generated, and would make
    /// a new node for each message.
    are_temporary: Vec<KeyIndex>,
    systems: Vec<KeyIndex>,
}

/// The name of a database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Database<'a> {
    name: AnyValue<'a>,
    port: Option<AnyValue<'a>>,
}

/// The values from which a database is [named by its system](super::database_names).
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatabaseParts<'a> {
    service: Option<AnyValue<'a>>,
    system: Option<AnyValue<'a>>,
    namespace: Option<AnyValue<'a>>,
    /// Whether the name has the host.
    has_host: bool,
}

impl Peers {
    pub(crate) fn new(config: &TenantConfig, wanted: &mut WantedKeys) -> Self {
        let settings = &config.processor.service_graphs;
        // The series of `compatibility: tempo` must not change with the conventions.
        let has_sides = config.compatibility != Compatibility::Tempo;
        let mut keys = KeySet::default();
        let mut want = |names: Vec<&str>| {
            let mut indexes = Vec::new();
            for key in names.into_iter().map(|name| wanted.want(name)) {
                if !indexes.contains(&key) {
                    keys.add(key.into());
                    indexes.push(key);
                }
            }
            indexes
        };
        let mut configured = |keys: &[String], names: fn(&str) -> Vec<&str>, side| {
            let all = keys.iter().flat_map(|key| match has_sides {
                true => for_side(names(key), side),
                false => names(key),
            });
            want(all.collect())
        };
        let callees = configured(&settings.peer_attributes, names, SERVER_SERVICE);
        let callers = if settings.effective_virtual_nodes() == VirtualNodes::All {
            configured(&settings.peer_attributes, names_of_caller, CLIENT_SERVICE)
        } else {
            Vec::new()
        };
        let databases = configured(&settings.database_name_attributes, names, SERVER_SERVICE);
        let services = configured(&["peer.service".to_owned()], names, SERVER_SERVICE);
        let mut all = |name: &'static str| want(names(name));
        let has_queues = settings.enable_messaging_system_nodes || settings.count_unpaired_calls;
        let queues = has_queues.then(|| Queues {
            templates: all("messaging.destination.template"),
            destinations: all("messaging.destination.name"),
            are_temporary: [
                all("messaging.destination.temporary"),
                all("messaging.destination.anonymous"),
            ]
            .concat(),
            systems: all("messaging.system.name"),
        });
        let by_system = settings.name_databases_by_system;
        let database_number = by_system.then(|| all("db.redis.database_index").pop());
        let mut peers = Self {
            peer_keys: callees.as_slice().into(),
            database_keys: databases.as_slice().into(),
            callees,
            callers,
            databases,
            systems: all("db.system.name"),
            names_databases_by_peer: settings.name_databases_by_peer,
            services,
            addresses: all("server.address"),
            network_addresses: all("network.peer.address"),
            network_ports: all("network.peer.port"),
            database_number: database_number.flatten(),
            queues,
            has_queue_nodes: settings.enable_messaging_system_nodes,
            targets: None,
            skips_generated_names: settings.count_unpaired_calls,
            keys,
        };
        if settings.count_unpaired_calls || by_system {
            peers.targets = Some(TargetKeys::new(wanted, &mut peers.keys));
        }
        peers
    }

    /// Returns the keys of all attributes that can name the other side of a call.
    #[inline]
    pub(crate) fn keys(&self) -> KeySet {
        self.keys
    }

    /// Returns the name that a client span has for its callee.
    #[inline]
    pub(crate) fn callee<'a>(&self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        first(&self.callees, |key| self.name(values, key)).map(|(_, value)| value)
    }

    /// Returns the name that a server span has for its caller.
    #[inline]
    pub(crate) fn caller<'a>(&self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        first(&self.callers, |key| self.name(values, key)).map(|(_, value)| value)
    }

    /// Returns an attribute of a span, unless it would be a useless name.
    #[inline]
    fn name<'a>(&self, values: Values<'_, 'a>, key: KeyIndex) -> Option<AnyValue<'a>> {
        values.in_span(key).filter(|value| match value {
            _ if !self.skips_generated_names => true,
            AnyValue::String(text) => !is_generated(text),
            value => !matches!(value, AnyValue::Int(_) | AnyValue::Double(_)),
        })
    }

    /// Returns the targets of a client span, if they are needed.
    #[inline]
    pub(crate) fn targets<'a>(&self, values: Values<'_, 'a>) -> Option<RawTargets<'a>> {
        Some(self.targets.as_ref()?.read(values))
    }

    /// Returns whether queues are nodes between all producers and consumers.
    #[inline]
    pub(crate) fn has_queue_nodes(&self) -> bool {
        self.has_queue_nodes
    }

    /// Returns the name of the queue that a producer writes to or a consumer reads from, if an edge
    /// can lead to it.
    #[inline]
    pub(crate) fn queue<'a>(&self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        let queues = self.queues.as_ref()?;
        let find = |keys: &[KeyIndex]| first(keys, |key| self.name(values, key));
        let is_temporary = || {
            let mut flags = queues.are_temporary.iter();
            flags.any(|key| values.in_span(*key) == Some(AnyValue::Bool(true)))
        };
        let destination = || find(&queues.destinations).filter(|_| !is_temporary());
        let queue = find(&queues.templates).or_else(destination);
        let queue = queue.or_else(|| find(&queues.systems));
        queue.map(|(_, value)| value)
    }

    /// Returns the messaging system of a producer or a consumer, if an edge can lead to a queue.
    #[inline]
    pub(crate) fn broker<'a>(&self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        first(&self.queues.as_ref()?.systems, |key| self.name(values, key)).map(|(_, value)| value)
    }

    /// Returns the host that a client span calls, whether or not that names its callee.
    pub(crate) fn address<'a>(&self, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        first(&self.addresses, |key| values.in_span(key)).map(|(_, value)| value)
    }

    /// Returns the database that a client calls; `None` if it does not call one.
    #[inline]
    pub(crate) fn database<'a>(&self, values: Values<'_, 'a>) -> Option<Database<'a>> {
        let find = |keys: &[KeyIndex]| first(keys, |key| named(values, key));
        let (key, database) = find(&self.databases)?;
        let of = |(_, name)| Database { name, port: None };
        if !self.names_databases_by_peer {
            return Some(of((key, database)));
        }
        if let Some(name) = find(&self.services).or_else(|| find(&self.addresses)) {
            return Some(of(name));
        }
        if let Some((_, name)) = find(&self.network_addresses) {
            let port = find(&self.network_ports).map(|(_, port)| port);
            return Some(Database { name, port });
        }
        // As in Tempo, a database with an empty address and no name but its product is a virtual
        // node.
        let has_address = |key: &KeyIndex| values.dimension(*key).is_some();
        if self.systems.contains(&key) && self.addresses.iter().any(has_address) {
            return Some(of((key, AnyValue::Empty)));
        }
        Some(of((key, database)))
    }

    /// Returns the parts of the name of the database that a client calls, if databases are named by
    /// their systems.
    #[inline]
    pub(crate) fn database_parts<'a>(&self, values: Values<'_, 'a>) -> Option<DatabaseParts<'a>> {
        let number = self.database_number?;
        let find = |keys: &[KeyIndex]| first(keys, |key| named(values, key)).map(|it| it.1);
        let is_no_system = |key: &KeyIndex| !self.systems.contains(key);
        let namespace = first(&self.databases, |key| {
            named(values, Some(key).filter(is_no_system)?)
        });
        Some(DatabaseParts {
            service: find(&self.services).filter(|_| self.names_databases_by_peer),
            system: find(&self.systems),
            namespace: namespace.map(|it| it.1).or(values.in_span(number)),
            has_host: self.names_databases_by_peer,
        })
    }

    /// Returns the port of the database system that a span names, if that has a usual one.
    pub(crate) fn default_port(&self, values: Values<'_, '_>) -> Option<u16> {
        let (_, system) = first(&self.systems, |key| named(values, key))?;
        System::new(&text_of(Some(system))).default_port()
    }
}

/// Returns a value as text; empty if it is not UTF-8.
pub(crate) fn text_of(value: Option<AnyValue<'_>>) -> String {
    let mut text = String::new();
    match value.map(|value| value.write_text(&mut text, MAX_NAME_BYTES)) {
        Some(Err(_)) => String::new(),
        Some(Ok(())) | None => text,
    }
}

/// Returns whether a name is a number or contains a UUID. Such a name says nothing, and there may be
/// a new one for each start or request.
#[inline]
pub(crate) fn is_generated(name: &(impl AsRef<[u8]> + ?Sized)) -> bool {
    let name = name.as_ref();
    let is_bare_uuid = name.len() == 32 && name.iter().all(u8::is_ascii_hexdigit);
    !name.is_empty() && name.iter().all(u8::is_ascii_digit)
        || is_bare_uuid
        || name.windows(UUID_LENGTH).any(is_uuid)
}

/// Returns the first value that is not empty, and its key.
#[inline]
pub(crate) fn first<'a>(
    keys: &[KeyIndex],
    value: impl Fn(KeyIndex) -> Option<AnyValue<'a>>,
) -> Option<(KeyIndex, AnyValue<'a>)> {
    let mut found = keys.iter().filter_map(|key| Some((*key, value(*key)?)));
    found.find(|(_, value)| is_named(*value))
}

/// Returns the value of the resource if it is not empty, or else that of the span.
#[inline]
fn named<'a>(values: Values<'_, 'a>, key: KeyIndex) -> Option<AnyValue<'a>> {
    let of_resource = values.in_resource(key).filter(|value| is_named(*value));
    of_resource.or_else(|| values.in_span(key))
}

impl Database<'_> {
    pub(crate) fn is_named(self) -> bool {
        is_named(self.name)
    }

    pub(crate) fn write_key(self, out: &mut Vec<u8>) {
        write_raw(Some(self.name), out);
        write_raw(self.port, out);
    }

    pub(crate) fn write_label(
        self,
        name: &str,
        writer: &mut LabelWriter<'_>,
    ) -> Result<(), InvalidLabels> {
        writer.joined(name, ":", [Some(self.name), self.port].into_iter())
    }
}

impl DatabaseParts<'_> {
    pub(crate) fn write_key(self, out: &mut Vec<u8>) {
        for part in [self.service, self.system, self.namespace] {
            write_raw(part, out);
        }
    }

    /// Returns the name that all databases of the server have in common.
    pub(crate) fn server_name(self, targets: Option<RawTargets<'_>>) -> String {
        Self {
            service: None,
            namespace: None,
            ..self
        }
        .name(targets)
    }

    /// Returns the name of the node. `peer.service` is a name that the tenant has chosen for it.
    pub(crate) fn name(self, targets: Option<RawTargets<'_>>) -> String {
        let service = text_of(self.service);
        if !service.is_empty() && !is_generated(&service) {
            return service;
        }
        let addresses = targets.filter(|_| self.has_host).map(RawTargets::addresses);
        let address = addresses.into_iter().flatten().next();
        System::new(&text_of(self.system)).node_name(&text_of(self.namespace), address)
    }
}
