//! The table of processors. Settings, the ledger, own metrics, dry runs and pages loop over it.
//!
//! A [`Processor`] is a name that settings can switch on, which may be a subprocessor. Those that read the same spans
//! together are one [`ProcessorKind`], and [`ProcessorKind::declaration`] has its row.

use std::fmt;
use std::ops::{Index, IndexMut};

use schemars::JsonSchema;
use serde::de::{Deserialize, Deserializer};
use serde::ser::{Serialize, Serializer};
use strum::VariantArray;

/// A processor that turns spans into metrics.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[derive(strum::Display, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Processor {
    /// Requests between services.
    ServiceGraphs,
    /// Calls, latency and size by service and span name. Combines the next three processors.
    SpanMetrics,
    /// Only the latency histogram of span metrics.
    SpanMetricsLatency,
    /// Only the calls of span metrics.
    SpanMetricsCount,
    /// Only the size of span metrics.
    SpanMetricsSize,
    /// Hosts that send traces.
    HostInfo,
    /// Stores recent spans for queries.
    LocalBlocks,
    /// The services where problems start, as a gauge. Needs requests, span metrics or service graphs.
    Problems,
    /// Only the counters of service graphs.
    ServiceGraphsRequest,
    /// Only the histograms of service graphs.
    ServiceGraphsLatency,
    /// A gauge that is 1 for each edge. It is not part of `service-graphs`.
    ServiceGraphsConnectionInfo,
    /// Requests, failures and durations by service and endpoint, as the pages count them.
    Requests,
}

/// A processor with its subprocessors. It accounts for every span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum ProcessorKind {
    /// Calls, latency and size.
    SpanMetrics,
    /// Edges between services.
    ServiceGraphs,
    /// Hosts that send spans.
    HostInfo,
    /// Requests, failures and durations.
    Requests,
    /// Recent spans for queries.
    LocalBlocks,
}

/// A row of the table of processors.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// The processor whose name it has.
    pub processor: Processor,
    /// What it makes of spans.
    pub output: Output,
    /// The reasons for which it discards spans. Own metrics have only these.
    pub reasons: &'static [DiscardReason],
}

/// What a processor makes of spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Series. It gets only the spans that pass the checks which these processors share.
    Series {
        /// The words after "counted" or "missing" on a page about a service.
        place: &'static str,
        /// Whether a service is complete without these series. Then pages do not say that the processor is off.
        is_optional: bool,
    },
    /// Stored spans. It checks all spans itself, and has own metrics only once it has been on.
    StoredSpans,
}

/// A value for each [`ProcessorKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PerProcessor<T>([T; ProcessorKind::VARIANTS.len()]);

/// The reason why a span was not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum DiscardReason {
    /// It ended too long ago, or ends too far in the future.
    OutsideMetricsIngestionSlack,
    /// It does not say when it ended.
    NoEndTime,
    /// It is not a valid protobuf span.
    MalformedSpan,
    /// Its trace id is longer than 16 bytes, or its span id is longer than 8.
    InvalidId,
    /// The client asked for no metrics.
    MetricsGenerationSkipped,
    /// It arrived before the processor was switched on.
    ProcessorOff,
    /// Its tenant has no processor at all.
    NoProcessors,
    /// The same push was applied recently.
    Duplicate,
    /// A filter policy of span metrics excluded it.
    SpanMetricsFiltered,
    /// A filter policy of service graphs excluded it or its counterpart.
    ServiceGraphsFiltered,
    /// A value for a label is not valid UTF-8.
    InvalidUtf8,
    /// Service graphs do not use spans of its kind.
    KindNotApplicable,
    /// Its resource has no service name.
    NoServiceName,
    /// Its resource names no host.
    NoHost,
    /// Too many spans wait for their counterpart.
    StoreFull,
    /// Another span that waits for the same counterpart replaced it.
    Replaced,
    /// Another span of its service is the same side of the same call.
    SameCall,
    /// Its counterpart never arrived, and its attributes do not name the other side.
    Unpaired,
    /// Another generator has taken it over and accounts for it now.
    HandedOver,
    /// It ended longer ago than recent spans are stored.
    OutsideRetention,
    /// Only server spans and roots are stored.
    NoServerSpan,
    /// The disk did not take it.
    NotWritten,
    /// Work does not enter its service by it, or another span counts for the same request.
    NoRequest,
    /// A filter policy of requests excluded it.
    RequestsFiltered,
}

