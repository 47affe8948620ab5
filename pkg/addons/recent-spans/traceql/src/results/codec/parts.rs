//! The encoding of partial results.

use hashbrown::HashMap;

use super::{Decoder, Encoder};
use crate::eval::group_key::GroupKey;
use crate::eval::search::SearchPart;
use crate::eval::summary::SummaryPart;
use crate::limits::MalformedPart;
use crate::memory;
use crate::metrics::cells::{Cells, Sum};
use crate::metrics::comparison::{Comparison, ValueCounts};
use crate::metrics::exemplars::{Candidate, Exemplars};
use crate::metrics::grouping::Groups;
use crate::metrics::plan::{Part, QueryPart};
use crate::metrics::series_part::SeriesPart;
use crate::results::{FoundSpan, FoundTrace, ServiceStats, SpanSet};

impl Part {
    /// Encodes the part for another node of the same version.
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.boolean(self.has_spans);
        encoder.size(self.intervals);
        encoder.size(self.max_cells);
        encoder.list(&self.queries, |encoder, query| match query {
            QueryPart::Series(part) => {
                encoder.byte(0);
                encoder.series(part);
            }
            QueryPart::Comparison(part) => {
                encoder.byte(1);
                encoder.comparison(part);
            }
        });
        encoder.finish()
    }

    /// Decodes a part of another node.
    pub fn decode(bytes: &[u8]) -> Result<Self, MalformedPart> {
        let mut decoder = Decoder::new(bytes)?;
        let has_spans = decoder.boolean()?;
        let intervals = decoder.size()?;
        let max_cells = decoder.size()?;
        let queries = decoder.list(|decoder| match decoder.byte()? {
            0 => Ok(QueryPart::Series(decoder.series(intervals)?)),
            1 => Ok(QueryPart::Comparison(decoder.comparison(intervals)?)),
            _ => Err(MalformedPart),
        })?;
        decoder.finish()?;
        Ok(Self {
            queries,
            has_spans,
            intervals,
            max_cells,
        })
    }
}

impl SummaryPart {
    /// Encodes the part for another node of the same version.
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.size(self.max_cells);
        encoder.series(&self.durations);
        encoder.list(&self.errors, |encoder, errors| encoder.integer(*errors));
        encoder.finish()
    }

    /// Decodes a part of another node.
    pub fn decode(bytes: &[u8]) -> Result<Self, MalformedPart> {
        let mut decoder = Decoder::new(bytes)?;
        let max_cells = decoder.size()?;
        let durations = decoder.series(1)?;
        let errors = decoder.list(Decoder::integer)?;
        decoder.finish()?;
        Ok(Self {
            durations,
            errors,
            max_cells,
        })
    }
}

impl SearchPart {
    /// Encodes the part for another node of the same version.
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.size(self.limit);
        encoder.list(&self.traces, Encoder::trace);
        encoder.finish()
    }

    /// Decodes a part of another node.
    pub fn decode(bytes: &[u8]) -> Result<Self, MalformedPart> {
        let mut decoder = Decoder::new(bytes)?;
        let limit = decoder.size()?;
        let traces = decoder.list(Decoder::trace)?;
        decoder.finish()?;
        Ok(Self {
            traces,
            limit,
            ..Self::default()
        })
    }
}

impl Encoder {
    fn sum(&mut self, sum: &Sum) {
        self.integer(sum.count);
        if sum.count > 0 {
            self.float(sum.total);
            self.float(sum.error);
        }
    }

    pub(crate) fn series(&mut self, part: &SeriesPart) {
        self.list(part.groups.keys(), |encoder, key| {
            encoder.list(key.values(), Self::value)
        });
        match &part.cells {
            Cells::Counts(counts) => {
                self.byte(0);
                self.list(counts, |encoder, count| encoder.integer(*count));
            }
            Cells::Smallest(values) => {
                self.byte(1);
                self.list(values, |encoder, value| encoder.float(*value));
            }
            Cells::Largest(values) => {
                self.byte(2);
                self.list(values, |encoder, value| encoder.float(*value));
            }
            Cells::Sums(sums) => {
                self.byte(3);
                self.list(sums, Self::sum);
            }
            Cells::Buckets(buckets) => {
                self.byte(4);
                self.size(buckets.len());
                self.items(buckets, |encoder, ((cell, bucket), sum)| {
                    encoder.integer((*cell).into());
                    encoder.signed((*bucket).into());
                    encoder.sum(sum);
                });
            }
        }
        self.list(&part.exemplars.slices, |encoder, slice| {
            encoder.list(slice, |encoder, candidate| {
                encoder.fixed(&candidate.hash.to_le_bytes());
                encoder.integer(candidate.start_ns);
                encoder.integer(candidate.cell.into());
                encoder.float(candidate.value);
                encoder.labels(&candidate.labels);
            });
        });
    }

