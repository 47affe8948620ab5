//! Explanations of the reasons for discarded spans.

use crate::frame::Frame;

const FAULTY_CLIENT: &str = "Look at the client's version, and at what is between it and spanmill.";

/// The explanation of a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason {
    /// What happened.
    pub what: &'static str,
    /// What to do about it; empty if nothing is wrong.
    pub advice: &'static str,
    /// The paths of the settings that change it, as `/status/overrides/{tenant}` names them. Only the
    /// page about a missing service has them.
    pub settings: &'static [&'static str],
}

/// Explains a reason by its name in metrics and the API. Returns `None` for reasons of later
/// versions.
pub fn explain(reason: &str) -> Option<Reason> {
    let (what, advice) = match reason {
        "invalid_trace_id" => ("The trace id is not 16 bytes, or all zero", FAULTY_CLIENT),
        "invalid_span_id" => ("The span id is not 8 bytes, or all zero", FAULTY_CLIENT),
        "invalid_id" => ("The trace id or span id is too long", FAULTY_CLIENT),
        "malformed_span" => ("The span cannot be read", FAULTY_CLIENT),
        "malformed" => (
            "The request cannot be read",
            "Check that the client sends to the port of its protocol.",
        ),
        "unauthenticated" => (
            "The request had no usable credential or tenant",
            "Check the client's headers.",
        ),
        "too_large" => (
            "The request was too large",
            "Send smaller batches, or raise the receiver's size limit.",
        ),
        "rate_limited" => (
            "The tenant sent more than its rate limit",
            "Raise ingestion.rate_limit_bytes or ingestion.burst_size_bytes.",
        ),
        "overloaded" => (
            "There was no memory or CPU time for the request; the client was told to retry",
            "Add a node, or raise memory_limit or the CPU limit.",
        ),
        "unsupported" => (
            "The media type, compression or path of the request is not supported",
            "Check the client's endpoint and protocol.",
        ),
        "cancelled" => (
            "The client disconnected or was too slow",
            "Raise the export timeout of the client.",
        ),
        "not_forwarded" => (
            "A required forwarder did not accept the spans",
            "Look at the forwarder's endpoint.",
        ),
        "unavailable" => (
            "No generator was available; the client was told to retry",
            "Look at the cluster.",
        ),
        "unanswered" => (
            "A generator did not answer; the client was told to retry",
            "Look at the cluster.",
        ),
        "outside_metrics_ingestion_slack" => (
            "The span ended too long ago, or in the future",
            "Look for late exporters and wrong clocks, or raise \
             metrics_generator.ingestion_time_range_slack.",
        ),
        "no_end_time" => (
            "The span has no end time, or in Zipkin's format no timestamp",
            "Check the instrumentation of the client.",
        ),
        "metrics_generation_skipped" => ("The client asked for no metrics", ""),
        "no_processors" => (
            "The tenant has no processors",
            "Check its plan and metrics_generator.processors, on all generators. Only those in allowed_processors run.",
        ),
        "processor_off" => ("The span arrived before the processor was on", ""),
        "duplicate" => ("The same request had been counted before", ""),
        "span_metrics_filtered" => (
            "A filter policy of span metrics excludes the span",
            "See processor.span_metrics.filter_policies, which defaults to processor.filter_policies.",
        ),
        "service_graphs_filtered" => (
            "A filter policy of service graphs excludes the span or its counterpart",
            "See processor.service_graphs.filter_policies, which defaults to processor.filter_policies.",
        ),
        "invalid_utf8" => (
            "An attribute that should become a label is not text",
            "Remove the attribute from dimensions, or correct it in the client.",
        ),
        "requests_filtered" => (
            "A filter policy of requests excludes the span",
            "See processor.requests.filter_policies, which defaults to processor.filter_policies.",
        ),
        "no_request" => ("Work does not enter the service by this span", ""),
        "kind_not_applicable" => (
            "Spans of this kind are not part of calls between services",
            "",
        ),
        "no_service_name" => (
            "The resource has no service.name",
            "Set OTEL_SERVICE_NAME in the application.",
        ),
        "no_host" => (
            "The resource names no host",
            "Set host.id or k8s.node.name, or change processor.host_info.host_identifiers.",
        ),
        "store_full" => (
            "Too many spans were waiting for the other side of their call",
            "Raise processor.service_graphs.max_items.",
        ),
        "replaced" => (
            "Another span took its place while it waited for the other side of its call",
            "Check that span ids are unique.",
        ),
        "same_call" => (
            "Another span of its service is counted as this side of the call",
            "",
        ),
        "unpaired" => (
            "The other side of the call never arrived",
            "Instrument the other service, or check that it propagates trace context. If its spans \
             are late, raise processor.service_graphs.wait.",
        ),
        "outside_retention" => (
            "The span ended before the time for which recent spans are stored, or in the future",
            "Look for late exporters and wrong clocks, or raise \
             processor.local_blocks.complete_block_timeout.",
        ),
        "no_server_span" => (
            "Only server spans and roots are stored",
            "Switch processor.local_blocks.filter_server_spans off.",
        ),
        "not_written" => (
            "The disk did not take the span",
            "Free space below storage.path, and look at the log.",
        ),
        "handed_over" => ("Another generator counts the span", ""),
        _ => return None,
    };
    Some(Reason {
        what,
        advice,
        settings: &[],
    })
}

/// Explains a reason to the viewer of a page.
pub(crate) fn explain_to(frame: &Frame, reason: &str) -> Option<Reason> {
    if frame.is_customer() {
        explain_to_customer(reason)
    } else {
        explain(reason)
    }
}

/// Explains a reason to a customer, who can change clients and filters, but neither limits nor servers.
pub fn explain_to_customer(reason: &str) -> Option<Reason> {
    const ASK: &str = "If this goes on, contact your operator.";
    let known = explain(reason)?;
    let (what, advice) = match reason {
        "overloaded" | "not_forwarded" | "unavailable" | "unanswered" => {
            ("The service could not take the request", ASK)
        }
        "not_written" => ("The span could not be stored", ASK),
        "no_processors" => (
            "No metrics are switched on",
            "Ask your operator which ones your plan includes.",
        ),
        "processor_off" => ("These metrics were off when the span arrived", ""),
        "handed_over" => ("Another server counts the span", ""),
        "too_large" => (known.what, "Send smaller batches."),
        "rate_limited" => (
            "You sent more than your rate limit",
            "Send less, or ask for a higher limit.",
        ),
        "store_full" => (known.what, "Ask for a higher limit."),
        "outside_metrics_ingestion_slack" | "outside_retention" => {
            (known.what, "Look for late exporters and wrong clocks.")
        }
        "requests_filtered"
        | "span_metrics_filtered"
        | "service_graphs_filtered"
        | "no_server_span" => (known.what, "Check the filters in your settings."),
        "no_host" => (known.what, "Set host.id or k8s.node.name."),
        "unpaired" => (
            known.what,
            "Instrument the other service, or check that it propagates trace context.",
        ),
        _ => return Some(known),
    };
    Some(Reason {
        what,
        advice,
        ..known
    })
}
