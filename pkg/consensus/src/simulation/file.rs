//! A volume with a page cache. A power failure keeps a random subset of the unflushed sectors.

use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::file::LogFile;
use crate::simulation::runtime::{change, kill, random, trace};

const SECTOR_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Volume {
    /// The file as the running process sees it.
    pub(crate) cached: Vec<u8>,
    durable: Vec<u8>,
    unflushed: Vec<(usize, Vec<u8>)>,
    /// Whether the file cannot grow.
    pub(crate) is_full: bool,
    /// Whether every operation fails.
    pub(crate) is_broken: bool,
    /// Whether flushes do nothing. No log survives that, which shows that the simulation notices a loss.
    pub(crate) ignores_flushes: bool,
    /// The number of flushes that succeed before the power fails during one.
    pub(crate) flushes_left: Option<u64>,
    pub(crate) lost_sectors: u64,
}

/// The file of the log, as one process has opened it.
#[derive(Debug)]
pub(crate) struct Handle(pub(crate) Arc<Mutex<Volume>>, pub(crate) usize);

impl Volume {
    pub(crate) fn lose_power(&mut self) {
        let kept_percent = if self.ignores_flushes {
            0
        } else {
            [0, 50, 95, 100][random(0..4) as usize]
        };
        for (offset, bytes) in mem::take(&mut self.unflushed) {
            for (start, sector) in (offset..)
                .step_by(SECTOR_BYTES)
                .zip(bytes.chunks(SECTOR_BYTES))
            {
                match random(0..100) < kept_percent {
                    true => self.durable[start..][..sector.len()].copy_from_slice(sector),
                    false => self.lost_sectors += 1,
                }
            }
        }
        (self.cached, self.flushes_left) = (self.durable.clone(), None);
    }
}

impl Handle {
    fn volume(&self) -> io::Result<MutexGuard<'_, Volume>> {
        // The destructors of a crashed process must not write.
        let volume = self.0.lock();
        match volume.is_broken || change(self.1, |it| it.is_dead) {
            true => Err(io::Error::other("I/O error")),
            false => Ok(volume),
        }
    }
}

impl LogFile for Handle {
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut volume = self.volume()?;
        let zeros = vec![0; (bytes as usize).saturating_sub(volume.cached.len())];
        if volume.is_full && !zeros.is_empty() {
            return Err(ErrorKind::StorageFull.into());
        }
        volume.cached.extend_from_slice(&zeros);
        volume.durable.extend_from_slice(&zeros);
        Ok(())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(&self.volume()?.cached[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut volume = self.volume()?;
        trace((offset, bytes.len()));
        volume.cached[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        volume.unflushed.push((offset as usize, bytes.to_vec()));
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let mut volume = self.volume()?;
        if volume.flushes_left == Some(0) {
            kill(self.1);
            volume.lose_power();
            return Err(io::Error::other("power failure"));
        }
        volume.flushes_left = volume.flushes_left.map(|it| it - 1);
        if !volume.ignores_flushes {
            for (offset, bytes) in mem::take(&mut volume.unflushed) {
                volume.durable[offset..][..bytes.len()].copy_from_slice(&bytes);
            }
        }
        Ok(())
    }
}
