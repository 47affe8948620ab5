//! Formats for scrapes: the Prometheus text format 0.0.4, OpenMetrics 1.0 with exemplars, and the
//! Prometheus protobuf format for tenants with native histograms.
//!
//! [`Negotiated`] chooses the format, and [`write_response`] writes a registry in it.
//!
//! Source: Prometheus, "Exposition formats"
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>).

mod escaping;
mod negotiation;
mod protobuf;
mod response;
mod text;

use bytes::Bytes;
use model::{LabelSet, LabelSetBuf, SampleSink, TenantLabels};
use registry::Family;

use self::escaping::{Escaping, is_legacy_label};
pub use self::negotiation::Negotiated;
pub use self::response::{ResponseOptions, empty_response, write_response};

/// The format of a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// The Prometheus text format, `text/plain`.
    Prometheus,
    /// OpenMetrics, `application/openmetrics-text`.
    OpenMetrics,
    /// The Prometheus protobuf format: delimited `io.prometheus.client.MetricFamily` messages.
    Protobuf,
}

/// Writes metrics in one format: for each metric the family and its series, and then the end.
pub(crate) trait Exposition: SampleSink {
    /// Starts a metric.
    fn family(&mut self, family: &Family);

    /// Returns the labels that are added to the series.
    fn labels(&mut self) -> &mut ScrapeLabels;

    /// Ends the last metric.
    fn end(&mut self);

    /// Returns the number of bytes that can be taken.
    fn len(&mut self) -> usize;

    /// Removes and returns the bytes written so far.
    fn take(&mut self) -> Bytes;
}

/// Labels to add to those of the series, and how to write them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScrapeLabels {
    pub(crate) external_labels: Vec<(String, String)>,
    pub(crate) tenant_labels: TenantLabels,
    /// The buffer for a label set that `tenant_labels` changes.
    pub(crate) protected: LabelSetBuf,
    /// The name of the label with the trace id in exemplars.
    pub(crate) trace_id_label: String,
    /// How to escape names that the scraper does not support.
    pub(crate) escaping: Escaping,
}

impl ScrapeLabels {
    /// Returns the labels to write for a series.
    fn of_series<'a>(&'a mut self, own: LabelSet<'a>, merged: &'a mut LabelSetBuf) -> LabelSet<'a> {
        // An external label or an escaped name can also be that of a tenant label.
        let labels = self.merge(own, merged);
        self.tenant_labels.protect(labels, &mut self.protected)
    }

    fn merge<'a>(&self, series_labels: LabelSet<'a>, merged: &'a mut LabelSetBuf) -> LabelSet<'a> {
        if self.external_labels.is_empty()
            && series_labels.iter().all(|(name, _)| is_legacy_label(name))
        {
            return series_labels;
        }
        // The last value of a name wins. The series' own labels come last, so an external label
        // cannot replace them. Two names that are the same after escaping also become one.
        merged.clear();
        for (name, value) in &self.external_labels {
            merged.push(&self.escaping.label(name), value);
        }
        for (name, value) in series_labels {
            merged.push(&self.escaping.label(name), value);
        }
        merged.finish()
    }
}

#[cfg(test)]
mod tests;
