//! Writes the body of a scrape in chunks, so that the text of all series is never in memory at once.

use std::io::{self, Write};

use bytes::Bytes;
use model::{LabelSetBuf, TenantLabels};
use registry::{Registry, Scrape};

use crate::protobuf::Protobuf;
use crate::text::Text;
use crate::{Exposition, Format, Negotiated, ScrapeLabels};

/// The number of bytes to send at a time.
const CHUNK_BYTES: usize = 64 * 1024;

/// The settings of the scraper and the tenant for one response.
#[derive(Debug)]
pub struct ResponseOptions {
    /// The format.
    pub negotiated: Negotiated,
    /// Labels for all series. A series' own label with the same name wins.
    pub external_labels: Vec<(String, String)>,
    /// The exceptions: labels that no series can replace.
    pub tenant_labels: TenantLabels,
    /// The name of the label with the trace id in exemplars.
    pub trace_id_label: String,
    /// Whether to write `_created` lines in OpenMetrics.
    pub has_created_lines: bool,
}

/// Returns a body without series, in a text format.
pub fn empty_response(negotiated: Negotiated) -> Bytes {
    let mut text = Text::new(negotiated.format, ScrapeLabels::default());
    text.end();
    text.take()
}

/// Writes all series of a registry. Blocks.
///
/// # Errors
///
/// If `output` fails, as when the scraper disconnects, or the current job is stopped.
pub fn write_response(
    registry: &Registry,
    scrape: Scrape,
    options: ResponseOptions,
    output: &mut dyn Write,
) -> io::Result<()> {
    let Negotiated {
        format, escaping, ..
    } = options.negotiated;
    let labels = ScrapeLabels {
        external_labels: options.external_labels,
        tenant_labels: options.tenant_labels,
        protected: LabelSetBuf::new(),
        trace_id_label: options.trace_id_label,
        escaping,
    };
    if format == Format::Protobuf {
        return write(registry, scrape, Protobuf::new(labels), output);
    }
    let mut text = Text::new(format, labels);
    if options.has_created_lines {
        text = text.with_created_lines();
    }
    write(registry, scrape, text, output)
}

fn write<E: Exposition>(
    registry: &Registry,
    scrape: Scrape,
    mut exposition: E,
    output: &mut dyn Write,
) -> io::Result<()> {
    // This merges the lanes. The new series belong to the registry, not to the job.
    let families = scheduler::wait(async { registry.families_for(scrape) });
    for family in families.map_err(io::Error::other)? {
        exposition.family(&family);
        let mut written = Ok(());
        // The registry is unlocked while this closure runs.
        let mut send = |exposition: &mut E| {
            if written.is_ok() {
                written = scheduler::checkpoint().map_err(io::Error::other);
            }
            if written.is_ok() && exposition.len() >= CHUNK_BYTES {
                written = output.write_all(&exposition.take());
            }
            written.is_ok()
        };
        registry.scrape(&family, scrape, &mut exposition, &mut send);
        // These series have their external labels already.
        let external_labels = std::mem::take(&mut exposition.labels().external_labels);
        registry.scrape_queued(&family, scrape, &mut exposition, &mut send);
        exposition.labels().external_labels = external_labels;
        written?;
    }
    exposition.end();
    output.write_all(&exposition.take())
}
