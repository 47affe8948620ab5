//! Settings of the cluster. Their names are those of Tempo.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::ClusterSeed;
use ring_crypto::digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{Problem, Secret};

use crate::cluster_id::ClusterId;
use crate::gossip::seed_nodes::SeedNode;

/// The port for gossip, as in Tempo.
const PORT: u16 = 7946;
/// The default interval. With it, a node in a cluster of 64 uses 0.4 % of a CPU for gossip.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest interval. With shorter ones, rounds of gossip would overlap.
const MIN_GOSSIP_INTERVAL: Duration = Duration::from_millis(50);
/// The longest interval. With longer ones, a dead node would be noticed after more than 8 s, and a
/// shutdown would take longer.
const MAX_GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// The length of a key in bytes.
const KEY_BYTES: usize = 32;
/// The maximum number of keys: the current one, and the previous or next one.
const MAX_KEYS: usize = 2;

/// The `memberlist` block: how nodes find each other and exchange their state (gossip).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberlistConfig {
    /// The IP address on which gossip is received over UDP; one at most. Default: all addresses of
    /// the machine.
    #[serde(deserialize_with = "settings::comma_separated::deserialize")]
    #[schemars(with = "settings::comma_separated::Texts")]
    pub bind_addr: Vec<String>,

    /// The port on which gossip is received over UDP. Default: 7946.
    pub bind_port: u16,

    /// The IP address at which other nodes reach the gossip of this one. Default: `bind_addr`; if
    /// that is all addresses, the address from which this machine reaches the first of
    /// `join_members`.
    pub advertise_addr: String,

    /// The port at which other nodes reach the gossip of this one; 0 for `bind_port`. Default: 0.
    pub advertise_port: u16,

    /// Nodes by which this one finds the cluster: IP addresses or names, with an optional port if
    /// it is not `bind_port`. Names are resolved again every 10 seconds, and all their addresses
    /// are used, so the name of a headless service is enough. Default: none; with `target: all` the
    /// process then runs without a cluster.
    #[serde(deserialize_with = "settings::comma_separated::deserialize")]
    #[schemars(with = "settings::comma_separated::Texts")]
    pub join_members: Vec<String>,

    /// Whether a generator becomes ready although no other node of `join_members` responds. Only
    /// needed for a first node that has to be ready before the next one starts. Default: false.
    pub bootstrap: bool,

    /// The number of generators that must run before they form a new cluster. Set it to more than half of
    /// them, so that one with an empty disk cannot start a second cluster after a stop of all. It does not
    /// delay a generator that has stored the voters of its cluster, or finds an active one. Default: 1.
    pub min_generators: u16,

    /// The id of the cluster, 16 hexadecimal digits in quotes. Gossip of nodes with another id is
    /// rejected. Set it to move a node to another cluster. Default: the id in `node.json`, or that of
    /// the nodes in `join_members`; a new cluster derives one from `installation`, or chooses a random one.
    pub cluster_id: String,

    /// A name that tells this installation from others with the same `cluster_label` and key, such as
    /// its Kubernetes namespace. A new cluster derives its id from it, so all its nodes need the same
    /// name. Parts with the same name reunite, even if they started apart. A cluster that already has an
    /// id keeps it, even if its nodes get different names. With a name, a generator that starts also waits
    /// for most nodes of `join_members`, so that the rollout of a wrong key stops. It is ready only when it
    /// reaches a majority of the voters. Default: none.
    pub installation: String,

    /// The name of the cluster. Gossip of nodes with another name is rejected. Default: empty.
    pub cluster_label: String,

    /// Keys that encrypt gossip, each 32 bytes in base64 (`openssl rand -base64 32`). The first one
    /// encrypts, and all can decrypt. To change the key without downtime, set `[old, new]` on all
    /// nodes, then `[new, old]`, then `[new]`. Without a key, anyone who reaches the port can join
    /// the cluster. Default: none.
    pub secret_keys: Vec<Secret>,

    /// The interval of gossip, from 50ms to 1s, the same on all nodes. A node that is silent for
    /// eight intervals counts as dead. Default: 200ms.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub gossip_interval: Duration,
}

