//! `node.json`: the identity that a node keeps across restarts.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use lifecycle::durable_files::{self, if_found};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::cluster_id::ClusterId;

/// The name of the file in the storage directory.
const FILE: &str = "node.json";
/// The version of its format. New fields do not need a new version, because older releases preserve
/// them.
const FORMAT: u64 = 1;

/// The identity of this node, and its incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its id, unique in the cluster.
    pub instance_id: String,
    /// The seed of its tokens.
    pub token_seed: u64,
    /// A number that increases with each start: the time in milliseconds since the Unix epoch, or
    /// the previous number plus one if the clock was set back.
    pub incarnation: u64,
    /// The id of its cluster, if that is known.
    pub cluster_id: Option<ClusterId>,
    /// The gossip addresses of recent members of that cluster.
    pub peers: BTreeSet<SocketAddr>,
}

/// The node file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeFileError {
    /// It cannot be read or written.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// It does not have a valid identity.
    #[error(
        "{} has no valid identity of this node; remove it to start with new tokens",
        path.display()
    )]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// It was written by a later version of spanmill.
    #[error(
        "{} has format {format}, and this version of spanmill supports up to {FORMAT}",
        path.display()
    )]
    LaterFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        format: u64,
    },
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Content {
    format: u64,
    instance_id: String,
    /// 16 hexadecimal digits, because many JSON libraries lose precision above 53 bits.
    #[serde(with = "hex")]
    token_seed: u64,
    incarnation: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    peers: Vec<String>,
    /// Fields of later versions, which are preserved.
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Node {
    /// Reads the identity from the storage directory, and records a new incarnation there.
    ///
    /// `instance_id` is the configured id. A new node without one gets the id `host`. `fresh_seed`
    /// must be random.
    ///
    /// If the configured id has changed, this is another node, and it gets new tokens: the disk may
    /// be a copy of one that is in use.
    ///
    /// # Errors
    ///
    /// [`NodeFileError`]; then the file has not changed. A write that fails is only logged if the
    /// disk is full, or if only the incarnation has changed.
    pub fn open(
        directory: &Path,
        instance_id: Option<&str>,
        host: &str,
        fresh_seed: u64,
        now_ms: u64,
    ) -> Result<Self, NodeFileError> {
        let path = directory.join(FILE);
        let known = read(&path)?;
        let is_other = |known: &Content| instance_id.is_some_and(|id| id != known.instance_id);
        let is_known = known.as_ref().is_some_and(|known| !is_other(known));
        let mut kept = match known {
            Some(mut known) => {
                if is_other(&known) {
                    let id = instance_id.unwrap_or(host);
                    tracing::warn!(
                        before = known.instance_id,
                        now = id,
                        file = %path.display(),
                        "the instance_id has changed, so this node gets new tokens"
                    );
                    id.clone_into(&mut known.instance_id);
                    known.token_seed = fresh_seed;
                }
                known.incarnation = now_ms.max(known.incarnation.saturating_add(1));
                known
            }
            None => Content {
                format: FORMAT,
                instance_id: instance_id.unwrap_or(host).to_owned(),
                token_seed: fresh_seed,
                incarnation: now_ms,
                cluster_id: None,
                peers: Vec::new(),
                others: Map::new(),
            },
        };
        if let Err(source) = write(directory, &kept) {
            let is_full = matches!(
                source.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            );
            if !is_known && !is_full {
                return Err(NodeFileError::Io { path, source });
            }
            tracing::warn!(file = %path.display(), error = %source, "cannot write the node file, starting anyway");
            if kept.incarnation > now_ms {
                // The next start finds the same number in the file, and must not repeat this one.
                kept.incarnation = kept.incarnation.saturating_add(1 + fresh_seed % 100_000);
            }
        }
        Ok(Self {
            instance_id: kept.instance_id,
            token_seed: kept.token_seed,
            incarnation: kept.incarnation,
            cluster_id: kept.cluster_id.as_deref().and_then(ClusterId::parse),
            peers: kept.peers.iter().filter_map(|it| it.parse().ok()).collect(),
        })
    }

    /// Stores the id of the cluster and the addresses of its members with this identity. Blocks.
    ///
    /// # Errors
    ///
    /// [`NodeFileError`]; then the file has not changed.
    pub fn save_cluster(
        &self,
        directory: &Path,
        id: ClusterId,
        peers: &BTreeSet<SocketAddr>,
    ) -> Result<(), NodeFileError> {
        let path = directory.join(FILE);
        let content = Content {
            format: FORMAT,
            instance_id: self.instance_id.clone(),
            token_seed: self.token_seed,
            incarnation: self.incarnation,
            cluster_id: Some(id.to_string()),
            peers: peers.iter().map(SocketAddr::to_string).collect(),
            others: read(&path)?.map(|known| known.others).unwrap_or_default(),
        };
        write(directory, &content).map_err(|source| NodeFileError::Io { path, source })
    }

    /// Removes the file, so that the next start creates a new identity.
    ///
    /// # Errors
    ///
    /// The error of the system. A missing file is not an error.
    pub fn forget(directory: &Path) -> io::Result<()> {
        if_found(fs::remove_file(directory.join(FILE))).map(drop)
    }

    /// Creates an identity without a file, for nodes without state such as distributors.
    pub fn without_file(instance_id: &str, now_ms: u64) -> Self {
        Self {
            instance_id: instance_id.to_owned(),
            token_seed: 0,
            cluster_id: None,
            peers: BTreeSet::new(),
            incarnation: now_ms,
        }
    }
}

/// Reads the file; `None` if there is none.
fn read(path: &Path) -> Result<Option<Content>, NodeFileError> {
    let owned = || path.to_owned();
    let read = if_found(fs::read(path)).map_err(|source| NodeFileError::Io {
        path: owned(),
        source,
    });
    let Some(bytes) = read? else { return Ok(None) };
    let malformed = |source| NodeFileError::Malformed {
        path: owned(),
        source,
    };
    let value: Value = serde_json::from_slice(&bytes).map_err(malformed)?;
    let format = value.get("format").and_then(Value::as_u64);
    if let Some(format) = format.filter(|format| *format > FORMAT) {
        let path = owned();
        return Err(NodeFileError::LaterFormat { path, format });
    }
    serde_json::from_value(value).map(Some).map_err(malformed)
}

/// Replaces the file atomically: after a crash there is the old or the new one.
fn write(directory: &Path, kept: &Content) -> io::Result<()> {
    durable_files::replace(directory, FILE, &serde_json::to_vec_pretty(kept)?)
}

mod hex {
    use serde::de::{Deserialize, Deserializer, Error};
    use serde::ser::Serializer;

    pub(super) fn serialize<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{number:016x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        u64::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(directory: &Path, id: Option<&str>, seed: u64, now: u64) -> Node {
        Node::open(directory, id, "host", seed, now).unwrap()
    }

    fn node(instance_id: &str, token_seed: u64, incarnation: u64) -> Node {
        Node {
            instance_id: instance_id.to_owned(),
            token_seed,
            incarnation,
            cluster_id: None,
            peers: BTreeSet::new(),
        }
    }

    #[test]
    fn id_and_seed_stay_and_each_life_is_higher() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        assert_eq!(
            open(&path, None, u64::MAX, 100),
            node("host", u64::MAX, 100)
        );
        let again = Node::open(&path, None, "renamed", 6, 200).unwrap();
        assert_eq!(again, node("host", u64::MAX, 200));
        let back = open(&path, None, 7, 150);
        assert_eq!(back, node("host", u64::MAX, 201), "the clock went back");
        assert!(!path.join("node.json.new").exists());
    }

    #[test]
    fn cluster_and_its_peers_outlast_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let peers = ["10.0.0.1:7946", "[fd00::1]:7000"].map(|text| text.parse().unwrap());
        let (id, peers) = (ClusterId(7), BTreeSet::from(peers));
        let first = open(path, None, 1, 100);
        first.save_cluster(path, id, &peers).unwrap();
        for now in [200, 300] {
            let node = open(path, None, 1, now);
            assert_eq!((node.cluster_id, &node.peers), (Some(id), &peers));
        }
    }

    #[test]
    fn another_id_in_the_settings_makes_another_node() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(open(path, Some("a"), 5, 100), node("a", 5, 100));
        assert_eq!(open(path, Some("a"), 6, 200), node("a", 5, 200));
        assert_eq!(open(path, Some("b"), 7, 150), node("b", 7, 201));
        assert_eq!(open(path, None, 8, 300), node("b", 7, 300));
    }

    #[test]
    fn file_is_that_of_its_version_and_fields_of_later_ones_are_kept() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "node.json");
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        open(directory.path(), Some("g-1"), 0xabc, 100);
        format.check(FORMAT, &fs::read(&file).unwrap()).unwrap();
        for (_, kept) in format.kept().unwrap() {
            let mut kept: Value = serde_json::from_slice(&kept).unwrap();
            kept["high_water"] = 7.into();
            fs::write(&file, kept.to_string()).unwrap();
            assert_eq!(
                open(directory.path(), None, 1, 200),
                node("g-1", 0xabc, 200)
            );
            let again: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
            assert_eq!(again["high_water"], 7);
        }
    }

    #[test]
    fn file_that_cannot_be_used_is_an_error_and_stays() {
        for (text, want) in [
            (
                "{",
                "has no valid identity of this node; remove it to start with new tokens",
            ),
            (
                "{\"format\": 1}",
                "has no valid identity of this node; remove it to start with new tokens",
            ),
            (
                "{\"format\": 2, \"x\": []}",
                "has format 2, and this version of spanmill supports up to 1",
            ),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join(FILE);
            fs::write(&file, text).unwrap();
            let error = Node::open(directory.path(), None, "host", 1, 1).unwrap_err();
            assert_eq!(error.to_string(), format!("{} {want}", file.display()));
            assert_eq!(fs::read_to_string(&file).unwrap(), text);
        }
    }
}
