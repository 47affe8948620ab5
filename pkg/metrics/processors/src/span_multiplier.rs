//! The weight of a span: how many spans a sampled span represents.
//!
//! It comes from the W3C tracestate or from the attribute that `span_multiplier_key` names, so
//! that rates stay right if clients sample their traces.

use otlp::{AnyValue, Span};

use crate::attributes::{KeyIndex, Values, WantedKeys};
use crate::rule::Rule;

/// The sources of a span's weight, by the tenant's settings.
#[derive(Clone, Debug)]
pub(crate) struct SpanMultiplier {
    attribute: Option<KeyIndex>,
    tracestate: bool,
}

/// The weight of one span.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Weight {
    /// From 1 to `MAX_WEIGHT`; 1 without a source.
    Is(f64),
    /// The attribute or tracestate has an unusable value. The span counts once, and is counted
    /// in the metric of invalid weights.
    Invalid,
}

impl Weight {
    /// Checks the range of a weight from any source.
    #[inline]
    fn new(weight: f64) -> Self {
        if (1.0..=MAX_WEIGHT).contains(&weight) {
            Self::Is(weight)
        } else {
            Self::Invalid
        }
    }

    /// Returns the weight, or 1 if it is invalid. In that case `is_invalid` becomes true.
    #[inline]
    pub(crate) fn or_one(self, is_invalid: &mut bool) -> f64 {
        match self {
            Self::Is(weight) => weight,
            Self::Invalid => {
                *is_invalid = true;
                1.0
            }
        }
    }

    /// Describes the weight and its source for `trace-span`.
    pub(crate) fn explain(self, key: &str, tracestate: bool) -> Rule {
        let source = match (key.is_empty(), tracestate) {
            (true, false) => return Rule::new("weight", "1: no setting names a sampling rate"),
            (true, true) => "the tracestate".to_owned(),
            (false, false) => format!("the attribute {key}"),
            (false, true) => format!("the tracestate, or else the attribute {key}"),
        };
        let finding = match self {
            Self::Is(weight) => format!("{weight}, from {source}"),
            Self::Invalid => format!("1, because {source} is not a valid sampling rate"),
        };
        Rule::new("weight", finding)
    }
}

impl SpanMultiplier {
    /// Reads weights from the attribute `key`, if it is not empty, and from the
    /// tracestate, if `tracestate` is set.
    pub(crate) fn new(key: &str, tracestate: bool, wanted: &mut WantedKeys) -> Self {
        Self {
            attribute: (!key.is_empty()).then(|| wanted.want(key)),
            tracestate,
        }
    }

    /// Returns the weight of a span: from its tracestate, or else from the attribute of the
    /// span, or else from that of its resource.
    #[inline]
    pub(crate) fn weight(&self, span: &Span<'_>, values: Values<'_, '_>) -> Weight {
        match self.tracestate || self.attribute.is_some() {
            true => self.read_weight(span, values),
            false => Weight::Is(1.0),
        }
    }

    /// Reads the weight. It is a separate function, so that tenants without weights need no call.
    #[inline(never)]
    fn read_weight(&self, span: &Span<'_>, values: Values<'_, '_>) -> Weight {
        if self.tracestate
            && let Some(weight) = tracestate_weight(span.trace_state)
        {
            return weight;
        }
        let Some(key) = self.attribute else {
            return Weight::Is(1.0);
        };
        let given = [values.in_span(key), values.in_resource(key)];
        let mut given = given
            .into_iter()
            .flatten()
            .filter(|value| !is_blank(*value));
        match given.clone().find_map(number) {
            Some(rate) => of_sampling_rate(rate),
            None if given.next().is_some() => Weight::Invalid,
            None => Weight::Is(1.0),
        }
    }
}

/// Returns whether an attribute has no value.
fn is_blank(value: AnyValue<'_>) -> bool {
    match value {
        AnyValue::Empty => true,
        AnyValue::String(text) => text.trim_ascii().is_empty(),
        _ => false,
    }
}

