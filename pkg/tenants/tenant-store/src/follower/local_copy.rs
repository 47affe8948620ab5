//! Copies of a layer outside the store: an append-only file with compaction, and the documents of other nodes.
//!
//! With the file, a start fetches only the documents that have changed, and works while the store is down.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use lifecycle::durable_files::{self, Replacement};
use model::{Clock, TenantId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use settings::{Problem, Problems};
use telemetry::LogThrottle;

use super::change_feed::{CopiedDocument, Page};
use super::{Follower, LOG_TARGET, StoredLayer, Update};

/// The interval at which changes are written to the file.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_millis(500);

/// The format version of the file.
const FORMAT: u64 = 2;

/// Number of bytes that a file may grow by, beyond a quarter of its compacted length.
const SLACK_BYTES: usize = 64 << 10;

/// Minimum interval between warnings that the file cannot be written.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The changes that the store has lost, by tenant id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LostChanges {
    /// The time of the last change that this node has seen.
    #[serde(rename = "lost_changes")]
    pub(crate) times: BTreeMap<String, i64>,
    /// The account after that change.
    #[serde(rename = "lost_accounts", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) accounts: BTreeMap<String, serde_json::Value>,
}

/// The file of one layer.
#[derive(Debug)]
pub(crate) struct LocalCopy {
    pub(super) clock: Clock,
    path: PathBuf,
    /// `None` at the start and after a failure, when the file may end in a part of a line.
    saved: Mutex<Option<Saved>>,
    failures: LogThrottle,
}

/// The state of the file.
#[derive(Debug)]
struct Saved {
    header: Header,
    revision: u64,
    /// Number of bytes that can be appended before the next compaction.
    room: usize,
}

/// The first line. Each further one is a [`CopiedDocument`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Header {
    format: u64,
    #[serde(flatten)]
    lost_changes: LostChanges,
}

impl LocalCopy {
    pub(crate) fn new(path: PathBuf, clock: Clock) -> Self {
        Self {
            clock,
            path,
            saved: Mutex::default(),
            failures: LogThrottle::new(LOG_INTERVAL),
        }
    }
}

impl<L: StoredLayer> Follower<L> {
    /// Applies the file, and returns whether there is a valid one. Blocks.
    pub(crate) fn restore(&self) -> bool {
        let Ok(bytes) = fs::read(&self.copy.path) else {
            return false;
        };
        let restored = self.restore_from(&bytes).inspect_err(|problems| {
            tracing::warn!(
                target: LOG_TARGET,
                file = %self.copy.path.display(),
                problem = problems.summary(),
                "ignoring the copy of {}",
                L::NAME
            );
        });
        restored.is_ok()
    }

    fn restore_from(&self, bytes: &[u8]) -> Result<(), Problems> {
        let damaged = |line: usize| Problem::new("", format!("is damaged in line {line}"));
        let mut lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let header = serde_json::from_slice::<Header>(lines.next().unwrap_or_default());
        let Header {
            format,
            lost_changes,
        } = header.map_err(|_| damaged(1))?;
        let mut latest = BTreeMap::new();
        if format > FORMAT {
            let message =
                format!("has format {format}, and this version of spanmill knows {FORMAT}");
            return Err(Problem::new("", message).into());
        } else if format < FORMAT {
            for (tenant, text) in L::split_first_format(bytes)? {
                let tenant = tenant.directory();
                latest.insert(
                    tenant.clone(),
                    CopiedDocument {
                        tenant,
                        seen_ms: 0,
                        tag: None,
                        text,
                    },
                );
            }
        }
        // A crash can leave a part of the last line.
        for (line, number) in lines.filter(|line| line.ends_with(b"\n")).zip(2..) {
            let document: CopiedDocument =
                serde_json::from_slice(line).map_err(|_| damaged(number))?;
            latest.insert(document.tenant.clone(), document);
        }
        let updates = latest.into_values().filter_map(Self::update_from).collect();
        self.layer.restore_lost_changes(lost_changes);
        self.apply_locked(&mut self.known.lock(), updates);
        Ok(())
    }

    /// As [`Self::save`], but creates no file for a layer that has never had a document. Blocks.
    pub(crate) fn save_unless_empty(&self) {
        let has_changes = self.known.lock().feed.revision > 0;
        // A damaged file can have settings of tenants that were deleted since.
        if has_changes || self.copy.path.exists() {
            self.save();
        }
    }

