//! A write-back buffer for the end of a segment: the bytes that the disk has rejected.
//!
//! Readers see the file and the tail as one segment, so samples are delivered from memory while the
//! disk is full. The tail is written to the file when the disk works again.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The memory that the tails of one tenant use. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct TailMemory {
    tenant_bytes: Arc<AtomicU64>,
    total_bytes: Arc<AtomicU64>,
    max_bytes: u64,
}

/// The bytes of a segment that follow those in its file. Empty while the disk works.
#[derive(Debug)]
pub(crate) struct MemoryTail {
    memory: TailMemory,
    state: Mutex<State>,
}

/// The result of [`MemoryTail::read_at`].
#[derive(Clone, Copy, Debug)]
pub(super) enum TailRead {
    /// This many bytes were copied from memory.
    Copied(usize),
    /// Up to this many bytes have to be read from the file.
    InFile(usize),
}

#[derive(Debug, Default)]
struct State {
    /// The offset of `bytes` in the segment. 0 if there is no file yet.
    start: u64,
    bytes: Vec<u8>,
    samples: u64,
    is_removed: bool,
}

impl TailMemory {
    /// Creates the account of a tenant. `total_bytes` counts the bytes of all tenants.
    pub(super) fn new(total_bytes: Arc<AtomicU64>, max_bytes: u64) -> Self {
        Self {
            tenant_bytes: Arc::default(),
            total_bytes,
            max_bytes,
        }
    }

    /// Returns whether the tenant has bytes in memory.
    pub(super) fn is_used(&self) -> bool {
        self.tenant_bytes.load(Ordering::Relaxed) > 0
    }

    /// Returns whether the tenant may use `bytes` more. Its limit is the memory that remains free (a
    /// dynamic threshold), so tenants whose destinations are down always leave memory for the others.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let used =
            self.tenant_bytes.load(Ordering::Relaxed) + self.total_bytes.load(Ordering::Relaxed);
        used + 2 * bytes as u64 <= self.max_bytes
    }

    fn add(&self, bytes: usize) {
        self.tenant_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.total_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn release(&self, bytes: usize) {
        self.tenant_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
        self.total_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }
}

impl MemoryTail {
    /// Creates an empty tail.
    pub(super) fn new(memory: TailMemory) -> Self {
        Self {
            memory,
            state: Mutex::default(),
        }
    }

    /// Returns whether the file has the whole segment.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().bytes.is_empty()
    }

    /// Returns whether the segment has a file.
    pub(super) fn has_file(&self) -> bool {
        let state = self.state.lock();
        state.bytes.is_empty() || state.start > 0
    }

    /// Returns the number of samples in memory.
    pub(super) fn samples(&self) -> u64 {
        self.state.lock().samples
    }

    /// Appends bytes with a number of samples. `at` is the size of the segment before them.
    pub(super) fn push(&self, at: u64, bytes: &[u8], samples: u32) {
        let mut state = self.state.lock();
        if state.bytes.is_empty() {
            state.start = at;
        }
        state.bytes.extend_from_slice(bytes);
        state.samples += u64::from(samples);
        self.memory.add(bytes.len());
    }

    /// Copies the bytes at an offset of the segment, if they are in memory.
    pub(super) fn read_at(&self, buffer: &mut [u8], at: u64) -> TailRead {
        let state = self.state.lock();
        if state.bytes.is_empty() {
            return TailRead::InFile(buffer.len());
        }
        let Some(offset) = at.checked_sub(state.start) else {
            return TailRead::InFile(buffer.len().min((state.start - at) as usize));
        };
        let mut bytes = state.bytes.get(offset as usize..).unwrap_or_default();
        TailRead::Copied(io::Read::read(&mut bytes, buffer).unwrap_or(0))
    }

    /// Marks the segment as removed, so that a concurrent write-back does not create its file again.
    pub(super) fn mark_removed(&self) {
        self.state.lock().is_removed = true;
    }

    /// Returns whether the segment was removed.
    pub(super) fn is_removed(&self) -> bool {
        self.state.lock().is_removed
    }

    /// Moves the bytes to the segment's file, and syncs it if `syncs`.
    ///
    /// # Errors
    ///
    /// An error of the system. Then all bytes stay in memory.
    pub(super) fn write_back(&self, path: &Path, syncs: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.bytes.is_empty() || state.is_removed {
            return Ok(());
        }
        let is_new = state.start == 0;
        if is_new && let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let file = OpenOptions::new()
            .write(true)
            .create_new(is_new)
            .open(path)?;
        let mut written = file.write_all_at(&state.bytes, state.start);
        if syncs {
            written = written.and_then(|()| file.sync_data());
        }
        if written.is_err() {
            // The next start would report a partial file as damaged.
            let _ = match is_new {
                true => fs::remove_file(path),
                false => file.set_len(state.start),
            };
            return written;
        }
        self.memory.release(state.bytes.len());
        *state = State::default();
        Ok(())
    }
}

impl Drop for MemoryTail {
    fn drop(&mut self) {
        self.memory.release(self.state.get_mut().bytes.len());
    }
}
