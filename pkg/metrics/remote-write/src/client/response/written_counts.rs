//! The counts in a response of remote write 2.0: how much the destination has written.

use http::HeaderMap;

/// How many samples and exemplars of a request a destination has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WrittenCounts {
    /// Samples, those of native histograms included.
    pub samples: u64,
    /// Exemplars.
    pub exemplars: u64,
}

impl WrittenCounts {
    /// Reads the headers of a response. Returns `None` if it has no counts, as from destinations
    /// without support for 2.0.
    ///
    /// Source: "Required Written Response Headers" of
    /// <https://prometheus.io/docs/specs/prw/remote_write_spec_2_0/>.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let count = |name: &str| -> Option<u64> {
            let value = headers.get(name)?;
            // A non-numeric header shows that the destination supports 2.0, but not that it wrote
            // anything.
            Some(value.to_str().ok()?.trim().parse().unwrap_or(0))
        };
        let samples = count("x-prometheus-remote-write-samples-written");
        let histograms = count("x-prometheus-remote-write-histograms-written");
        let exemplars = count("x-prometheus-remote-write-exemplars-written");
        samples.or(histograms).or(exemplars)?;
        Some(Self {
            samples: samples.unwrap_or(0).saturating_add(histograms.unwrap_or(0)),
            exemplars: exemplars.unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_without_any_count_is_not_of_this_version() {
        let counts = |samples, exemplars| Some(WrittenCounts { samples, exemplars });
        for (headers, want) in [
            (vec![], None),
            (vec![("content-type", "text/plain")], None),
            (vec![("Samples", "3")], counts(3, 0)),
            (vec![("Exemplars", "0")], counts(0, 0)),
            (
                vec![("Samples", "3"), ("Histograms", " 4 "), ("Exemplars", "5")],
                counts(7, 5),
            ),
            (vec![("Samples", "-1")], counts(0, 0)),
        ] {
            let map: HeaderMap = headers
                .iter()
                .map(|(name, value)| {
                    let name = match *name {
                        "content-type" => name.to_string(),
                        kind => format!("x-prometheus-remote-write-{kind}-written").to_lowercase(),
                    };
                    (name.parse().unwrap(), value.parse().unwrap())
                })
                .collect::<Vec<(http::HeaderName, http::HeaderValue)>>()
                .into_iter()
                .collect();
            assert_eq!(WrittenCounts::from_headers(&map), want, "{headers:?}");
        }
    }
}