    /// Returns the first documents that have changed after a revision. Blocks.
    pub(crate) fn changes_after(&self, revision: u64) -> Page {
        self.known.lock().feed.after(revision)
    }

    /// Applies the documents of another node that are newer, unless this process has its store by now. Blocks.
    pub(crate) fn adopt(&self, documents: Vec<CopiedDocument>) {
        let mut known = self.known.lock();
        if self.has_polled() && self.store.check_own().is_ok() {
            return;
        }
        let newer = documents.into_iter().filter_map(|other| {
            let tenant = TenantId::key_from_directory(&other.tenant)?;
            let own = known.feed.get(&tenant);
            if own.is_some_and(|own| !Self::is_newer(&other, own)) {
                return None;
            }
            // Without a tag and a new number, the store has the last word.
            let sequence = known.documents.get(&tenant).map_or(0, |it| it.sequence);
            Some(Update {
                tag: None,
                sequence,
                ..Self::update_from(other)?
            })
        });
        let newer = newer.collect();
        self.apply_locked(&mut known, newer);
    }

    /// Times decide only if the histories do not: clocks differ, and a slow response makes an old version look new.
    fn is_newer(other: &CopiedDocument, own: &CopiedDocument) -> bool {
        own.text != other.text
            && L::compare(&other.text, &own.text)
                .then(other.seen_ms.cmp(&own.seen_ms))
                .is_gt()
    }

    pub(super) fn update_from(document: CopiedDocument) -> Option<Update<L::Document>> {
        Some(Update {
            tenant: TenantId::key_from_directory(&document.tenant)?,
            tag: document.tag,
            sequence: 0,
            seen_ms: document.seen_ms,
            content: Self::content_of(document.text.as_bytes()),
            text: Some(document.text),
        })
    }

    /// Writes the changes since the last successful call to the file. Blocks.
    pub(crate) fn save(&self) {
        let mut saved = self.copy.saved.lock();
        let header = Header {
            format: FORMAT,
            lost_changes: self.layer.lost_changes(),
        };
        // Read first, so that the next call sees a deletion during this one.
        let (revision, erased) = {
            let known = self.known.lock();
            (known.feed.revision, known.feed.erased)
        };
        let appended = saved
            .take()
            .filter(|it| it.header == header && it.revision >= erased && it.room > 0)
            .and_then(|it| self.append(it, revision).ok());
        match appended.map_or_else(|| self.compact(header, revision), Ok) {
            Ok(now) => *saved = Some(now),
            Err(error) => {
                // An outdated copy would bring old limits and destinations back.
                let _ = durable_files::remove_file(&self.copy.path);
                if self.copy.failures.admit().is_some() {
                    tracing::warn!(
                        target: LOG_TARGET,
                        error = &error as &dyn Error,
                        "cannot copy {} to storage.path; this node needs their store at its next start",
                        L::NAME
                    );
                }
            }
        }
    }

    fn append(&self, mut saved: Saved, revision: u64) -> io::Result<Saved> {
        if saved.revision < revision {
            let mut file = File::options().append(true).open(&self.copy.path)?;
            let length = self.write_changes(&mut file, saved.revision)?;
            file.sync_data()?;
            (saved.revision, saved.room) = (revision, saved.room.saturating_sub(length));
        }
        Ok(saved)
    }

    fn compact(&self, header: Header, revision: u64) -> io::Result<Saved> {
        self.copy.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let (replacement, mut room) = (Replacement::of(&self.copy.path).private(), SLACK_BYTES);
        replacement.prepare(|file| {
            writeln!(file, "{}", serde_json::to_string(&header)?)?;
            room += self.write_changes(file, 0)? / 4;
            Ok(())
        })?;
        replacement.finish()?;
        Ok(Saved {
            header,
            revision,
            room,
        })
    }

    /// Writes the documents that have changed after a revision, and returns their length in bytes.
    fn write_changes(&self, file: &mut File, mut revision: u64) -> io::Result<usize> {
        let mut length = 0;
        loop {
            let (page, mut lines) = (self.changes_after(revision), Vec::new());
            if page.documents.is_empty() {
                return Ok(length);
            }
            for document in &page.documents {
                serde_json::to_writer(&mut lines, document)?;
                lines.push(b'\n');
            }
            file.write_all(&lines)?;
            (revision, length) = (page.revision, length + lines.len());
        }
    }
}
