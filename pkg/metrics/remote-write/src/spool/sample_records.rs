//! Writes and reads records of samples. A record has the rows of one collection or of a part of
//! it. A row has all series of one label set.

use encoding::{Fields, put_bytes, put_varint};
use model::{Exemplar, HistogramSample, LabelSet, Metadata, Point, SampleSink, Series};

use super::definitions::{DefinedLabelSet, Definitions};
use super::dictionary::{Dictionary, NO_METADATA};
use super::record::{self, HEADER_BYTES, Kind, NewRecord};
use super::row_encoding::{RowReader, RowWriter, Times, Values};

/// The size in bytes at which a record is closed.
///
/// A queue holds one record in memory at a time, and damage on disk costs at least one.
const FULL_BYTES: usize = 64 << 10;

/// The size of new definitions, in bytes, at which a record is closed, so that the record of
/// definitions has about the same size.
const FULL_DEFINITIONS_BYTES: usize = 32 << 10;

/// The size in bytes of the three times at the beginning of a payload.
const TIMES_BYTES: usize = 24;

/// Fills records with the rows that it gets as a [`SampleSink`]. Each row has to be ended with
/// [`SamplesWriter::end_row`].
#[derive(Debug, Default)]
pub(crate) struct SamplesWriter {
    /// The definitions of the segment that the records are for.
    pub(crate) dictionary: Dictionary,
    /// The fields of [`RecordHead`] for the next record.
    pub(crate) pushed_ms: i64,
    pub(crate) trace_id_label: String,
    pub(crate) delivered_to: Vec<u64>,
    /// The current record.
    pub(crate) record: Vec<u8>,
    times: Option<Times>,
    /// The time of its latest sample. That of its first series can be earlier: a last value before its marker.
    newest_ms: Option<i64>,
    samples: u32,
    /// The current row.
    row: RowWriter,
    label_set: Vec<u8>,
    started_ms: Option<i64>,
    metadata: u32,
    shape: Vec<u32>,
    row_samples: u32,
    shape_guess: u32,
    series_guess: u32,
}

impl SamplesWriter {
    /// Starts a record.
    fn begin(&mut self) {
        self.record.clear();
        self.record.resize(HEADER_BYTES + TIMES_BYTES, 0);
        if !self.delivered_to.is_empty() {
            put_varint(&mut self.record, self.delivered_to.len() as u64);
            for key in &self.delivered_to {
                self.record.extend_from_slice(&key.to_le_bytes());
            }
        }
        put_bytes(&mut self.record, self.trace_id_label.as_bytes());
    }

    /// Adds a series with a number of samples to the shape of the row.
    #[inline]
    fn add_to_shape(&mut self, series: Series<'_>, samples: usize) {
        let number = self
            .dictionary
            .series(series, self.metadata, self.series_guess);
        self.series_guess = number + 1;
        self.shape.push(number);
        self.row_samples += samples as u32;
    }

    /// Ends the row, if there is one. Returns whether the record is full.
    pub(crate) fn end_row(&mut self) -> bool {
        if self.shape.is_empty() {
            return false;
        }
        if self.samples == 0 {
            self.begin();
        }
        let dictionary = &mut self.dictionary;
        let labels = LabelSet::from_canonical(&self.label_set);
        let label_set = dictionary.label_set(labels, self.started_ms);
        let shape = dictionary.shape(&self.shape, self.shape_guess);
        self.shape_guess = shape;
        // The next row probably has the same series.
        self.series_guess = dictionary.first_of(shape);
        put_varint(&mut self.record, label_set.into());
        put_varint(&mut self.record, shape.into());
        self.record.extend_from_slice(&self.row.bytes);
        self.samples += self.row_samples;
        self.shape.clear();
        self.record.len() >= FULL_BYTES || dictionary.new_bytes() >= FULL_DEFINITIONS_BYTES
    }

    /// Returns the record, after the end of its last row; `None` if it has no rows.
    pub(crate) fn take(&mut self) -> Option<NewRecord> {
        // The first series of a record sets its times.
        let times = self.times.take()?;
        let all_times = [
            times.now_ms,
            times.zero_ms.unwrap_or_default(),
            self.pushed_ms,
        ];
        let all_times = all_times.map(i64::to_le_bytes);
        record::put(&mut self.record, HEADER_BYTES, all_times.as_flattened());
        Some(NewRecord {
            kind: match self.delivered_to.is_empty() {
                true => Kind::Samples,
                false => Kind::Imported,
            },
            bytes: std::mem::take(&mut self.record),
            samples: std::mem::take(&mut self.samples),
            newest_ms: self.newest_ms.take().unwrap_or(times.now_ms),
        })
    }
}

impl SampleSink for SamplesWriter {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.label_set.clear();
        self.label_set.extend_from_slice(labels.as_bytes());
        self.started_ms = None;
        self.metadata = NO_METADATA;
        self.shape.clear();
        self.row.clear();
        self.row_samples = 0;
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.started_ms = Some(timestamp_ms);
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.metadata = self.dictionary.metadata(metadata);
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        if let Some(last) = points.last() {
            self.newest_ms = self.newest_ms.max(Some(last.timestamp_ms));
            self.add_to_shape(series, points.len());
            self.row
                .points(points, exemplar.as_slice(), &mut self.times);
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        if let Some(last) = samples.last() {
            self.newest_ms = self.newest_ms.max(Some(last.timestamp_ms));
            self.add_to_shape(Series { name, le: None }, samples.len());
            self.row.histograms(samples, exemplars, &mut self.times);
        }
    }
}

