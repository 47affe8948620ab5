//! Makes smaller requests of remote write from one that a destination rejects as a whole.
//!
//! A destination may reject a whole request because of one series, because of one sample that is too
//! old or already stored, or because the request is too large. Its parts are other requests, which
//! may be accepted. `sender/delivery/splitting.rs` decides when to split. This runs only after
//! rejections, so it decodes and encodes whole messages.

use std::collections::HashMap;

use prost::Message as _;
use proto::remote_write as v1;
use proto::remote_write::v2;
use telemetry::Expected as _;
use xxhash_rust::xxh3::xxh3_64;

use super::{Request, Version};

/// The criterion by which a request is split in half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SplitBy {
    /// By series. All samples of a series stay together, so that they arrive in order.
    Series,
    /// By time. The older samples are in the first half, which has to be sent to its end before
    /// the second.
    Time,
}

/// A decoded request of remote write.
enum Decoded {
    V1(Vec<v1::TimeSeries>),
    /// With the symbols.
    V2(Vec<v2::TimeSeries>, Vec<String>),
}

/// Splits a request in half by the first criterion that is possible; `None` if none is.
pub(crate) fn split_in_half(
    whole: &Request,
    version: Version,
    split_by: &[SplitBy],
) -> Option<[Request; 2]> {
    match Decoded::read(whole, version)? {
        Decoded::V1(mut first) => {
            let second = split_off_half(&mut first, split_by, labels_v1)?;
            Some([part_v1(first)?, part_v1(second)?])
        }
        Decoded::V2(mut first, symbols) => {
            // Each symbol occurs once in a request, so references identify a series as well as
            // labels.
            let key = |series: &v2::TimeSeries| series.labels_refs.clone();
            let second = split_off_half(&mut first, split_by, key)?;
            Some([part_v2(first, &symbols)?, part_v2(second, &symbols)?])
        }
    }
}

/// Splits a request of remote write into the series that are not listed, and those that are.
/// `is_listed` gets the hash of a series.
pub(crate) fn extract_series(
    whole: &Request,
    version: Version,
    is_listed: impl Fn(u64) -> bool,
) -> Option<[Option<Request>; 2]> {
    Some(match Decoded::read(whole, version)? {
        Decoded::V1(all) => {
            let (listed, others) = all.into_iter().partition(|it| is_listed(hash_v1(it)));
            [others, listed].map(part_v1)
        }
        Decoded::V2(all, symbols) => {
            let is_listed = |it: &v2::TimeSeries| is_listed(hash_v2(&symbols, it));
            let (listed, others) = all.into_iter().partition(is_listed);
            [others, listed].map(|series| part_v2(series, &symbols))
        }
    })
}

/// Returns the hash of the series in a request of remote write, if it has only one.
pub(crate) fn single_series(request: &Request, version: Version) -> Option<u64> {
    let mut hashes: Vec<u64> = match Decoded::read(request, version)? {
        Decoded::V1(all) => all.iter().map(hash_v1).collect(),
        Decoded::V2(all, symbols) => all.iter().map(|it| hash_v2(&symbols, it)).collect(),
    };
    hashes.dedup();
    hashes.pop().filter(|_| hashes.is_empty())
}

/// Returns a request without its native histograms; `None` if it has nothing else.
pub(crate) fn without_histograms(whole: &Request, version: Version) -> Option<Request> {
    // A series has either samples or histograms.
    match Decoded::read(whole, version)? {
        Decoded::V1(mut all) => {
            all.retain(|series| series.histograms.is_empty());
            part_v1(all)
        }
        Decoded::V2(mut all, symbols) => {
            all.retain(|series| series.histograms.is_empty());
            part_v2(all, &symbols)
        }
    }
}

impl Decoded {
    /// Decodes a request that this process has encoded.
    fn read(request: &Request, version: Version) -> Option<Self> {
        let raw = snap::raw::Decoder::new().decompress_vec(&request.body);
        let raw = raw.ok().expected()?;
        let decoded = match version {
            Version::V2 => v2::Request::decode(&*raw).map(|it| Self::V2(it.timeseries, it.symbols)),
            Version::V1 => v1::WriteRequest::decode(&*raw).map(|it| Self::V1(it.timeseries)),
        };
        decoded.ok().expected()
    }
}

/// A series of a decoded request, in either version.
trait AnySeries: Clone {
    fn times(&self) -> impl Iterator<Item = i64>;

    /// Removes and returns the samples of a time or later. Exemplars stay with the latest sample.
    fn split_off(&mut self, from: i64) -> Self;
}

macro_rules! any_series {
    ($series:ty) => {
        impl AnySeries for $series {
            fn times(&self) -> impl Iterator<Item = i64> {
                let samples = self.samples.iter().map(|sample| sample.timestamp);
                samples.chain(self.histograms.iter().map(|sample| sample.timestamp))
            }

            fn split_off(&mut self, from: i64) -> Self {
                let mut later = self.clone();
                later.samples.retain(|sample| sample.timestamp >= from);
                later.histograms.retain(|sample| sample.timestamp >= from);
                self.samples.retain(|sample| sample.timestamp < from);
                self.histograms.retain(|sample| sample.timestamp < from);
                let goes_on = later.times().next().is_some();
                let other = if goes_on { &mut *self } else { &mut later };
                other.exemplars.clear();
                later
            }
        }
    };
}

