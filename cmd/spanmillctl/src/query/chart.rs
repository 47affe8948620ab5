//! Bar charts of block characters.

use crate::text_table::significant;

/// Blocks by their height in eighths.
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Draws values as bars from `low` to `high`, in lines from top to bottom. A missing value is empty, and
/// the smallest one has the lowest bar.
pub(super) fn bars(values: &[Option<f64>], (low, high): (f64, f64), lines: usize) -> Vec<String> {
    let eighths = |value: &Option<f64>| {
        let Some(value) = value.filter(|value| !value.is_nan()) else {
            return 0;
        };
        let share = if high > low {
            (value - low) / (high - low)
        } else {
            0.0
        };
        let full = lines * 8;
        ((share.clamp(0.0, 1.0) * full as f64).round() as usize).clamp(1, full)
    };
    let heights: Vec<usize> = values.iter().map(eighths).collect();
    let line = |below: usize| {
        let blocks = heights
            .iter()
            .map(|height| height.saturating_sub(below * 8).min(8));
        blocks.filter_map(|height| BLOCKS.get(height)).collect()
    };
    (0..lines).rev().map(line).collect()
}

/// Downsamples to at most `width` columns. Each column shows the maximum of its values.
pub(super) fn fit(values: &[Option<f64>], width: usize) -> Vec<Option<f64>> {
    let columns = values.chunks(values.len().div_ceil(width).max(1));
    let largest = |column: &[Option<f64>]| column.iter().flatten().copied().reduce(f64::max);
    columns.map(largest).collect()
}

/// Formats a number with three significant digits.
pub(super) fn number(value: f64) -> String {
    let size = value.abs();
    if size == 0.0 || !size.is_finite() {
        return value.abs().to_string();
    }
    if !(1e-6..1e15).contains(&size) {
        return format!("{value:.2e}");
    }
    significant(value, 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_grow_with_the_value_and_missing_values_are_empty() {
        let values = [
            Some(0.0),
            Some(4.0),
            None,
            Some(8.0),
            Some(f64::NAN),
            Some(16.0),
        ];
        assert_eq!(bars(&values, (0.0, 16.0), 1), ["▁▂ ▄ █"]);
        assert_eq!(bars(&values, (0.0, 16.0), 2), ["     █", "▁▄ █ █"]);
        assert_eq!(bars(&[Some(5.0)], (5.0, 5.0), 1), ["▁"]);
    }

    #[test]
    fn joined_columns_keep_the_peaks() {
        let values = [Some(1.0), Some(9.0), None, Some(2.0), None, None, Some(3.0)];
        assert_eq!(fit(&values, 4), [Some(9.0), Some(2.0), None, Some(3.0)]);
        assert_eq!(fit(&values, 100), values);
    }

    #[test]
    fn numbers_have_three_significant_digits() {
        for (value, want) in [
            (0.0, "0"),
            (12.0, "12"),
            (1234.56, "1235"),
            (-0.123456, "-0.123"),
            (0.00098765, "0.000988"),
            (99.95, "100"),
            (1.5e-9, "1.50e-9"),
            (1e18, "1.00e18"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(number(value), want);
        }
    }
}