    fn trace(&mut self, trace: &FoundTrace) {
        self.fixed(&trace.trace_id);
        self.text(&trace.root_service);
        self.text(&trace.root_name);
        self.integer(trace.start_ns);
        self.integer(trace.duration_ns);
        self.list(&trace.span_sets, |encoder, set| {
            encoder.size(set.matched);
            encoder.labels(&set.attributes);
            encoder.list(&set.spans, |encoder, span| {
                encoder.fixed(&span.span_id.to_le_bytes());
                encoder.boolean(span.name.is_some());
                encoder.text(span.name.as_deref().unwrap_or_default());
                encoder.integer(span.start_ns);
                encoder.integer(span.duration_ns);
                encoder.labels(&span.attributes);
            });
        });
        self.list(&trace.services, |encoder, service| {
            encoder.text(&service.name);
            encoder.integer(service.spans);
            encoder.integer(service.errors);
        });
    }

    fn comparison(&mut self, part: &Comparison) {
        self.size(part.attributes.len());
        for (name, counts) in &part.attributes {
            self.text(name);
            self.list(&counts.totals, |encoder, count| encoder.integer(*count));
            self.list(&counts.values, Self::value);
            self.items(&counts.counts, |encoder, count| encoder.integer(*count));
        }
    }
}

impl Decoder<'_> {
    fn sum(&mut self) -> Result<Sum, MalformedPart> {
        let count = self.integer()?;
        if count == 0 {
            return Ok(Sum::default());
        }
        Ok(Sum {
            count,
            total: self.float()?,
            error: self.float()?,
        })
    }

    pub(crate) fn series(&mut self, intervals: usize) -> Result<SeriesPart, MalformedPart> {
        let mut groups = Groups::default();
        for key in self.list(|decoder| decoder.list(Self::value))? {
            groups.number(GroupKey::new(key))?;
        }
        let cells = match self.byte()? {
            0 => Cells::Counts(self.list(Self::integer)?),
            1 => Cells::Smallest(self.list(Self::float)?),
            2 => Cells::Largest(self.list(Self::float)?),
            3 => Cells::Sums(self.list(Self::sum)?),
            4 => {
                let len = self.size()?.min(self.fields.rest().len());
                // A table has up to twice as many slots as entries.
                memory::reserve_items::<((u32, i32), Sum)>(2 * len)?;
                let mut buckets = HashMap::with_capacity(len);
                for position in 0..len {
                    memory::checkpoint_at(position)?;
                    buckets.insert((self.small()?, self.signed()? as i32), self.sum()?);
                }
                Cells::Buckets(buckets)
            }
            _ => return Err(MalformedPart),
        };
        if !matches!(cells, Cells::Buckets(_))
            && cells.len() != groups.len().saturating_mul(intervals)
        {
            return Err(MalformedPart);
        }
        let slices = self.list(|decoder| {
            decoder.list(|decoder| {
                Ok(Candidate {
                    hash: u64::from_le_bytes(decoder.fixed()?),
                    start_ns: decoder.integer()?,
                    cell: decoder.small()?,
                    value: decoder.float()?,
                    labels: decoder.labels()?,
                })
            })
        })?;
        Ok(SeriesPart {
            groups,
            cells,
            exemplars: Exemplars { slices },
        })
    }

    fn trace(&mut self) -> Result<FoundTrace, MalformedPart> {
        Ok(FoundTrace {
            trace_id: self.fixed()?,
            root_service: self.text()?,
            root_name: self.text()?,
            start_ns: self.integer()?,
            duration_ns: self.integer()?,
            span_sets: self.list(|decoder| {
                Ok(SpanSet {
                    matched: decoder.size()?,
                    attributes: decoder.labels()?,
                    spans: decoder.list(Self::span)?,
                })
            })?,
            services: self.list(|decoder| {
                Ok(ServiceStats {
                    name: decoder.text()?,
                    spans: decoder.integer()?,
                    errors: decoder.integer()?,
                })
            })?,
        })
    }

    fn span(&mut self) -> Result<FoundSpan, MalformedPart> {
        let span_id = u64::from_le_bytes(self.fixed()?);
        let has_name = self.boolean()?;
        let name = self.text()?;
        Ok(FoundSpan {
            span_id,
            name: has_name.then_some(name),
            start_ns: self.integer()?,
            duration_ns: self.integer()?,
            attributes: self.labels()?,
        })
    }

    fn comparison(&mut self, intervals: usize) -> Result<Comparison, MalformedPart> {
        let attributes = self.list(|decoder| {
            let name = decoder.text()?.to_string();
            let mut counts = ValueCounts::default();
            let totals = decoder.list(Self::integer)?;
            if totals.len() != intervals.saturating_mul(2) {
                return Err(MalformedPart);
            }
            for value in decoder.list(Self::value)? {
                let row = totals
                    .iter()
                    .map(|_| decoder.integer())
                    .collect::<Result<Vec<u64>, _>>()?;
                counts.add(&value, &row)?;
            }
            counts.add_total(&totals);
            Ok((name, counts))
        })?;
        Ok(Comparison {
            attributes: attributes.into_iter().collect(),
        })
    }
}