/// The fields that all rows of a record share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHead<'a> {
    times: Times,
    /// When the earliest span of its samples was received, in milliseconds since the Unix epoch; 0
    /// if that is not known.
    pub(crate) pushed_ms: i64,
    /// The name of the label with the trace id of exemplars.
    pub(crate) trace_id_label: &'a str,
    /// The keys of destinations that have the samples already, 8 bytes each.
    delivered_to: &'a [u8],
}

impl RecordHead<'_> {
    /// Returns the keys of destinations that have the samples already.
    pub(crate) fn delivered_to(&self) -> impl Iterator<Item = u64> {
        let (keys, _) = self.delivered_to.as_chunks::<8>();
        keys.iter().map(|key| u64::from_le_bytes(*key))
    }

    /// Returns whether a destination has the samples already.
    pub(crate) fn is_delivered_to(&self, key: u64) -> bool {
        self.delivered_to().any(|delivered| delivered == key)
    }
}

/// Reads the rows of a record.
#[derive(Debug)]
pub(crate) struct SamplesReader<'a> {
    fields: Fields<'a>,
    definitions: &'a Definitions,
    pub(crate) head: RecordHead<'a>,
}

/// A row before its samples are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) label_set: DefinedLabelSet<'a>,
    shape: &'a [u32],
}

impl Row<'_> {
    /// Returns the number of its series.
    pub(crate) fn series(&self) -> usize {
        self.shape.len()
    }
}

impl<'a> SamplesReader<'a> {
    /// Makes a reader for the payload of a record; `None` if it is malformed.
    pub(crate) fn new(kind: Kind, payload: &'a [u8], definitions: &'a Definitions) -> Option<Self> {
        let mut fields = Fields::new(payload);
        let times = Times {
            now_ms: fields.i64().ok()?,
            zero_ms: Some(fields.i64().ok()?),
        };
        let pushed_ms = fields.i64().ok()?;
        let delivered_to = match kind {
            Kind::Imported => {
                let keys = fields.index().ok()?;
                fields.take(keys.checked_mul(8)?).ok()?
            }
            Kind::Definitions | Kind::Samples => &[],
        };
        let head = RecordHead {
            times,
            pushed_ms,
            trace_id_label: fields.text().ok()?,
            delivered_to,
        };
        Some(Self {
            fields,
            definitions,
            head,
        })
    }

    /// Returns whether everything was read.
    pub(crate) fn is_at_end(&self) -> bool {
        self.fields.is_empty()
    }

    /// Returns the next row; `None` at the end, or if it cannot be read.
    pub(crate) fn row(&mut self) -> Option<Row<'a>> {
        let definitions = self.definitions;
        let label_set = self.fields.index().ok()?;
        let shape = self.fields.index().ok()?;
        let shape = definitions.shape(shape)?;
        // A row with an unknown series is skipped as a whole, so that the number of lost samples
        // is known.
        let is_known = shape
            .iter()
            .all(|number| definitions.series(*number).is_some());
        is_known.then_some(Row {
            label_set: definitions.label_set(label_set)?,
            shape,
        })
    }

    /// Passes over the samples of the row. Returns as [`read`](Self::read).
    pub(crate) fn skip(&mut self, row: Row<'_>, values: &mut Values) -> Option<u64> {
        let mut reader = RowReader::new(&mut self.fields, self.head.times);
        row.shape.iter().map(|_| reader.series(values)).sum()
    }

    /// Writes the label set and the samples of the row to `sink`. Returns the number of samples;
    /// `None` if the row is malformed.
    pub(crate) fn read(
        &mut self,
        row: Row<'_>,
        values: &mut Values,
        sink: &mut (impl SampleSink + ?Sized),
    ) -> Option<u64> {
        sink.label_set(row.label_set.labels);
        if let Some(started_ms) = row.label_set.started_ms {
            sink.started(started_ms);
        }
        let mut reader = RowReader::new(&mut self.fields, self.head.times);
        let mut samples = 0;
        let mut previous = None;
        for number in row.shape {
            samples += reader.series(values)?;
            let definition = self.definitions.series(*number)?;
            let metadata = definition.metadata.as_ref();
            if metadata != previous
                && let Some(metadata) = metadata
            {
                sink.metric(metadata.as_metadata());
                previous = Some(metadata);
            }
            if values.histogram_count > 0 {
                let histograms = values.histograms.get(..values.histogram_count)?;
                let histograms: Option<Vec<_>> =
                    histograms.iter().map(|values| values.sample()).collect();
                sink.histogram(&definition.name, &histograms?, &values.exemplars);
            } else {
                let series = Series {
                    name: &definition.name,
                    le: definition.le.as_deref(),
                };
                sink.series(series, &values.points, values.exemplars.last().copied());
            }
        }
        Some(samples)
    }
}