/// The largest weight: about one span of a million.
///
/// From 2^53 on, adding 1 no longer changes a float64, so a single huge weight would freeze its
/// counters. With this limit, that takes more than eight billion spans.
const MAX_WEIGHT: f64 = (1_u64 << 20) as f64;

/// Converts a sampling rate to a weight. Up to 1 the rate is the probability with which the span
/// was kept; above 1 it means "1 of N", as Honeycomb's `SampleRate` does.
fn of_sampling_rate(rate: f64) -> Weight {
    Weight::new(if rate > 1.0 { rate } else { 1.0 / rate })
}

/// Reads a number from a double, an integer, or text. Tempo reads doubles only.
fn number(value: AnyValue<'_>) -> Option<f64> {
    match value {
        AnyValue::Double(value) => Some(value),
        AnyValue::Int(value) => Some(value as f64),
        AnyValue::String(text) => std::str::from_utf8(text).ok()?.trim().parse().ok(),
        AnyValue::Empty
        | AnyValue::Bool(_)
        | AnyValue::Array(_)
        | AnyValue::KeyValueList(_)
        | AnyValue::Bytes(_) => None,
    }
}

/// Returns the weight in the OpenTelemetry entry `ot=` of a W3C tracestate; `None` without one.
///
/// The threshold `th:` takes precedence over the older exponent `p:`, in any order. See
/// <https://opentelemetry.io/docs/specs/otel/trace/tracestate-probability-sampling/>.
fn tracestate_weight(trace_state: &[u8]) -> Option<Weight> {
    if trace_state.is_empty() {
        return None;
    }
    let trace_state = std::str::from_utf8(trace_state).ok()?;
    let entry = trace_state
        .split(',')
        .find_map(|entry| entry.trim().strip_prefix("ot="))?;
    let field = |key| {
        entry
            .split(';')
            .find_map(move |field| field.strip_prefix(key))
    };
    field("th:")
        .map(of_threshold)
        .or_else(|| field("p:").map(of_exponent))
}

/// Converts a rejection threshold to a weight.
///
/// The threshold has up to 14 hexadecimal digits, padded with zeros on the right. Of 2^56
/// random values, those below it were rejected.
fn of_threshold(digits: &str) -> Weight {
    const WHOLE: u64 = 1 << 56;
    // `from_str_radix` alone would also accept a leading `+`.
    let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    if digits.is_empty() || digits.len() > 14 || !is_hex {
        return Weight::Invalid;
    }
    let Ok(threshold) = u64::from_str_radix(digits, 16) else {
        return Weight::Invalid;
    };
    let threshold = threshold << (4 * (14 - digits.len()));
    Weight::new(WHOLE as f64 / (WHOLE - threshold) as f64)
}