impl ProcessorKind {
    /// Returns its row of the table.
    #[inline]
    pub fn declaration(self) -> Declaration {
        match self {
            Self::SpanMetrics => Declaration {
                processor: Processor::SpanMetrics,
                output: Output::Series {
                    place: "in its metrics",
                    is_optional: false,
                },
                reasons: &[
                    DiscardReason::ProcessorOff,
                    DiscardReason::SpanMetricsFiltered,
                    DiscardReason::InvalidUtf8,
                ],
            },
            Self::ServiceGraphs => Declaration {
                processor: Processor::ServiceGraphs,
                output: Output::Series {
                    place: "in calls on the map",
                    is_optional: false,
                },
                reasons: &[
                    DiscardReason::ProcessorOff,
                    DiscardReason::ServiceGraphsFiltered,
                    DiscardReason::InvalidUtf8,
                    DiscardReason::KindNotApplicable,
                    DiscardReason::NoServiceName,
                    DiscardReason::StoreFull,
                    DiscardReason::Replaced,
                    DiscardReason::SameCall,
                    DiscardReason::Unpaired,
                    DiscardReason::HandedOver,
                ],
            },
            Self::HostInfo => Declaration {
                processor: Processor::HostInfo,
                output: Output::Series {
                    place: "for its hosts",
                    is_optional: true,
                },
                reasons: &[
                    DiscardReason::ProcessorOff,
                    DiscardReason::InvalidUtf8,
                    DiscardReason::NoHost,
                ],
            },
            Self::Requests => Declaration {
                processor: Processor::Requests,
                output: Output::Series {
                    place: "in its requests",
                    is_optional: true,
                },
                reasons: &[
                    DiscardReason::ProcessorOff,
                    DiscardReason::NoRequest,
                    DiscardReason::RequestsFiltered,
                    DiscardReason::InvalidUtf8,
                    DiscardReason::HandedOver,
                ],
            },
            Self::LocalBlocks => Declaration {
                processor: Processor::LocalBlocks,
                output: Output::StoredSpans,
                reasons: &[
                    DiscardReason::ProcessorOff,
                    DiscardReason::MalformedSpan,
                    DiscardReason::InvalidId,
                    DiscardReason::Duplicate,
                    DiscardReason::NoEndTime,
                    DiscardReason::OutsideRetention,
                    DiscardReason::NoServerSpan,
                    DiscardReason::NotWritten,
                ],
            },
        }
    }

    /// Returns all of them, in the order in which they are shown.
    #[inline]
    pub fn all() -> impl Iterator<Item = Self> {
        Self::VARIANTS.iter().copied()
    }

    /// Returns those that turn spans into series.
    #[inline]
    pub fn with_series() -> impl Iterator<Item = Self> {
        Self::all().filter(|kind| kind.makes_series())
    }

    /// Returns the one with a name. Nodes of a later version may send unknown ones.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|kind| kind.name() == name)
    }

    /// Returns the name in settings, labels and responses.
    pub fn name(self) -> &'static str {
        self.declaration().processor.name()
    }

    /// Returns whether it turns spans into series.
    #[inline]
    pub fn makes_series(self) -> bool {
        matches!(self.declaration().output, Output::Series { .. })
    }

    /// Returns whether it makes series without which a service is complete.
    pub fn is_optional(self) -> bool {
        matches!(
            self.declaration().output,
            Output::Series {
                is_optional: true,
                ..
            }
        )
    }
}

impl<T> Index<ProcessorKind> for PerProcessor<T> {
    type Output = T;

    #[inline]
    #[expect(
        clippy::indexing_slicing,
        reason = "the array has an item for each variant"
    )]
    fn index(&self, kind: ProcessorKind) -> &T {
        &self.0[kind as usize]
    }
}

impl<T> IndexMut<ProcessorKind> for PerProcessor<T> {
    #[inline]
    #[expect(
        clippy::indexing_slicing,
        reason = "the array has an item for each variant"
    )]
    fn index_mut(&mut self, kind: ProcessorKind) -> &mut T {
        &mut self.0[kind as usize]
    }
}

impl Processor {
    /// All processors.
    pub const ALL: [Self; Self::VARIANTS.len()] = {
        let mut all = [Self::SpanMetrics; Self::VARIANTS.len()];
        all.copy_from_slice(Self::VARIANTS);
        all
    };