/// The `metrics_generator.ring` block: the properties of this node in the ring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RingConfig {
    /// The id of this node, unique in the cluster and the same after a restart. Default: the last
    /// one, which `node.json` in the storage directory has; at the first start the host name.
    pub instance_id: String,

    /// The IP address at which other nodes reach this one. Default: `server.grpc_listen_address`;
    /// if that is all addresses, the address of its gossip.
    pub instance_addr: String,

    /// The port at which distributors reach this node; 0 for the port of the internal gRPC
    /// listener. Default: 0.
    pub instance_port: u16,

    /// The availability zone of this node. Default: empty.
    #[serde(alias = "instance_zone")]
    pub instance_availability_zone: String,

    /// A secret text that is part of the hash that assigns traces to generators, the same on all
    /// nodes. Clients that do not know it cannot send traces that all go to the same generator.
    /// Default: `memberlist.cluster_label`, which is not secret.
    pub cluster_seed: Secret,

    /// How the ring is stored.
    pub kvstore: KvStoreConfig,

    /// Without effect: nodes send heartbeats every `memberlist.gossip_interval`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_period: Option<Value>,
    /// Without effect: a node is dead after eight times `memberlist.gossip_interval`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_timeout: Option<Value>,
    /// Without effect: see `instance_addr`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_interface_names: Option<Value>,
    /// Without effect: IPv6 addresses always work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_inet6: Option<Value>,
}

/// The `metrics_generator.ring.kvstore` block.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KvStoreConfig {
    /// The store is always gossip. `inmemory`, Tempo's value for a single process, is accepted with
    /// the same meaning. Default: memberlist.
    pub store: KvStore,

    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Value>,
}

/// How the ring is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KvStore {
    /// By gossip.
    #[default]
    Memberlist,
    /// The same: a single process has no other nodes to gossip with.
    Inmemory,
}

/// The validated settings of gossip.
#[derive(Clone, Debug)]
pub struct GossipSettings {
    /// The UDP address on which gossip is received.
    pub bind: SocketAddr,
    /// The configured IP address at which other nodes reach it.
    pub advertise_address: Option<IpAddr>,
    /// The port at which other nodes reach it; 0 for the port of `bind`.
    pub advertise_port: u16,
    /// The seed nodes.
    pub(crate) join: Vec<SeedNode>,
    /// The gossip addresses of earlier members, which the node contacts while no seed node responds.
    pub remembered_peers: BTreeSet<SocketAddr>,
    /// Whether the node needs no response from a seed node.
    pub(crate) bootstrap: bool,
    /// The number of generators for which the node waits, unless one of them has joined a cluster.
    pub min_generators: usize,
    /// The id of the cluster, if it is known.
    pub cluster_id: Option<ClusterId>,
    /// The id that is derived from the name of the installation, if it has one.
    pub(crate) installation: Option<ClusterId>,
    /// The name of the cluster.
    pub cluster_label: String,
    /// The first key encrypts. All can decrypt.
    pub(crate) keys: Vec<[u8; KEY_BYTES]>,
    /// The interval of gossip.
    pub interval: Duration,
}

impl Default for MemberlistConfig {
    fn default() -> Self {
        Self {
            bind_addr: Vec::new(),
            bind_port: PORT,
            advertise_addr: String::new(),
            advertise_port: 0,
            join_members: Vec::new(),
            bootstrap: false,
            min_generators: 1,
            cluster_id: String::new(),
            installation: String::new(),
            cluster_label: String::new(),
            secret_keys: Vec::new(),
            gossip_interval: GOSSIP_INTERVAL,
        }
    }
}

impl MemberlistConfig {
    /// Checks the values, and returns all problems with full paths.
    pub fn validate(&self) -> Vec<Problem> {
        self.settings().err().unwrap_or_default()
    }

