//! A compacted log of the documents in force. The local copy and other nodes read it from the revision that they
//! have, so their work depends only on the number of changes.

use std::collections::{BTreeMap, HashMap};

use model::TenantId;
use serde::{Deserialize, Serialize};

/// Length in bytes from which a page gets no further document.
const PAGE_BYTES: usize = 1 << 20;

/// The last valid document of each tenant that has an object in the store.
#[derive(Debug, Default)]
pub(super) struct ChangeFeed {
    by_revision: BTreeMap<u64, CopiedDocument>,
    revisions: HashMap<TenantId, u64>,
    /// The number of changes since the start.
    pub(super) revision: u64,
    /// The revision of the last deletion. A copy from before it has settings that must leave the disk.
    pub(super) erased: u64,
}

/// A document outside the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CopiedDocument {
    /// The id in base32, as everywhere in the data directory.
    pub(super) tenant: String,
    /// The time at which a node first found this version in the store. The store has one version at a time, so this
    /// orders the copies of different nodes, even across a deletion.
    pub(super) seen_ms: i64,
    /// The tag in a listing of the store, if it is known.
    pub(super) tag: Option<String>,
    /// The result of [`super::StoredLayer::abridge`].
    pub(super) text: String,
}

/// Some documents, oldest change first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) documents: Vec<CopiedDocument>,
    /// The revision after which the next page begins.
    pub(crate) revision: u64,
}

impl ChangeFeed {
    pub(super) fn get(&self, tenant: &TenantId) -> Option<&CopiedDocument> {
        self.by_revision.get(self.revisions.get(tenant)?)
    }

    /// Replaces a tenant's document. The same text keeps its time.
    pub(super) fn set(
        &mut self,
        tenant: &TenantId,
        text: String,
        tag: Option<String>,
        seen_ms: i64,
    ) {
        let seen_ms = match self.get(tenant).filter(|old| old.text == text) {
            Some(old) if old.tag == tag => return,
            Some(old) => old.seen_ms,
            None => seen_ms,
        };
        self.revision += 1;
        if let Some(replaced) = self.revisions.insert(tenant.clone(), self.revision) {
            self.by_revision.remove(&replaced);
        }
        let tenant = tenant.directory();
        let document = CopiedDocument {
            tenant,
            seen_ms,
            tag,
            text,
        };
        self.by_revision.insert(self.revision, document);
    }

    pub(super) fn erase(&mut self, tenant: &TenantId) {
        if let Some(revision) = self.revisions.remove(tenant) {
            self.by_revision.remove(&revision);
            self.revision += 1;
            self.erased = self.revision;
        }
    }

    /// Returns the first documents that have changed after a revision.
    pub(super) fn after(&self, revision: u64) -> Page {
        let (mut documents, mut bytes) = (Vec::new(), 0);
        for (&revision, document) in self.by_revision.range(revision.saturating_add(1)..) {
            documents.push(document.clone());
            bytes += document.tenant.len() + document.text.len();
            if bytes >= PAGE_BYTES {
                return Page {
                    documents,
                    revision,
                };
            }
        }
        Page {
            documents,
            revision: self.revision,
        }
    }
}
