//! Buckets for quantiles and histograms.
//!
//! Quantiles come from log-linear buckets: each doubling of the value is divided into 128 equal parts. A
//! quantile is the average of its bucket, so it differs from the exact value by at most 1/128.

use query_syntax::Value;

/// The largest relative difference between the result of `quantile_over_time()` and the exact quantile.
pub const QUANTILE_RELATIVE_ERROR: f64 = 1.0 / 128.0;

/// The number of bits of a float's fraction that do not distinguish buckets.
const IGNORED_BITS: u32 = 45;

/// The buckets of each doubling.
const BUCKETS_PER_DOUBLING: i32 = 128;

/// The bias of the exponent of a float.
const EXPONENT_BIAS: i32 = 1023;

/// Returns the bucket of a value. Buckets have the order of their values, and 0 has the bucket 0.
pub(crate) fn fine_bucket(value: f64) -> i32 {
    let bits = value.abs().to_bits();
    if bits == 0 {
        return 0;
    }
    // The largest value of a bucket belongs to it, so that a power of two ends a doubling.
    let bucket = ((bits - 1) >> IGNORED_BITS) as i32 + 1;
    if value < 0.0 { -bucket } else { bucket }
}

/// Returns the exponent n of the power of two at or above the values of a fine bucket, for positive
/// values.
pub(crate) fn doubling_of_fine_bucket(bucket: i32) -> i32 {
    (bucket - 1).div_euclid(BUCKETS_PER_DOUBLING) - EXPONENT_BIAS + 1
}

/// Returns the exponent n of the smallest power of two at or above a number or a duration.
///
/// As in Tempo, values below 2 have none. A span that ends before it starts has the exponent 0.
pub(crate) fn doubling(value: &Value) -> Option<i32> {
    match value {
        Value::Duration(number) if *number < 0 => Some(0),
        Value::Int(number) | Value::Duration(number) if *number >= 2 => {
            Some(64 - (*number - 1).leading_zeros() as i32)
        }
        Value::Float(number) if (2.0..=f64::MAX / 2.0).contains(number) => {
            Some(doubling_of_fine_bucket(fine_bucket(*number)))
        }
        _ => None,
    }
}

/// Returns the upper bound of a doubling. Exponent 0 stands for a bound of 0.
pub(crate) fn doubling_bound(exponent: i32) -> f64 {
    if exponent == 0 {
        0.0
    } else {
        2f64.powi(exponent)
    }
}

/// Returns the position of a quantile among a number of values, counted from 1.
pub(crate) fn quantile_rank(quantile: f64, count: u64) -> u64 {
    ((quantile * count as f64).ceil() as u64).clamp(1, count.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_ends_with_its_largest_value() {
        let cases = [
            ("a power of two ends a doubling", 8.0, 3),
            ("the next value begins one", 8.000_000_1, 4),
            ("fractions", 0.25, -2),
            ("one", 1.0, 0),
        ];
        for (name, value, exponent) in cases {
            assert_eq!(
                doubling_of_fine_bucket(fine_bucket(value)),
                exponent,
                "{name}"
            );
        }
    }

    #[test]
    fn buckets_have_the_order_of_their_values() {
        let values = [
            f64::NEG_INFINITY,
            -3.0,
            -2.0,
            -1e-300,
            0.0,
            1e-300,
            1.0,
            1.01,
            2.0,
            1e9,
            1.01e9,
            f64::INFINITY,
        ];
        let buckets: Vec<i32> = values.iter().map(|value| fine_bucket(*value)).collect();

        assert!(
            buckets.is_sorted_by(|left, right| left < right),
            "{buckets:?}"
        );
    }

    #[test]
    fn values_of_a_bucket_differ_by_at_most_the_stated_error() {
        for value in [1.0, 1.3, 7.77, 1e-9, 123_456_789.0] {
            let next = value * (1.0 + QUANTILE_RELATIVE_ERROR * 1.001);

            assert_ne!(fine_bucket(value), fine_bucket(next), "{value}");
        }
    }

    #[test]
    fn numbers_belong_to_the_next_power_of_two_at_or_above_them() {
        let cases = [
            (0, None),
            (1, None),
            (2, Some(1)),
            (3, Some(2)),
            (4, Some(2)),
            (5, Some(3)),
            (1024, Some(10)),
            (1025, Some(11)),
        ];
        for (value, expected) in cases {
            assert_eq!(doubling(&Value::Int(value)), expected, "{value}");
            assert_eq!(doubling(&Value::Float(value as f64)), expected, "{value}");
        }
        assert_eq!(doubling(&Value::Int(i64::MAX)), Some(63));
        assert_eq!(doubling(&Value::Float(4.5)), Some(3));
        assert_eq!(doubling(&Value::Float(f64::INFINITY)), None);
        assert_eq!((doubling_bound(10), doubling_bound(0)), (1024.0, 0.0));
    }

    #[test]
    fn the_rank_of_a_quantile_is_rounded_up() {
        let cases = [
            (0.0, 10, 1),
            (0.5, 10, 5),
            (0.5, 11, 6),
            (0.99, 10, 10),
            (1.0, 3, 3),
            (5.0, 3, 3),
        ];
        for (quantile, count, expected) in cases {
            assert_eq!(
                quantile_rank(quantile, count),
                expected,
                "{quantile} of {count}"
            );
        }
    }
}
