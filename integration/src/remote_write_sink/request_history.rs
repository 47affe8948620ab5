//! Checks that involve several requests: rejected samples must not be sent again, and two requests
//! in flight must not contain the same series.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::http::StatusCode;
use parking_lot::Mutex;

use super::protocol::Version;
use super::received::Arrival;
use super::series_index::SeriesId;

/// Requests that were rejected permanently. A sender must not repeat them completely.
///
/// It may repeat parts of them, because the destination may only accept smaller requests, or may have
/// rejected a single series.
#[derive(Debug, Default)]
pub(super) struct Rejections(Vec<Rejection>);

#[derive(Debug)]
struct Rejection {
    number: usize,
    tenant: String,
    version: Version,
    status: StatusCode,
    /// The series and time of each sample.
    samples: HashSet<(SeriesId, i64)>,
}

impl Rejections {
    /// Returns a violation for each rejected request that is completely contained in this one.
    pub(super) fn check(&self, arrival: &Arrival) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let samples = samples(arrival).collect();
        let is_again = |rejection: &&Rejection| {
            let in_another = rejection.status == StatusCode::UNSUPPORTED_MEDIA_TYPE
                && rejection.version != arrival.version;
            rejection.tenant == arrival.tenant
                && !in_another
                && rejection.samples.is_subset(&samples)
        };
        let again = self.0.iter().filter(is_again);
        let say = |rejection: &Rejection| {
            let Rejection { number, status, .. } = rejection;
            format!("contains all samples of request {number}, which was rejected with {status}")
        };
        again.map(say).collect()
    }

    /// Records the status of a response.
    pub(super) fn note(&mut self, arrival: &Arrival, status: StatusCode) {
        let is_final = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        if is_final && samples(arrival).next().is_some() {
            self.0.push(Rejection {
                number: arrival.number,
                tenant: arrival.tenant.clone(),
                version: arrival.version,
                status,
                samples: samples(arrival).collect(),
            });
        }
    }
}

fn samples(arrival: &Arrival) -> impl Iterator<Item = (SeriesId, i64)> {
    let all = arrival.series.iter().zip(&arrival.ids);
    all.flat_map(|((series, _), &id)| {
        let times = series.samples.iter().map(|sample| sample.timestamp);
        let more = series.histograms.iter().map(|sample| sample.timestamp);
        times.chain(more).map(move |time| (id, time))
    })
}

/// Requests without a response so far. No two of a tenant may have a series in common, because their
/// samples could be stored in the wrong order.
///
/// A request may begin with the same sample, though. After a hand-over, the next home repeats a request whose response
/// took more than a second, and a busy destination notices the cancellation too late.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlight(Arc<Mutex<Vec<Entry>>>);

#[derive(Debug)]
struct Entry {
    number: usize,
    tenant: String,
    /// The time of the first sample of each series.
    series: BTreeMap<SeriesId, i64>,
    /// Later requests with the same series.
    beside: Vec<usize>,
}

/// A request in flight. It is dropped without a response if the sender cancels the request.
#[derive(Debug)]
pub(super) struct Ticket {
    in_flight: InFlight,
    number: usize,
}

impl InFlight {
    /// Returns whether there are no requests in flight.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Adds a request.
    pub(super) fn enter(&self, arrival: &Arrival) -> Ticket {
        let mut series = BTreeMap::new();
        for (id, time) in samples(arrival) {
            let first = series.entry(id).or_insert(time);
            *first = time.min(*first);
        }
        let mut entries = self.0.lock();
        for entry in entries.iter_mut() {
            let overtakes = |(id, first)| entry.series.get(id).is_some_and(|other| other != first);
            if entry.tenant == arrival.tenant && series.iter().any(overtakes) {
                entry.beside.push(arrival.number);
            }
        }
        entries.push(Entry {
            number: arrival.number,
            tenant: arrival.tenant.clone(),
            series,
            beside: Vec::new(),
        });
        Ticket {
            in_flight: self.clone(),
            number: arrival.number,
        }
    }
}

impl Ticket {
    /// Ends the request with a response. Returns its number, and a violation for each later request with
    /// the same series.
    ///
    /// Violations are only reported here. After a canceled request, the sender may repeat it before the
    /// destination notices the cancellation.
    pub(super) fn answered(self) -> (usize, Vec<String>) {
        let entries = self.in_flight.0.lock();
        let own = entries.iter().find(|entry| entry.number == self.number);
        let beside = own.map_or(&[][..], |entry| &entry.beside);
        let say = |number: &usize| format!("request {number} had the same series at the same time");
        (self.number, beside.iter().map(say).collect())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut entries = self.in_flight.0.lock();
        entries.retain(|entry| entry.number != self.number);
    }
}
