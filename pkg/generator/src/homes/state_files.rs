//! Saves what no other generator has taken at a planned stop, and restores it. See docs/formats.md.
//!
//! A restored state is only a copy. It continues if the takeover shows that it is the newest.

use std::fs;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use lifecycle::run_in_parallel;
use model::TenantId;
use prost::Message as _;
use proto::cluster::SavedHome;
use registry::{RestoreError, Snapshot};
use telemetry::error_chain;
use xxhash_rust::xxh3::xxh3_64;

use super::awaited::Awaited;
use super::earlier_buckets::for_any_version;
use super::{Homes, Voter, wire};
use crate::state_dir::{CONCURRENT_SAVES, LoadError, SaveError, StateDir, StateFile, TenantDir};

/// The first bytes of the file `home`. Its version, a checksum and a [`SavedHome`] follow.
const MAGIC: &[u8; 8] = b"spanhome";
const VERSION: u32 = 1;

/// The name of the file with the time of the stop, and the other generators at that time, one on each line.
const GENERATORS_FILE: &str = "generators";

impl Homes {
    /// Saves the states and increments that no other generator has, and the spans that wait for their
    /// counterpart. Call this after [`stop`](Self::stop), when ticks have ended.
    pub fn save(&self, now: Instant) {
        self.save_votes();
        let Some(state_dir) = &self.tenants.state_dir else {
            return;
        };
        let saved = AtomicU64::new(0);
        run_in_parallel(CONCURRENT_SAVES, self.entries(), |(tenant, _)| {
            match self.save_tenant(&tenant, &state_dir.of(&tenant), now) {
                Ok(is_saved) => _ = saved.fetch_add(is_saved.into(), Ordering::Relaxed),
                Err(error) => error.log(&tenant),
            }
        });
        if let Err(error) = self
            .save_generators(state_dir)
            .and_then(|()| state_dir.sync())
        {
            let (path, error) = (state_dir.path().display(), error_chain(&error));
            tracing::warn!(%path, %error, "cannot write to the state directory; if all generators stop, counters may restart from 0");
        }
        if let tenants @ 1.. = saved.into_inner() {
            tracing::info!(tenants, "series saved for the next start");
        }
    }

    /// Ends a permanent stop. It only [saves](Self::save) if this generator has counts that no home has confirmed,
    /// and returns whether it did.
    pub fn save_if_needed(&self, now: Instant) -> bool {
        let mut spans = 0;
        for (tenant, _) in self.entries() {
            let has_ended = self.with_entry(&tenant, |entry| entry.series.has_ended);
            self.with_tenant(&tenant, now, |step| {
                let saved = step.take_saved();
                let unwritten = saved.tenures.iter().map(homes::Tenure::unwritten_spans);
                let unconfirmed = saved.counts.iter().map(|counts| counts.increments.spans);
                let left: u64 = unwritten.chain(unconfirmed).sum();
                if !has_ended {
                    spans += left;
                    step.tenant.restore(saved);
                } else if left > 0 {
                    step.host.report(homes::Event::PossiblyLost(left));
                }
            });
        }
        if spans > 0 {
            self.save(now);
            tracing::warn!(
                spans,
                "no home has confirmed the last counts of this generator; to keep them, start it again, and remove \
                 it when most generators work"
            );
        } else {
            self.state.voter.remove_files();
            for (_, instance) in self.tenants.all() {
                instance.waiting_spans().log_unsaved();
            }
        }
        spans > 0
    }

    fn save_votes(&self) {
        *self.state.is_saved.write() = true;
        let entries = self.entries().into_iter();
        let votes = entries
            .map(|(tenant, entry)| (tenant.to_string(), entry.lock().machine.vote_mut().clone()));
        self.state.voter.save_votes(votes.collect());
    }

    /// Continues with the votes of the previous process. Returns the voter, which still has their file.
    pub(crate) fn restore_votes(&self) -> Voter {
        for (tenant, vote) in self.state.voter.take_saved_votes() {
            if let Ok(tenant) = TenantId::parse(&tenant) {
                self.with_entry(&tenant, |entry| *entry.machine.vote_mut() = vote);
            }
        }
        self.state.voter.clone()
    }

    fn save_generators(&self, state_dir: &StateDir) -> io::Result<()> {
        let mut text = self
            .tenants
            .dependencies
            .clock
            .corrected_millis()
            .to_string();
        for id in &*self.state.generators_before_stop.lock() {
            text = text + "\n" + id;
        }
        fs::create_dir_all(state_dir.path())?;
        fs::write(state_dir.path().join(GENERATORS_FILE), text)
    }

    /// Reads and deletes the list of the other generators at the last stop.
    pub(crate) fn restore_awaited_generators(&self, state_dir: &StateDir) {
        let path = state_dir.path().join(GENERATORS_FILE);
        let Ok(text) = fs::read_to_string(&path) else {
            return;
        };
        // A file that stays only makes the next start wait.
        let _ = fs::remove_file(path);
        let mut lines = text.lines();
        *self.state.awaited.lock() = Some(Awaited {
            stopped_ms: lines.next().and_then(|line| line.parse().ok()).unwrap_or(0),
            generators: lines.map(str::to_owned).collect(),
            since: None,
        });
    }