any_series!(v1::TimeSeries);
any_series!(v2::TimeSeries);

/// Removes and returns the second half.
fn split_off_half<T: AnySeries, K: Ord>(
    parts: &mut Vec<T>,
    split_by: &[SplitBy],
    key: impl Fn(&T) -> K,
) -> Option<Vec<T>> {
    split_by.iter().find_map(|by| match by {
        SplitBy::Series => split_by_series(parts, &key),
        SplitBy::Time => split_by_time(parts),
    })
}

/// Sorts by series, and splits near the middle between two of them; `None` if there is only one.
fn split_by_series<T, K: Ord>(parts: &mut Vec<T>, key: impl Fn(&T) -> K) -> Option<Vec<T>> {
    parts.sort_by_cached_key(&key);
    let keys: Vec<K> = parts.iter().map(key).collect();
    let middle = keys.len() / 2;
    let begins = |place: &usize| {
        place
            .checked_sub(1)
            .is_some_and(|b| keys.get(b) != keys.get(*place))
    };
    let after = (middle..keys.len()).find(begins);
    let place = after.or_else(|| (1..middle).rev().find(begins))?;
    Some(parts.split_off(place))
}

/// Splits at the median time, or the next possible one; `None` if all samples have the same time.
fn split_by_time<T: AnySeries>(parts: &mut Vec<T>) -> Option<Vec<T>> {
    let mut times: Vec<i64> = parts.iter().flat_map(AnySeries::times).collect();
    times.sort_unstable();
    let first = *times.first()?;
    // The first half must not be empty, so the second begins later than the first sample.
    let mut later = times.iter().skip(times.len() / 2);
    let from = *later.find(|time| **time > first)?;
    let mut second: Vec<T> = parts.iter_mut().map(|part| part.split_off(from)).collect();
    for half in [parts, &mut second] {
        half.retain(|part| part.times().next().is_some());
    }
    Some(second)
}

fn labels_v1(series: &v1::TimeSeries) -> Vec<(String, String)> {
    let labels = series.labels.iter();
    labels
        .map(|label| (label.name.clone(), label.value.clone()))
        .collect()
}

fn hash_v1(series: &v1::TimeSeries) -> u64 {
    let labels = series.labels.iter();
    hash(labels.flat_map(|label| [label.name.as_str(), label.value.as_str()]))
}

fn hash_v2(symbols: &[String], series: &v2::TimeSeries) -> u64 {
    let text = |reference: &u32| symbols.get(*reference as usize).map_or("", String::as_str);
    hash(series.labels_refs.iter().map(text))
}

/// Returns the hash of a series, which is the same in both versions.
fn hash<'a>(texts: impl Iterator<Item = &'a str>) -> u64 {
    let mut bytes = Vec::new();
    for text in texts {
        bytes.extend_from_slice(text.as_bytes());
        // A separator that is not part of any UTF-8 text.
        bytes.push(0xff);
    }
    xxh3_64(&bytes)
}

fn part_v1(timeseries: Vec<v1::TimeSeries>) -> Option<Request> {
    let request = v1::WriteRequest {
        timeseries,
        metadata: Vec::new(),
    };
    let exemplars = request.timeseries.iter().map(|part| part.exemplars.len());
    part(Version::V1, &request, &request.timeseries, exemplars.sum())
}

fn part_v2(mut timeseries: Vec<v2::TimeSeries>, symbols: &[String]) -> Option<Request> {
    let request = v2::Request {
        symbols: renumber_symbols(&mut timeseries, symbols),
        timeseries,
    };
    let exemplars = request.timeseries.iter().map(|part| part.exemplars.len());
    part(Version::V2, &request, &request.timeseries, exemplars.sum())
}

/// Encodes a part as a request; `None` if it has no samples.
fn part(
    version: Version,
    message: &impl prost::Message,
    series: &[impl AnySeries],
    exemplars: usize,
) -> Option<Request> {
    let times = || series.iter().flat_map(AnySeries::times);
    let body = snap::raw::Encoder::new().compress_vec(&message.encode_to_vec());
    Some(Request {
        body: body.ok().expected()?.into(),
        protocol: version.protocol(),
        samples: times().count() as u64,
        exemplars: exemplars as u64,
        highest_timestamp_ms: times().max()?,
    })
}

/// Returns the symbols that the series use, and changes their references to match: splitting must
/// make requests smaller.
fn renumber_symbols(timeseries: &mut [v2::TimeSeries], symbols: &[String]) -> Vec<String> {
    let mut numbers = HashMap::from([(0, 0)]);
    let mut kept = vec![String::new()];
    let mut renumber = |reference: &mut u32| {
        *reference = *numbers.entry(*reference).or_insert_with(|| {
            kept.extend(symbols.get(*reference as usize).expected().cloned());
            kept.len() as u32 - 1
        });
    };
    for series in timeseries {
        series.labels_refs.iter_mut().for_each(&mut renumber);
        for exemplar in &mut series.exemplars {
            exemplar.labels_refs.iter_mut().for_each(&mut renumber);
        }
        if let Some(metadata) = &mut series.metadata {
            renumber(&mut metadata.help_ref);
            renumber(&mut metadata.unit_ref);
        }
    }
    kept
}
