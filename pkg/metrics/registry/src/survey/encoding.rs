//! The binary format of a survey: the cardinality statistics of a tenant's series and labels. Nodes
//! exchange surveys to merge them. The names below are those of the fields in `survey.rs`.
//!
//! The format is version 1 and uses the number and text encoding of `encoding`. A survey
//! consists of the byte 1; nodes; dropped labels (their number, then each); families (their number,
//! then each).
//!
//! A family consists of metrics (their number, then the name and series of each), label sets,
//! rejected, other labels, the sketches `distinct` and `without`, and labels (their number, then
//! each). A label consists of its name, label sets, the sketch of its values, error, and values
//! (their number, then text and count of each).
//!
//! A sketch consists of the number of its 1,024 registers that are not zero, and for each of these
//! the number of zeros before it and its rank in one byte. Hashes are XXH3-64 without a seed: of a
//! value; of a canonical label set; and, for `without`, of the names and values that are not
//! dropped, each preceded by its length as 8 bytes, little endian.

use encoding::{Fields, put_bytes, put_varint};
use hashbrown::HashMap;

use super::top_values::MAX_VALUES;
use super::{FamilySurvey, LabelSurvey, MAX_LABELS, MetricSurvey, Survey, TopValues};
use crate::binary_format::RestoreError;
use crate::hyperloglog::Cardinality;

const VERSION: u8 = 1;

/// The maximum number of families, dropped labels, and metrics of one family that are read. There
/// are far fewer in practice.
const MAX_ITEMS: u64 = 1_024;

/// An error for bytes that are not a valid survey.
#[derive(Debug, thiserror::Error)]
pub enum DecodeSurveyError {
    /// A version of spanmill with another format wrote them.
    #[error("survey format version {version} is not supported")]
    Version {
        /// The version of the format.
        version: u8,
    },
    /// The content is damaged.
    #[error("the survey is damaged")]
    Damaged(#[from] RestoreError),
}

impl Survey {
    /// Encodes the survey. It takes a few kilobytes for each label.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.nodes);
        put_varint(&mut out, self.dropped.len() as u64);
        for name in &self.dropped {
            put_bytes(&mut out, name.as_bytes());
        }
        put_varint(&mut out, self.families.len() as u64);
        for (metrics, family) in &self.families {
            put_varint(&mut out, metrics.len() as u64);
            for metric in metrics {
                put_bytes(&mut out, metric.name.as_bytes());
                put_varint(&mut out, metric.series);
            }
            put_family(&mut out, family);
        }
        out
    }

    /// Decodes the result of [`encode`](Self::encode). Any input is safe.
    ///
    /// # Errors
    ///
    /// [`DecodeSurveyError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeSurveyError> {
        let mut fields = Fields::new(bytes);
        let version = fields.byte().map_err(RestoreError::from)?;
        if version != VERSION {
            return Err(DecodeSurveyError::Version { version });
        }
        Ok(Self::read(&mut fields)?)
    }

    /// Reads all that follows the version.
    fn read(fields: &mut Fields<'_>) -> Result<Self, RestoreError> {
        let mut survey = Self {
            nodes: fields.varint()?,
            ..Self::default()
        };
        for _ in 0..count(fields, MAX_ITEMS)? {
            survey.dropped.push(fields.text()?.to_owned());
        }
        for _ in 0..count(fields, MAX_ITEMS)? {
            let mut metrics = Vec::new();
            for _ in 0..count(fields, MAX_ITEMS)? {
                metrics.push(MetricSurvey {
                    name: fields.text()?.to_owned(),
                    series: fields.varint()?,
                });
            }
            let family = read_family(fields)?;
            survey.families.insert(metrics, family);
        }
        match fields.is_empty() {
            true => Ok(survey),
            false => Err(RestoreError::damaged(
                "there is unexpected data after the end",
            )),
        }
    }
}

fn put_family(out: &mut Vec<u8>, family: &FamilySurvey) {
    for number in [family.label_sets, family.rejected, family.other_labels] {
        put_varint(out, number);
    }
    put_sketch(out, &family.distinct);
    put_sketch(out, &family.without);
    put_varint(out, family.labels.len() as u64);
    for (name, label) in &family.labels {
        put_bytes(out, name.as_bytes());
        put_varint(out, label.label_sets);
        put_sketch(out, &label.values);
        put_varint(out, label.top.error());
        let values = label.top.top(usize::MAX);
        put_varint(out, values.len() as u64);
        for (value, times) in values {
            put_bytes(out, value.as_bytes());
            put_varint(out, times);
        }
    }
}

fn read_family(fields: &mut Fields<'_>) -> Result<FamilySurvey, RestoreError> {
    let mut family = FamilySurvey {
        label_sets: fields.varint()?,
        rejected: fields.varint()?,
        other_labels: fields.varint()?,
        distinct: read_sketch(fields)?,
        without: read_sketch(fields)?,
        ..FamilySurvey::default()
    };
    for _ in 0..count(fields, MAX_LABELS as u64)? {
        let name = fields.text()?.to_owned();
        let label_sets = fields.varint()?;
        let values = read_sketch(fields)?;
        let error = fields.varint()?;
        let mut counts = HashMap::new();
        for _ in 0..count(fields, MAX_VALUES as u64)? {
            counts.insert(fields.text()?.into(), fields.varint()?);
        }
        family.labels.insert(
            name,
            LabelSurvey {
                label_sets,
                values,
                top: TopValues { counts, error },
            },
        );
    }
    Ok(family)
}

fn put_sketch(out: &mut Vec<u8>, sketch: &Cardinality) {
    let ranks = sketch.ranks();
    let set = ranks.iter().filter(|rank| **rank > 0).count();
    put_varint(out, set as u64);
    let mut zeros = 0;
    for rank in ranks {
        match rank {
            0 => zeros += 1,
            rank => {
                put_varint(out, zeros);
                out.push(*rank);
                zeros = 0;
            }
        }
    }
}

fn read_sketch(fields: &mut Fields<'_>) -> Result<Cardinality, RestoreError> {
    let mut sketch = Cardinality::new();
    let mut place = 0_u64;
    for _ in 0..count(fields, sketch.ranks().len() as u64)? {
        place = place.saturating_add(fields.varint()?);
        let rank = fields.byte()?;
        if !sketch.set_rank(place, rank) {
            return Err(RestoreError::damaged(
                "a register of a sketch is out of range",
            ));
        }
        place += 1;
    }
    Ok(sketch)
}

fn count(fields: &mut Fields<'_>, max: u64) -> Result<u64, RestoreError> {
    match fields.varint()? {
        count if count <= max => Ok(count),
        _ => Err(RestoreError::damaged("a number is too large")),
    }
}
