//! The targets of a client span: the addresses and the RPC service that it says it has called.
//!
//! A span's targets are stored with the labels of its half-edge, so they are parsed once for all
//! spans that have the same ones.

use model::{LabelSet, LabelSetBuf};
use otlp::AnyValue;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64, xxh3_64_with_seed};

use super::address::{Address, origin};
use super::peer_names::{first, is_generated, text_of};
use crate::attributes::semantic_conventions::names;
use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};
use crate::labels::lane_key_encoding::{write_bytes, write_raw};
use crate::service_graphs::{DATABASE, PEER};

/// The labels with the targets. The second address exists if the URL has another one than
/// `server.address`.
const ADDRESSES: [&str; 2] = ["target.address", "target.address.2"];
const RPC_SERVICE: &str = "target.rpc";
/// The namespace of the caller, with `separate_namespaces`.
const NAMESPACE: &str = "target.namespace";

/// The attributes that say what a client span has called.
#[derive(Clone, Debug)]
pub(crate) struct TargetKeys {
    hosts: Vec<KeyIndex>,
    port: KeyIndex,
    urls: Vec<KeyIndex>,
    network_addresses: Vec<KeyIndex>,
    network_ports: Vec<KeyIndex>,
    rpc_service: KeyIndex,
    rpc_method: KeyIndex,
}

/// The values of a span's targets, as they are in the span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawTargets<'a> {
    host: Option<AnyValue<'a>>,
    port: Option<AnyValue<'a>>,
    origin: &'a [u8],
    rpc_service: &'a [u8],
}

/// The identifiers of a span's targets. They are hashes without a secret, because they are saved
/// and sent to other generators.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    /// The targets that a paired call teaches.
    pub(crate) taught: Vec<u64>,
    /// The targets that are looked up for an unpaired call, the most specific one first.
    pub(crate) sought: Vec<u64>,
    /// The name of the callee if none of them is known; empty if the span has none.
    pub(crate) name: Box<str>,
    /// A hash of the host, unless that is an IP address.
    pub(crate) host: Option<u64>,
}

impl TargetKeys {
    /// Wants the attributes, and adds them to `keys`.
    pub(crate) fn new(wanted: &mut WantedKeys, keys: &mut KeySet) -> Self {
        let mut one = |name: &str| {
            let key = wanted.want(name);
            keys.add(key.into());
            key
        };
        let [port, rpc_service, rpc_method] =
            ["server.port", "rpc.service", "rpc.method"].map(&mut one);
        let mut all = |name| names(name).into_iter().map(&mut one).collect::<Vec<_>>();
        Self {
            hosts: [all("server.address"), all("http.host")].concat(),
            port,
            urls: all("url.full"),
            network_addresses: all("network.peer.address"),
            network_ports: all("network.peer.port"),
            rpc_service,
            rpc_method,
        }
    }

    #[inline]
    pub(crate) fn read<'a>(&self, values: Values<'_, 'a>) -> RawTargets<'a> {
        let find = |keys: &[KeyIndex]| first(keys, |key| values.in_span(key)).map(|it| it.1);
        let bytes = |value| match value {
            Some(AnyValue::String(bytes)) => bytes,
            _ => &[][..],
        };
        let origin = origin(bytes(find(&self.urls)));
        let (mut host, mut port) = (find(&self.hosts), values.in_span(self.port));
        // The address of the connection changes with each instance, so it is the last choice.
        if origin.is_empty() {
            host = host.or_else(|| find(&self.network_addresses));
            port = port.or_else(|| find(&self.network_ports));
        }
        let mut rpc_service = bytes(values.in_span(self.rpc_service));
        if rpc_service.is_empty() {
            // The stable conventions have only `rpc.method`, as `package.Service/Method`.
            let method = bytes(values.in_span(self.rpc_method));
            let method = method.strip_prefix(b"/").unwrap_or(method);
            let end = method.iter().rposition(|byte| *byte == b'/');
            rpc_service = end.and_then(|end| method.get(..end)).unwrap_or_default();
        }
        RawTargets {
            host,
            port,
            origin,
            rpc_service,
        }
    }
}

