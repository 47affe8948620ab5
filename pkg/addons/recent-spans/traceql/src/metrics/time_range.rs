//! The intervals of a query: their borders, and the timestamps of samples.
//!
//! An interval is closed on the right: a span belongs to the timestamp T if T - step < start <= T.

use thiserror::Error;

/// The largest number of steps between the start and the end of a query.
pub const MAX_STEPS: u64 = 10_000;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// A time range, divided into intervals of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    first_border_ns: u64,
    step_ns: u64,
    intervals: usize,
    after_ns: u64,
    until_ns: u64,
    is_instant: bool,
}

/// A time range cannot be divided into intervals.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum InvalidTimeRange {
    /// The end is not after the start.
    #[error("the end must be after the start")]
    EndBeforeStart,
    /// There would be more than [`MAX_STEPS`] steps.
    #[error("the step is too small: this time range needs at least {}", query_syntax::value::format_duration(*minimum_ns as i64))]
    StepTooSmall {
        /// The smallest possible step, in nanoseconds.
        minimum_ns: u64,
    },
}

impl TimeRange {
    /// Returns the intervals of a graph, aligned to multiples of the step since 1970.
    ///
    /// The first sample is at the start rounded down, so it counts the interval before it. The last one
    /// is at the end rounded up.
    pub fn graph(start_ns: u64, end_ns: u64, step_ns: u64) -> Result<Self, InvalidTimeRange> {
        check_step(start_ns, end_ns, step_ns)?;
        let first = start_ns / step_ns * step_ns;
        let last = end_ns.div_ceil(step_ns).saturating_mul(step_ns);
        let first_border_ns = first.saturating_sub(step_ns);
        Ok(Self {
            first_border_ns,
            step_ns,
            intervals: ((last - first_border_ns) / step_ns) as usize,
            after_ns: first_border_ns,
            until_ns: last,
            is_instant: false,
        })
    }

    /// Returns one interval from the start to the end, without alignment.
    pub fn instant(start_ns: u64, end_ns: u64) -> Result<Self, InvalidTimeRange> {
        if end_ns <= start_ns {
            return Err(InvalidTimeRange::EndBeforeStart);
        }
        Ok(Self {
            first_border_ns: start_ns,
            step_ns: end_ns - start_ns,
            intervals: 1,
            after_ns: start_ns,
            until_ns: end_ns,
            is_instant: true,
        })
    }

    /// Returns aligned intervals that count only spans after the start and until the end. The gRPC
    /// service of Tempo's generator divides time like this.
    pub fn clipped(start_ns: u64, end_ns: u64, step_ns: u64) -> Result<Self, InvalidTimeRange> {
        if end_ns <= start_ns {
            return Err(InvalidTimeRange::EndBeforeStart);
        }
        check_step(start_ns, end_ns, step_ns)?;
        let first_border_ns = start_ns / step_ns * step_ns;
        let last = end_ns.div_ceil(step_ns).saturating_mul(step_ns);
        Ok(Self {
            first_border_ns,
            step_ns,
            intervals: ((last - first_border_ns) / step_ns) as usize,
            after_ns: start_ns,
            until_ns: end_ns,
            is_instant: false,
        })
    }

    /// Returns the step for a query that names none: a 240th of the time range, in whole multiples of
    /// 5 seconds if possible, and at least one second.
    pub fn default_step_ns(start_ns: u64, end_ns: u64) -> u64 {
        let exact = end_ns.saturating_sub(start_ns) / 240;
        let unit = if exact >= 5 * NANOSECONDS_PER_SECOND {
            5 * NANOSECONDS_PER_SECOND
        } else {
            NANOSECONDS_PER_SECOND
        };
        (exact / unit * unit).max(NANOSECONDS_PER_SECOND)
    }

    /// Returns the time after which spans start that are counted, in nanoseconds since 1970.
    pub fn after_ns(&self) -> u64 {
        self.after_ns
    }

    /// Returns the time until which spans start that are counted, in nanoseconds since 1970.
    pub fn until_ns(&self) -> u64 {
        self.until_ns
    }

    /// Returns whether a span with this start is counted.
    pub fn contains(&self, start_ns: u64) -> bool {
        self.after_ns < start_ns && start_ns <= self.until_ns
    }

    /// Returns the number of intervals.
    pub fn intervals(&self) -> usize {
        self.intervals
    }

    /// Returns the length of an interval in seconds.
    pub fn step_seconds(&self) -> f64 {
        self.step_ns as f64 / NANOSECONDS_PER_SECOND as f64
    }

    /// Returns whether the query asks for one value over the whole time range.
    pub fn is_instant(&self) -> bool {
        self.is_instant
    }

