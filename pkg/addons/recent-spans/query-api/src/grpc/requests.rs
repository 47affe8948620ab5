//! The parameters of gRPC requests, named as over HTTP.

use proto::tempopb;

use super::super::parameters::Parameters;

const NANOS_PER_SECOND: f64 = 1e9;

impl From<tempopb::QueryRangeRequest> for Parameters {
    fn from(request: tempopb::QueryRangeRequest) -> Self {
        let step = match request.step {
            0 => String::new(),
            step_ns => (step_ns as f64 / NANOS_PER_SECOND).to_string(),
        };
        Self::new([
            ("q", request.query),
            ("start", number(request.start)),
            ("end", number(request.end)),
            ("step", step),
            ("exemplars", number(request.exemplars)),
            ("maxSeries", number(request.max_series)),
        ])
    }
}

impl From<tempopb::QueryInstantRequest> for Parameters {
    fn from(request: tempopb::QueryInstantRequest) -> Self {
        Self::new([
            ("q", request.query),
            ("start", number(request.start)),
            ("end", number(request.end)),
        ])
    }
}

impl From<tempopb::SpanMetricsSummaryRequest> for Parameters {
    fn from(request: tempopb::SpanMetricsSummaryRequest) -> Self {
        Self::new([
            ("q", request.query),
            ("groupBy", request.group_by),
            ("start", number(request.start)),
            ("end", number(request.end)),
        ])
    }
}

impl From<tempopb::SearchRequest> for Parameters {
    fn from(request: tempopb::SearchRequest) -> Self {
        let milliseconds = |duration: u32| match duration {
            0 => String::new(),
            _ => format!("{duration}ms"),
        };
        let mut parameters = Self::new([
            ("q", request.query),
            ("minDuration", milliseconds(request.min_duration_ms)),
            ("maxDuration", milliseconds(request.max_duration_ms)),
            ("limit", number(request.limit)),
            ("spss", number(request.spans_per_span_set)),
            ("start", number(request.start)),
            ("end", number(request.end)),
        ]);
        parameters.tags.extend(request.tags);
        parameters
    }
}

impl From<tempopb::SearchTagsRequest> for Parameters {
    fn from(request: tempopb::SearchTagsRequest) -> Self {
        Self::new([
            ("scope", request.scope),
            ("limit", number(request.max_tags_per_scope)),
            ("q", request.query),
            ("start", number(request.start)),
            ("end", number(request.end)),
        ])
    }
}

impl From<tempopb::SearchTagValuesRequest> for Parameters {
    fn from(request: tempopb::SearchTagValuesRequest) -> Self {
        Self::new([
            ("tagName", request.tag_name),
            ("limit", number(request.max_tag_values)),
            ("q", request.query),
            ("start", number(request.start)),
            ("end", number(request.end)),
        ])
    }
}

/// Returns a number as text. 0 is the default, and counts as missing.
fn number(number: impl Into<u64>) -> String {
    match number.into() {
        0 => String::new(),
        number => number.to_string(),
    }
}
