//! Decides by the status which responses are retried, and reads the delay that they ask for.

use std::time::Duration;

use http::StatusCode;

use crate::metrics::DropReason;

/// The longest delay that a destination may ask for.
///
/// A destination that asks for more, by mistake or by malice, would otherwise hold up a tenant until
/// its samples are dropped.
pub(crate) const MAX_RETRY_AFTER: Duration = Duration::from_secs(5 * 60);

/// What to do with a request after its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The destination has accepted the request.
    Delivered,
    /// The same request may succeed later.
    Retry,
    /// The destination names another address.
    Redirected,
    /// The same request will never succeed.
    Drop(DropReason),
}

impl Verdict {
    /// Decides by the status.
    ///
    /// Source: "Retries & Backoff" of <https://prometheus.io/docs/specs/prw/remote_write_spec/>.
    /// 5xx is retried and 4xx is not, except 429. 401 and 403 are retried as well, because the
    /// credentials may be replaced while the samples wait.
    pub(crate) fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            200..=299 => Self::Delivered,
            401 | 403 | 429 | 500..=599 => Self::Retry,
            300..=399 => Self::Redirected,
            400 => Self::Drop(DropReason::BadRequest),
            404 => Self::Drop(DropReason::NotFound),
            413 => Self::Drop(DropReason::TooLarge),
            415 => Self::Drop(DropReason::UnsupportedMediaType),
            _ => Self::Drop(DropReason::Rejected),
        }
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date. `now_unix_nanos` is subtracted
/// from a date. Returns at most [`MAX_RETRY_AFTER`]; `None` if it is neither.
pub(crate) fn retry_after(value: &str, now_unix_nanos: u64) -> Option<Duration> {
    let value = value.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        // A number that does not fit into 64 bits is more than the maximum.
        return Some(value.parse().map_or(MAX_RETRY_AFTER, |seconds| {
            Duration::from_secs(seconds).min(MAX_RETRY_AFTER)
        }));
    }
    let date = httpdate::parse_http_date(value)
        .ok()?
        .duration_since(std::time::UNIX_EPOCH)
        .ok()?;
    let wait = date.saturating_sub(Duration::from_nanos(now_unix_nanos));
    Some(wait.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_401_403_429_and_5xx_are_retried() {
        for (status, want) in [
            (200, Verdict::Delivered),
            (204, Verdict::Delivered),
            (301, Verdict::Redirected),
            (307, Verdict::Redirected),
            (400, Verdict::Drop(DropReason::BadRequest)),
            (401, Verdict::Retry),
            (403, Verdict::Retry),
            (404, Verdict::Drop(DropReason::NotFound)),
            (409, Verdict::Drop(DropReason::Rejected)),
            (413, Verdict::Drop(DropReason::TooLarge)),
            (415, Verdict::Drop(DropReason::UnsupportedMediaType)),
            (429, Verdict::Retry),
            (500, Verdict::Retry),
            (503, Verdict::Retry),
            (599, Verdict::Retry),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(Verdict::of(status), want, "{status}");
        }
    }

    /// The date is an example of RFC 9110, section 5.6.7, in its three forms.
    #[test]
    fn retry_after_is_read_as_seconds_or_date() {
        let eleven_seconds_before = 784_111_766_000_000_000;
        for (value, want) in [
            ("0", Some(0)),
            (" 120 ", Some(120)),
            ("1000000000", Some(300)),
            ("99999999999999999999999999", Some(300)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(11)),
            ("Sunday, 06-Nov-94 08:49:37 GMT", Some(11)),
            ("Sun Nov  6 08:49:37 1994", Some(11)),
            ("Sun, 06 Nov 1994 08:49:00 GMT", Some(0)),
            ("Sun, 06 Nov 2050 08:49:37 GMT", Some(300)),
            ("", None),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(
                retry_after(value, eleven_seconds_before),
                want.map(Duration::from_secs),
                "{value:?}"
            );
        }
    }
}