    /// Returns the name in settings and labels. Processors that Tempo has, too, have its names.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the kind that it switches on; `None` if it reads no spans.
    #[inline]
    pub fn kind(self) -> Option<ProcessorKind> {
        match self {
            Self::SpanMetrics
            | Self::SpanMetricsLatency
            | Self::SpanMetricsCount
            | Self::SpanMetricsSize => Some(ProcessorKind::SpanMetrics),
            Self::ServiceGraphs
            | Self::ServiceGraphsRequest
            | Self::ServiceGraphsLatency
            | Self::ServiceGraphsConnectionInfo => Some(ProcessorKind::ServiceGraphs),
            Self::HostInfo => Some(ProcessorKind::HostInfo),
            Self::LocalBlocks => Some(ProcessorKind::LocalBlocks),
            Self::Requests => Some(ProcessorKind::Requests),
            Self::Problems => None,
        }
    }

    /// Returns whether the processor turns spans into series.
    pub fn makes_series(self) -> bool {
        self.kind().is_some_and(ProcessorKind::makes_series)
    }

    /// Returns whether the processor pairs spans into edges.
    pub fn makes_edges(self) -> bool {
        self.kind() == Some(ProcessorKind::ServiceGraphs)
    }

    /// Returns the processor that includes this one, or else this one.
    fn whole(self) -> Self {
        match self {
            Self::SpanMetricsLatency | Self::SpanMetricsCount | Self::SpanMetricsSize => {
                Self::SpanMetrics
            }
            Self::ServiceGraphsRequest | Self::ServiceGraphsLatency => Self::ServiceGraphs,
            other => other,
        }
    }

    fn bit(self) -> u16 {
        1 << self as u8
    }
}

/// A set of processors.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Processors(u16);

impl Processors {
    /// Returns whether the set contains a processor.
    pub fn contains(self, processor: Processor) -> bool {
        self.0 & processor.bit() != 0
    }

    /// Returns whether the set contains a processor of a kind.
    pub fn has_kind(self, kind: ProcessorKind) -> bool {
        self.iter().any(|processor| processor.kind() == Some(kind))
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the processors that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether the set contains a processor, or one that includes it.
    pub fn covers(self, processor: Processor) -> bool {
        self.contains(processor) || self.contains(processor.whole())
    }

    /// Returns the processors, and the parts of processors, that `allowed` covers.
    #[must_use]
    pub fn within(self, allowed: Self) -> Self {
        let parts = allowed
            .iter()
            .filter(|part| self.covers(*part) && !allowed.contains(part.whole()));
        self.iter()
            .filter(|processor| allowed.covers(*processor))
            .chain(parts)
            .collect()
    }

    /// Returns the processors in the set.
    pub fn iter(self) -> impl Iterator<Item = Processor> {
        Processor::ALL
            .into_iter()
            .filter(move |processor| self.contains(*processor))
    }
}

impl FromIterator<Processor> for Processors {
    fn from_iter<I: IntoIterator<Item = Processor>>(processors: I) -> Self {
        let bits = processors.into_iter().map(Processor::bit);
        Self(bits.fold(0, |all, bit| all | bit))
    }
}

impl<const N: usize> From<[Processor; N]> for Processors {
    fn from(processors: [Processor; N]) -> Self {
        processors.into_iter().collect()
    }
}

impl fmt::Debug for Processors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl Serialize for Processors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Processors {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_contains_its_items_and_serializes_their_names() {
        let set = Processors::from([Processor::LocalBlocks, Processor::SpanMetrics]);
        assert!(set.contains(Processor::SpanMetrics));
        assert!(!set.contains(Processor::SpanMetricsCount));
        let text = serde_json::to_string(&set).unwrap();
        assert_eq!(text, r#"["span-metrics","local-blocks"]"#);
        assert_eq!(serde_json::from_str::<Processors>(&text).unwrap(), set);
        for processor in Processor::ALL {
            assert_eq!(serde_json::to_value(processor).unwrap(), processor.name());
            assert_eq!(Processors::from([processor]).iter().count(), 1);
        }
    }

    #[test]
    fn each_row_belongs_to_its_processor_and_names_its_subprocessors() {
        for kind in ProcessorKind::all() {
            let row = kind.declaration();
            assert_eq!(row.processor.kind(), Some(kind));
            assert_eq!(ProcessorKind::named(kind.name()), Some(kind));
            // A processor that is switched on later has missed spans.
            assert!(
                row.reasons.contains(&DiscardReason::ProcessorOff),
                "{kind:?}"
            );
        }
        for processor in Processor::ALL {
            let by_name = ProcessorKind::all().find(|it| processor.name().starts_with(it.name()));
            assert_eq!(processor.kind(), by_name);
        }
    }
}
