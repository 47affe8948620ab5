//! An interner for the labels of waiting spans, so that they are written once and not for each span.

use std::sync::Arc;

use hashbrown::HashTable;
use model::LabelSetBuf;
use registry::{InvalidLabels, LaneKey};

/// The series in which a span would count.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) key: LaneKey,
    /// Its canonical label set; `None` if a value is not UTF-8.
    pub(super) labels: Option<Box<[u8]>>,
}

#[derive(Debug, Default)]
pub(super) struct SeriesCache {
    by_key: HashTable<Arc<Series>>,
    /// The size of all series in bytes, and that after the last sweep.
    bytes: usize,
    swept_bytes: usize,
    buffer: LabelSetBuf,
}

impl Series {
    /// Returns a value by which all generators choose the same one of two series, in any order of arrival.
    pub(super) fn order(series: Option<&Arc<Self>>) -> Option<&[u8]> {
        series?.labels.as_deref()
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.labels.as_ref().map_or(0, |it| it.len())
    }
}

impl SeriesCache {
    /// Returns the series with a key. For a new key, `describe` writes its labels.
    #[inline]
    pub(super) fn get(
        &mut self,
        key: LaneKey,
        describe: impl FnOnce(&mut LabelSetBuf) -> Result<(), InvalidLabels>,
    ) -> Arc<Series> {
        if let Some(series) = self.by_key.find(key.low_bits(), |it| it.key == key) {
            return Arc::clone(series);
        }
        self.buffer.clear();
        let labels = describe(&mut self.buffer).ok();
        let labels = labels.map(|()| self.buffer.finish().as_bytes().into());
        let series = Arc::new(Series { key, labels });
        self.bytes += series.size();
        self.by_key
            .insert_unique(key.low_bits(), Arc::clone(&series), |it| it.key.low_bits());
        series
    }

    /// Returns whether the series in use take more than `max_bytes`. It lets them exceed that until the cache has
    /// doubled, so that sweeps take constant time for each new series.
    pub(super) fn exceeds(&mut self, max_bytes: usize) -> bool {
        if self.bytes > max_bytes.max(2 * self.swept_bytes) {
            self.sweep();
        }
        self.swept_bytes > max_bytes
    }

    /// Removes the series that no span refers to.
    pub(super) fn sweep(&mut self) {
        self.by_key.retain(|series| Arc::strong_count(series) > 1);
        if self.by_key.capacity() > 4 * self.by_key.len() {
            self.by_key.shrink_to_fit(|it| it.key.low_bits());
        }
        self.bytes = self.by_key.iter().map(|it| it.size()).sum();
        self.swept_bytes = self.bytes;
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes + self.by_key.allocation_size()
    }
}