impl RawTargets<'_> {
    #[inline]
    pub(crate) fn write_key(self, out: &mut Vec<u8>) {
        write_raw(self.host, out);
        write_raw(self.port, out);
        write_bytes(self.origin, out);
        write_bytes(self.rpc_service, out);
    }

    /// Returns the span's addresses, one with a host name first.
    pub(crate) fn addresses(self) -> Vec<Address> {
        let of_url = Address::parse(&text_of(Some(AnyValue::String(self.origin))));
        let own = Address::parse(&text_of(self.host)).map(|mut own| {
            let same_host = of_url.as_ref().filter(|url| url.host == own.host);
            let port = text_of(self.port).parse().ok().or(own.port);
            own.port = port.or(same_host.and_then(|url| url.port));
            own
        });
        let mut addresses: Vec<_> = own.into_iter().chain(of_url).collect();
        addresses.dedup();
        addresses.sort_by_key(Address::is_resolved);
        addresses
    }

    /// Returns the targets as people write them.
    pub(crate) fn names(self) -> Vec<String> {
        let addresses = self.addresses().into_iter().map(|it| it.to_string());
        let rpc_service = Some(self.rpc_service()).filter(|name| !name.is_empty());
        let names = addresses.chain(rpc_service);
        names.map(|name| format!("{name:?}")).collect()
    }

    fn rpc_service(self) -> String {
        text_of(Some(AnyValue::String(self.rpc_service)))
    }

    /// Adds the targets to the labels of a half-edge. `default_port` is that of the protocol.
    pub(crate) fn write_labels(
        self,
        default_port: Option<u16>,
        namespace: Option<&[u8]>,
        labels: &mut LabelSetBuf,
    ) {
        for (label, mut address) in ADDRESSES.into_iter().zip(self.addresses()) {
            address.port = address.port.or(default_port);
            labels.push(label, &address.to_string());
        }
        labels.push(RPC_SERVICE, &self.rpc_service());
        labels.push(NAMESPACE, &text_of(namespace.map(AnyValue::String)));
    }
}

/// Returns whether a label of a half-edge is a target. No series has it.
pub(crate) fn is_target_label(name: &str) -> bool {
    ADDRESSES.contains(&name) || name == RPC_SERVICE || name == NAMESPACE
}

impl Targets {
    /// Reads the targets from the labels of a client span of a service.
    pub(crate) fn new(labels: LabelSet<'_>, service: &str) -> Self {
        let addresses = ADDRESSES.iter().filter_map(|name| labels.get(name));
        let addresses: Vec<_> = addresses.filter_map(Address::parse).collect();
        let (rpc, peer) = (labels.get(RPC_SERVICE), labels.get(PEER));
        let mut targets = Self::default();
        if labels.get(DATABASE).is_some() {
            // One server can have a database for each of its callers.
            for address in &addresses {
                targets.taught.push(id("caller", Some(address), service));
                targets.taught.push(id("address", Some(address), ""));
            }
        } else {
            targets.add_ids(&addresses, rpc, peer, service);
            // A short host name such as `api` can lead to another service in each namespace.
            if let Some(namespace) = labels.get(NAMESPACE)
                && addresses.iter().all(|it| !it.host.contains('.'))
            {
                for ids in [&mut targets.taught, &mut targets.sought] {
                    let own = |id: &u64| xxh3_64_with_seed(namespace.as_bytes(), *id);
                    *ids = ids.iter().map(own).chain(ids.iter().copied()).collect();
                }
            }
        }
        let of_address = addresses.first().map(Address::node_name);
        let names = [peer, of_address.as_deref(), rpc].into_iter().flatten();
        // A host name with a domain says something even if it has a UUID.
        let mut names = names.filter(|name| name.contains('.') || !is_generated(name));
        targets.name = names.next().unwrap_or_default().into();
        let named = addresses.first().filter(|address| !address.is_resolved());
        targets.host = named.map(|address| xxh3_64(address.host.as_bytes()));
        targets
    }

    fn add_ids(
        &mut self,
        addresses: &[Address],
        rpc: Option<&str>,
        peer: Option<&str>,
        service: &str,
    ) {
        if let Some(rpc) = rpc {
            // A gateway at one address can lead to a service for each RPC service.
            let ids = addresses.iter().map(|it| id("rpc", Some(it), rpc));
            self.taught.extend(ids.clone());
            self.sought.extend(ids);
        }
        for address in addresses {
            let without_port = Address {
                port: None,
                ..address.clone()
            };
            let (exact, any_port) = (
                id("address", Some(address), ""),
                id("host", Some(&without_port), ""),
            );
            self.taught.extend([exact, any_port]);
            self.sought
                .extend([id("caller", Some(address), service), exact]);
            self.sought.extend(match address.port {
                None => Some(any_port),
                // Libraries may leave out the default port of HTTP.
                Some(80 | 443) => Some(id("address", Some(&without_port), "")),
                Some(_) => None,
            });
        }
        self.taught.extend(peer.map(|peer| id("peer", None, peer)));
        self.sought.extend(peer.map(|peer| id("peer", None, peer)));
        let rpc = rpc.map(|rpc| id("rpc", None, rpc));
        self.taught.extend(rpc);
        // An unknown host name is another system with the same API. An unknown IP address is
        // usually a new instance.
        if addresses.iter().all(Address::is_resolved) {
            self.sought.extend(rpc);
        }
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        let ids = self.taught.capacity() + self.sought.capacity();
        size_of::<Self>() + ids * size_of::<u64>() + self.name.len()
    }
}

/// Returns the identifier of a target. A change of this function makes saved targets useless.
fn id(kind: &str, address: Option<&Address>, name: &str) -> u64 {
    let mut hash = Xxh3Default::new();
    for text in [kind, address.map_or("", Address::canonical_host), name] {
        hash.update(text.as_bytes());
        // The separator keeps a host and a name from running together.
        hash.update(&[0]);
    }
    let port = address.and_then(|address| address.port);
    hash.update(&port.unwrap_or_default().to_le_bytes());
    hash.digest()
}