    /// Returns the timestamp of an interval's sample, in milliseconds since 1970.
    pub fn timestamp_ms(&self, interval: usize) -> u64 {
        (self.first_border_ns + self.step_ns * (interval as u64 + 1)) / 1_000_000
    }

    /// Returns the interval of a span that [is counted](Self::contains).
    pub fn interval(&self, start_ns: u64) -> usize {
        (start_ns.saturating_sub(self.first_border_ns + 1) / self.step_ns) as usize
    }

    pub(crate) fn first_border_ns(&self) -> u64 {
        self.first_border_ns
    }

    pub(crate) fn step_ns(&self) -> u64 {
        self.step_ns
    }
}

fn check_step(start_ns: u64, end_ns: u64, step_ns: u64) -> Result<(), InvalidTimeRange> {
    let Some(length) = end_ns.checked_sub(start_ns) else {
        return Err(InvalidTimeRange::EndBeforeStart);
    };
    let minimum_ns = length.div_ceil(MAX_STEPS).max(1);
    if step_ns < minimum_ns {
        Err(InvalidTimeRange::StepTooSmall { minimum_ns })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn timestamps(range: TimeRange) -> (u64, u64, usize) {
        let last = range.intervals() - 1;
        (
            range.timestamp_ms(0) / 1000,
            range.timestamp_ms(last) / 1000,
            range.intervals(),
        )
    }

    #[test]
    fn samples_of_a_graph_go_from_the_start_rounded_down_to_the_end_rounded_up() {
        let cases = [
            ("aligned", 600, 1200, 60, (600, 1200, 11)),
            ("not aligned", 661, 839, 60, (660, 840, 4)),
            ("within one interval", 721, 779, 60, (720, 780, 2)),
            ("start equals end", 720, 720, 60, (720, 720, 1)),
            ("step longer than the range", 600, 1800, 3600, (0, 3600, 2)),
        ];
        for (name, start, end, step, expected) in cases {
            let base = 360_000;
            let range = TimeRange::graph(
                (base + start) * SECOND,
                (base + end) * SECOND,
                step * SECOND,
            )
            .unwrap();
            let (first, last, count) = timestamps(range);
            assert_eq!((first - base, last - base, count), expected, "{name}");
        }
    }

    #[test]
    fn an_interval_includes_its_end_but_not_its_start() {
        let range = TimeRange::graph(600 * SECOND, 720 * SECOND, 60 * SECOND).unwrap();

        assert_eq!(range.interval(660 * SECOND), 1);
        assert_eq!(range.interval(660 * SECOND + 1), 2);
        assert!(!range.contains(540 * SECOND));
        assert!(range.contains(540 * SECOND + 1));
        assert!(range.contains(720 * SECOND));
        assert!(!range.contains(720 * SECOND + 1));
    }

    #[test]
    fn an_instant_query_has_one_interval_without_alignment() {
        let range = TimeRange::instant(601 * SECOND, 779 * SECOND).unwrap();

        assert_eq!((range.intervals(), range.step_seconds()), (1, 178.0));
        assert!(!range.contains(601 * SECOND));
        assert!(range.contains(779 * SECOND));
    }

    #[test]
    fn clipped_intervals_begin_after_the_start() {
        let range = TimeRange::clipped(610 * SECOND, 1790 * SECOND, 300 * SECOND).unwrap();

        assert_eq!(timestamps(range), (900, 1800, 4));
        assert!(!range.contains(610 * SECOND));
        assert!(!range.contains(1791 * SECOND));
    }

    #[test]
    fn too_many_steps_are_rejected_with_the_smallest_possible_step() {
        let error = TimeRange::graph(660 * SECOND, 840 * SECOND, 0).unwrap_err();

        assert_eq!(
            error,
            InvalidTimeRange::StepTooSmall {
                minimum_ns: 18_000_000
            }
        );
        assert_eq!(
            error.to_string(),
            "the step is too small: this time range needs at least 18ms"
        );
        assert!(TimeRange::graph(600 * SECOND, 1800 * SECOND, 120_000_000).is_ok());
        assert_eq!(
            TimeRange::graph(2, 1, 1),
            Err(InvalidTimeRange::EndBeforeStart)
        );
    }

    #[test]
    fn the_default_step_is_a_240th_of_the_range_in_whole_units() {
        let cases = [
            (180, 1),
            (1200, 5),
            (3600, 15),
            (1680, 5),
            (960, 4),
            (10_800, 45),
        ];
        for (length, expected) in cases {
            assert_eq!(
                TimeRange::default_step_ns(0, length * SECOND),
                expected * SECOND,
                "{length}"
            );
        }
    }
}