    /// Returns the validated settings.
    ///
    /// # Errors
    ///
    /// All problems with full paths.
    pub fn settings(&self) -> Result<GossipSettings, Vec<Problem>> {
        let mut problems = Vec::new();
        let mut problem = |key: &str, message: String| {
            problems.push(Problem::new(format!("memberlist.{key}"), message));
        };
        let mut bind: IpAddr = Ipv4Addr::UNSPECIFIED.into();
        match &self.bind_addr[..] {
            [] => {}
            [address] => match address.parse() {
                Ok(address) => bind = address,
                Err(_) => problem("bind_addr", not_an_address(address)),
            },
            _ => problem("bind_addr", "names more than one address".to_owned()),
        }
        let advertise_address = parse_address(&self.advertise_addr).unwrap_or_else(|message| {
            problem("advertise_addr", message);
            None
        });
        let mut join = Vec::new();
        for (index, text) in self.join_members.iter().enumerate() {
            match SeedNode::parse_list(text, self.bind_port) {
                Some(seeds) => join.extend(seeds),
                None => problem(
                    &format!("join_members[{index}]"),
                    format!(
                        "{text:?} is not accepted; expected a name or an address, with a port or without"
                    ),
                ),
            }
        }
        let mut keys = Vec::new();
        for (index, secret) in self.secret_keys.iter().enumerate() {
            match STANDARD
                .decode(secret.expose())
                .map(<[u8; KEY_BYTES]>::try_from)
            {
                Ok(Ok(key)) => keys.push(key),
                _ if secret.is_empty() => problem(
                    &format!("secret_keys[{index}]"),
                    "is empty; check that its environment variable is set".to_owned(),
                ),
                _ => problem(
                    &format!("secret_keys[{index}]"),
                    format!(
                        "is not {KEY_BYTES} bytes in base64; create one with \"openssl rand -base64 {KEY_BYTES}\""
                    ),
                ),
            }
        }
        if self.secret_keys.len() > MAX_KEYS {
            let message = format!("has more than {MAX_KEYS} keys");
            problem("secret_keys", message);
        }
        if !(MIN_GOSSIP_INTERVAL..=MAX_GOSSIP_INTERVAL).contains(&self.gossip_interval) {
            problem("gossip_interval", "is not from 50ms to 1s".to_owned());
        }
        let cluster_id = ClusterId::parse(&self.cluster_id);
        if cluster_id.is_none() && !self.cluster_id.is_empty() {
            problem("cluster_id", "is not 16 hexadecimal digits".to_owned());
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        Ok(GossipSettings {
            bind: (bind, self.bind_port).into(),
            advertise_address,
            advertise_port: self.advertise_port,
            join,
            remembered_peers: BTreeSet::new(),
            bootstrap: self.bootstrap,
            min_generators: self.min_generators.into(),
            cluster_id,
            installation: (!self.installation.is_empty())
                .then(|| ClusterId::of_installation(&self.cluster_label, &self.installation)),
            cluster_label: self.cluster_label.clone(),
            keys,
            interval: self.gossip_interval,
        })
    }
}

impl GossipSettings {
    /// Returns the settings that are missing to protect gossip at an address, each with a sentence
    /// about the risk.
    pub fn missing_protection(&self, address: IpAddr) -> Vec<(&'static str, &'static str)> {
        let mut missing = Vec::new();
        if !self.keys.is_empty() || address.is_loopback() {
            return missing;
        }
        missing.push((
            "memberlist.secret_keys",
            "gossip is not encrypted: anyone who reaches this UDP port can join the cluster and receive \
             spans; set memberlist.secret_keys",
        ));
        if self.cluster_label.is_empty() {
            missing.push((
                "memberlist.cluster_label",
                "two clusters without a label merge as soon as their nodes reach each other, and receive \
                 each other's spans; set memberlist.cluster_label",
            ));
        }
        missing
    }
}

impl RingConfig {
    /// Checks the values, and returns all problems with full paths.
    pub fn validate(&self) -> Vec<Problem> {
        let problem = |message| Problem::new("metrics_generator.ring.instance_addr", message);
        Vec::from_iter(self.address().err().map(problem))
    }

    /// Returns the paths of configured settings without effect, for a warning.
    pub fn without_effect(&self) -> Vec<String> {
        let ineffective = [
            ("heartbeat_period", &self.heartbeat_period),
            ("heartbeat_timeout", &self.heartbeat_timeout),
            ("instance_interface_names", &self.instance_interface_names),
            ("enable_inet6", &self.enable_inet6),
            ("kvstore.prefix", &self.kvstore.prefix),
        ];
        let ineffective = ineffective.into_iter().filter(|(_, value)| value.is_some());
        ineffective
            .map(|(key, _)| format!("metrics_generator.ring.{key}"))
            .collect()
    }

    /// Returns the configured IP address at which distributors reach this node.
    ///
    /// # Errors
    ///
    /// A message that says what is wrong with it.
    pub fn address(&self) -> Result<Option<IpAddr>, String> {
        parse_address(&self.instance_addr)
    }

    /// Returns the seed for the hashes of traces in a cluster with this label.
    pub fn cluster_seed(&self, cluster_label: &str) -> ClusterSeed {
        ClusterSeed::from_text(self.seed_text(cluster_label))
    }

    /// Returns a fingerprint of the cluster seed, which nodes compare without revealing the seed: 8
    /// hexadecimal digits. It is short, so that many guesses of a weak secret have the same
    /// fingerprint.
    pub fn cluster_seed_fingerprint(&self, cluster_label: &str) -> String {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(b"spanmill cluster seed");
        context.update(self.seed_text(cluster_label).as_bytes());
        let bytes = context.finish();
        let first = bytes.as_ref().iter().take(4);
        first.map(|byte| format!("{byte:02x}")).collect()
    }

    fn seed_text<'a>(&'a self, cluster_label: &'a str) -> &'a str {
        match self.cluster_seed.is_empty() {
            true => cluster_label,
            false => self.cluster_seed.expose(),
        }
    }
}

fn parse_address(text: &str) -> Result<Option<IpAddr>, String> {
    match text {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| not_an_address(text)),
    }
}

fn not_an_address(text: &str) -> String {
    format!("{text:?} is not accepted; expected an IP address without a port")
}

#[cfg(test)]
mod tests;