    /// Restores the file `home` of a directory, and returns its tenant; `None` if there is no such file.
    ///
    /// # Errors
    ///
    /// [`LoadError`]. Then nothing was restored.
    pub(crate) fn restore(&self, directory: &TenantDir) -> Result<Option<TenantId>, LoadError> {
        let Some(file) = directory.open(StateFile::Home)? else {
            return Ok(None);
        };
        let (tenant, saved) =
            read(file).map_err(|error| directory.cannot_restore(StateFile::Home, error))?;
        directory.is_of(&tenant)?;
        if self.tenants.is_being_deleted(&tenant) {
            return Ok(None);
        }
        if let Some(Ok(snapshot)) = saved
            .state
            .as_ref()
            .map(|state| Snapshot::open(&state.registry[..]))
        {
            self.tenants
                .dependencies
                .clock
                .recheck_if_far_from(snapshot.header().saved_ms);
        }
        self.with_entry(&tenant, |entry| {
            entry.machine.restore(wire::read_saved(saved))
        });
        Ok(Some(tenant))
    }

    /// Saves a tenant. Returns whether there was anything to save.
    fn save_tenant(
        &self,
        tenant: &TenantId,
        directory: &TenantDir,
        now: Instant,
    ) -> Result<bool, SaveError> {
        let (view, config) = (self.state.voter.view(), self.tenants.config_of(tenant));
        let next_id = || (view.own.incarnation, self.state.next_sequence());
        let saved = self.with_tenant(tenant, now, |step| step.take_saved());
        let mut saved = wire::saved(tenant, &view.id, saved, next_id);
        saved.increments = saved
            .increments
            .into_iter()
            .map(|counts| for_any_version(&config, counts))
            .collect();
        let instance = self.tenants.get(tenant);
        let waiting = instance.as_ref().map(|instance| instance.waiting_spans());
        if self.with_entry(tenant, |entry| entry.series.has_ended) {
            waiting.iter().for_each(|waiting| waiting.log_unsaved());
            return Ok(false);
        }
        let waiting = waiting.filter(|it| !it.is_empty());
        if saved.state.is_none() && saved.increments.is_empty() && waiting.is_none() {
            return Ok(false);
        }
        directory.save(StateFile::Home, |out| write(&saved, out).map(Some))?;
        waiting.map_or(Ok(()), |it| it.save(directory))?;
        Ok(true)
    }
}

fn write(saved: &SavedHome, mut out: impl Write) -> io::Result<()> {
    let message = saved.encode_to_vec();
    out.write_all(MAGIC)?;
    out.write_all(&VERSION.to_le_bytes())?;
    out.write_all(&xxh3_64(&message).to_le_bytes())?;
    out.write_all(&message)?;
    out.flush()
}

fn read(mut input: impl Read) -> Result<(TenantId, SavedHome), RestoreError> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).map_err(RestoreError::Read)?;
    let bytes = Bytes::from(bytes);
    let rest = bytes.strip_prefix(MAGIC).ok_or(RestoreError::Foreign)?;
    let truncated = || RestoreError::damaged("it is truncated");
    let (version, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let version = u32::from_le_bytes(*version);
    if version != VERSION {
        return Err(RestoreError::Version { version });
    }
    let (checksum, message) = rest.split_first_chunk().ok_or_else(truncated)?;
    if u64::from_le_bytes(*checksum) != xxh3_64(message) {
        return Err(RestoreError::damaged("its checksum is wrong"));
    }
    let saved = SavedHome::decode(bytes.slice_ref(message));
    let saved = saved.map_err(|_| RestoreError::damaged("its message cannot be read"))?;
    let tenant = TenantId::parse(&saved.tenant)
        .map_err(|_| RestoreError::damaged("its tenant id is invalid"))?;
    Ok((tenant, saved))
}

#[cfg(test)]
mod tests {
    use proto::cluster::{
        AppliedIncrements, ExternalLabels, Increments, StateVersion, TenantState,
    };

    use super::*;

    fn saved() -> SavedHome {
        let (source, incarnation) = ("g-1".to_owned(), 5);
        SavedHome {
            tenant: "acme".to_owned(),
            state: Some(TenantState {
                version: Some(StateVersion { term: 1, number: 2 }),
                registry: "series".into(),
                applied: vec![AppliedIncrements {
                    source: source.clone(),
                    incarnation,
                    sequence: 3,
                    applied_ms: 4,
                }],
                pushes: "pushes".into(),
                labels: Some(ExternalLabels {
                    names: vec!["a".to_owned()],
                    values: vec!["b".to_owned()],
                }),
                ..TenantState::default()
            }),
            increments: vec![Increments {
                source,
                incarnation,
                sequence: 6,
                spans: 7,
                registry: "counts".into(),
                ..Increments::default()
            }],
            tenures: Vec::new(),
        }
    }

    #[test]
    fn every_version_of_the_file_is_read() {
        let mut written = Vec::new();
        write(&saved(), &mut written).unwrap();
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "home");
        format.check(VERSION.into(), &written).unwrap();
        for (version, kept) in format.kept().unwrap() {
            assert_eq!(read(&kept[..]).unwrap().1, saved(), "{version}");
        }
    }

    #[test]
    fn changed_or_missing_bytes_are_noticed() {
        let mut written = Vec::new();
        write(&saved(), &mut written).unwrap();
        for place in 0..written.len() {
            let mut changed = written.clone();
            changed[place] ^= 1;
            assert!(
                read(&changed[..]).is_err() && read(&written[..place]).is_err(),
                "{place}"
            );
        }
    }
}
