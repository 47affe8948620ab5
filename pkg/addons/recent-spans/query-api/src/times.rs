//! Times and durations in the parameters of a query, in every form that Tempo accepts.

use std::time::Duration;

/// Timestamps with at least this many digits are in nanoseconds, shorter ones in seconds.
const NANOSECOND_DIGITS: usize = 11;

/// Reads a time: seconds, seconds with a fraction, nanoseconds or RFC 3339. Returns nanoseconds since
/// 1970; `None` if the text is none of these, or a time before 1970.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    if let Ok(number) = text.parse::<u64>() {
        return match text.len() {
            NANOSECOND_DIGITS.. => Some(number),
            _ => Some(number * 1_000_000_000),
        };
    }
    if let Ok(seconds) = text.parse::<f64>() {
        // Rounds to milliseconds, because an `f64` timestamp is only precise to about 0.2 µs.
        let milliseconds = (seconds * 1e3).round();
        let is_possible = (0.0..=1e13).contains(&milliseconds);
        return is_possible.then(|| milliseconds as u64 * 1_000_000);
    }
    parse_rfc3339(text)
}

/// Reads a date with time and offset, such as `2023-11-14T22:12:00Z`.
fn parse_rfc3339(text: &str) -> Option<u64> {
    // With at most 32 bits in each field, the seconds cannot overflow.
    let number = |text: &str| text.parse::<i32>().ok().map(i64::from);
    let (date, time) = text.split_once(['T', 't'])?;
    let mut date = date.splitn(3, '-').map(number);
    let (year, month, day) = (date.next()??, date.next()??, date.next()??);
    let offset_at = time.find(['Z', 'z', '+', '-'])?;
    let (time, offset) = time.split_at_checked(offset_at)?;
    let offset_seconds = match offset {
        "Z" | "z" => 0,
        _ => {
            let (hours, minutes) = offset.get(1..)?.split_once(':')?;
            let seconds = number(hours)? * 3_600 + number(minutes)? * 60;
            if offset.starts_with('-') {
                -seconds
            } else {
                seconds
            }
        }
    };
    let mut time = time.splitn(3, ':');
    let (hour, minute) = (number(time.next()?)?, number(time.next()?)?);
    let seconds = time.next()?;
    let (second, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    let second = number(second)?;
    let nanoseconds = format!("{fraction:0<9}").get(..9)?.parse::<u64>().ok()?;
    let is_valid = (1..=12).contains(&month)
        && (1..=31).contains(&day)
        && (0..24).contains(&hour)
        && (0..60).contains(&minute)
        && (0..=60).contains(&second);
    if !is_valid {
        return None;
    }
    let seconds = days_since_1970(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second;
    let seconds = u64::try_from(seconds - offset_seconds).ok()?;
    seconds.checked_mul(1_000_000_000)?.checked_add(nanoseconds)
}

/// Returns the number of days from 1970-01-01 to a date, in the Gregorian calendar.
///
/// The algorithm counts years from March, so that a leap day is the last day of a year:
/// <https://howardhinnant.github.io/date_algorithms.html#days_from_civil>
fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// Reads a step: a duration as in Go, such as `1m30s`, or a number of seconds. Returns nanoseconds.
pub(super) fn parse_step(text: &str) -> Option<u64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let nanoseconds = (seconds * 1e9).round();
        return (0.0..=1e18)
            .contains(&nanoseconds)
            .then_some(nanoseconds as u64);
    }
    // Go has no days and weeks.
    let duration = parse_since(text).filter(|_| !text.contains(['d', 'w']))?;
    u64::try_from(duration.as_nanos()).ok()
}

/// Reads the parameter `since`: a duration that can also have days and weeks, such as `1d`. `None`
/// if it is invalid or negative.
pub(super) fn parse_since(text: &str) -> Option<Duration> {
    settings::duration::parse(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn times_are_read_in_all_forms() {
        for (text, want) in [
            ("1700000000", Some(1_700_000_000 * SECOND)),
            ("0", Some(0)),
            ("1700000000000000001", Some(1_700_000_000_000_000_001)),
            // Milliseconds are read as nanoseconds.
            ("1700000000000", Some(1_700_000_000_000)),
            ("1700000000.5", Some(1_700_000_000 * SECOND + SECOND / 2)),
            ("1700000000.0004", Some(1_700_000_000 * SECOND)),
            ("2023-11-14T22:13:20Z", Some(1_700_000_000 * SECOND)),
            (
                "2023-11-14T23:13:20.25+01:00",
                Some(1_700_000_000 * SECOND + SECOND / 4),
            ),
            ("2024-02-29T00:00:00Z", Some(1_709_164_800 * SECOND)),
            ("1970-01-01T00:00:00-00:00", Some(0)),
            ("-5", None),
            ("abc", None),
            ("", None),
            ("NaN", None),
            ("1e300", None),
            ("2023-11-14", None),
            ("2023-13-14T22:13:20Z", None),
            ("2023-11-14T22:13Z", None),
            ("999999999999999999-11-14T22:13:20Z", None),
            ("2023-11-14T22:13:20+999999999999999999:00", None),
        ] {
            assert_eq!(parse_time(text), want, "{text}");
        }
    }

    #[test]
    fn steps_are_durations_or_seconds() {
        for (text, want) in [
            ("60", Some(60 * SECOND)),
            ("0.5", Some(SECOND / 2)),
            ("15s", Some(15 * SECOND)),
            ("1m30s", Some(90 * SECOND)),
            ("1.5m", Some(90 * SECOND)),
            ("500ms", Some(SECOND / 2)),
            ("1m0s", Some(60 * SECOND)),
            ("0", Some(0)),
            ("0s", Some(0)),
            ("1d", None),
            ("abc", None),
            ("-5", None),
            ("5", Some(5 * SECOND)),
            ("5x", None),
            ("inf", None),
        ] {
            assert_eq!(parse_step(text), want, "{text}");
        }
    }

    #[test]
    fn since_can_have_days() {
        for (text, want) in [
            ("1h30m", Some(5_400)),
            ("1d", Some(86_400)),
            ("2w", Some(1_209_600)),
            ("-1h", None),
            ("5", None),
            ("", None),
        ] {
            assert_eq!(
                parse_since(text).map(|since| since.as_secs()),
                want,
                "{text}"
            );
        }
    }
}