/// Converts an exponent `p` of one or two decimal digits, up to 62, to the weight 2^p.
///
/// 63 means probability 0, so the span represents none. That counts as invalid.
fn of_exponent(digits: &str) -> Weight {
    // `parse` alone would also accept a leading `+`.
    let is_decimal = digits.bytes().all(|digit| digit.is_ascii_digit());
    match digits.parse::<u32>() {
        Ok(exponent @ 0..=62) if is_decimal && digits.len() <= 2 => {
            Weight::new((1_u64 << exponent) as f64)
        }
        _ => Weight::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute_weight(span: Option<AnyValue<'_>>, resource: Option<AnyValue<'_>>) -> Weight {
        let mut wanted = WantedKeys::default();
        let multiplier = SpanMultiplier::new("ratio", false, &mut wanted);
        let values = Values {
            span: &[span],
            resource: &[resource],
        };
        multiplier.weight(&Span::default(), values)
    }

    #[test]
    fn attribute_is_a_sampling_rate_in_any_numeric_form() {
        for (value, want) in [
            (AnyValue::Double(0.5), Weight::Is(2.0)),
            (AnyValue::Double(1.0), Weight::Is(1.0)),
            (AnyValue::Double(2.0), Weight::Is(2.0)),
            (AnyValue::Double(2.5), Weight::Is(2.5)),
            (AnyValue::Int(20), Weight::Is(20.0)),
            (AnyValue::String(b" 20 "), Weight::Is(20.0)),
            (AnyValue::Int(1), Weight::Is(1.0)),
            (AnyValue::String(b"0.25"), Weight::Is(4.0)),
            (AnyValue::String(b"often"), Weight::Invalid),
            (AnyValue::Bool(true), Weight::Invalid),
            (AnyValue::String(b" "), Weight::Is(1.0)),
            (AnyValue::Double(0.0), Weight::Invalid),
            (AnyValue::Double(-0.5), Weight::Invalid),
            (AnyValue::Double(f64::NAN), Weight::Invalid),
            (AnyValue::Double(f64::INFINITY), Weight::Invalid),
            (AnyValue::Int(0), Weight::Invalid),
            (AnyValue::Int(-20), Weight::Invalid),
            (AnyValue::Double(1e-320), Weight::Invalid),
            (AnyValue::Int(1 << 20), Weight::Is(1_048_576.0)),
            (AnyValue::Int((1 << 20) + 1), Weight::Invalid),
            (AnyValue::Double(1e-7), Weight::Invalid),
            (AnyValue::Double(1e19), Weight::Invalid),
            (AnyValue::String(b"inf"), Weight::Invalid),
            (AnyValue::String(b"NaN"), Weight::Invalid),
        ] {
            assert_eq!(attribute_weight(Some(value), None), want, "{value:?}");
        }
    }

    #[test]
    fn span_goes_before_its_resource() {
        let (half, quarter) = (AnyValue::Double(0.5), AnyValue::Double(0.25));
        assert_eq!(attribute_weight(Some(half), Some(quarter)), Weight::Is(2.0));
        assert_eq!(attribute_weight(None, Some(quarter)), Weight::Is(4.0));
        assert_eq!(attribute_weight(None, None), Weight::Is(1.0));
    }

    #[test]
    fn entry_of_the_tracestate_is_a_weight() {
        for (trace_state, want) in [
            ("", None),
            ("vendor=x", None),
            ("ot=rv:1", None),
            ("ot=th:0", Some(Weight::Is(1.0))),
            ("ot=th:8", Some(Weight::Is(2.0))),
            ("vendor=x, ot=rv:9;th:c", Some(Weight::Is(4.0))),
            ("ot=th:fffff000000000", Some(Weight::Is(1_048_576.0))),
            ("ot=th:fffff1", Some(Weight::Invalid)),
            ("ot=th:ffffffffffffff", Some(Weight::Invalid)),
            ("ot=th:", Some(Weight::Invalid)),
            ("ot=th:xyz", Some(Weight::Invalid)),
            ("ot=th:000000000000000", Some(Weight::Invalid)),
            ("ot=p:0;r:62", Some(Weight::Is(1.0))),
            ("vendor=x, ot=r:9;p:3", Some(Weight::Is(8.0))),
            ("ot=p:08", Some(Weight::Is(256.0))),
            ("ot=p:20;r:62", Some(Weight::Is(1_048_576.0))),
            ("ot=p:21", Some(Weight::Invalid)),
            ("ot=p:62;r:62", Some(Weight::Invalid)),
            ("ot=p:63", Some(Weight::Invalid)),
            ("ot=p:64", Some(Weight::Invalid)),
            ("ot=p:", Some(Weight::Invalid)),
            ("ot=p:+3", Some(Weight::Invalid)),
            ("ot=p:003", Some(Weight::Invalid)),
            ("ot=p:3.5", Some(Weight::Invalid)),
            ("ot=sp:3", None),
            ("other=p:3", None),
            ("ot=p:3;th:c", Some(Weight::Is(4.0))),
            ("ot=p:3;th:xyz", Some(Weight::Invalid)),
        ] {
            assert_eq!(
                tracestate_weight(trace_state.as_bytes()),
                want,
                "{trace_state}"
            );
        }
    }
}
