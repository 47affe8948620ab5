//! Decides which values are likely causes, and leaves out chance, ids and repetitions.

use std::collections::BTreeSet;

use ui::why::Suspect;

use super::super::super::differences::{Share, has_word};

/// The difference of shares that is enough against one set of good spans.
const LARGE_DIFFERENCE: f64 = 0.5;

/// The difference of shares that is enough against both sets.
const SMALL_DIFFERENCE: f64 = 0.15;

/// The intended probability that chance lists one of the values of one place. The test is approximate.
const FALSE_POSITIVE_RATE: f64 = 0.02;

/// The number of bad spans that must have a new id. Fewer can be the retries of a single request.
const MIN_SPANS_OF_ID: f64 = 10.0;

/// The largest difference between the shares of values that are listed in one row.
const SAME_SHARE: f64 = 0.02;

/// The length from which a run of hexadecimal digits and dashes is an id.
const MIN_ID_LENGTH: usize = 16;

/// The last words of attributes that identify something, and measure nothing.
const ID_WORDS: [&str; 9] = [
    "id",
    "uid",
    "uuid",
    "pid",
    "ip",
    "port",
    "offset",
    "time",
    "timestamp",
];

/// Words in the names of resource attributes that identify a release.
const RELEASE_WORDS: [&str; 5] = ["image", "commit", "sha", "build", "release"];

/// The position of a span, seen from the bad spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Own,
    /// The nearest request above.
    Caller,
    Root,
}

/// A value of an attribute that the bad spans have.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) place: Place,
    /// The service at that place, if there is only one.
    pub(super) service: Option<String>,
    pub(super) attribute: String,
    pub(super) value: String,
    /// Its share of the bad spans, of the good ones, and of the good ones before the problem.
    pub(super) shares: [Share; 3],
    /// The number of traces in each of these sets, if there are few.
    pub(super) traces: [Option<f64>; 3],
    pub(super) query: Option<String>,
}

impl Candidate {
    /// Returns whether the value is clearly more frequent among the bad spans. `tested` is the number of
    /// values that had the chance to be.
    pub(super) fn stands_out(&self, tested: usize) -> bool {
        // The Bonferroni correction, with the Chernoff bound for the tail of the normal distribution.
        let z_score = (2.0 * (tested.max(1) as f64 / FALSE_POSITIVE_RATE).ln()).sqrt();
        let is_new_id = self.is_id() && matches!(self.shares, [.., before] if before.count == 0.0);
        // The deliveries of a poison message can all be in one trace.
        let is_of_work = is_new_id && !self.is_of_resource();
        let [bad, good, before] = if is_of_work {
            self.shares
        } else {
            self.independent_shares()
        };
        let exceeds = |other, difference| bad.exceeds(other, difference, z_score);
        // Ids change all the time, so a new one must set the spans apart within the problem. A poison message
        // can block all other work, which leaves only the time before to compare with.
        if is_new_id {
            let is_rare_in_good = bad.ratio() - good.ratio() >= LARGE_DIFFERENCE;
            let blocks = is_of_work && is_rare_in_good && exceeds(before, LARGE_DIFFERENCE);
            return bad.count >= MIN_SPANS_OF_ID && (exceeds(good, LARGE_DIFFERENCE) || blocks);
        }
        let has_grown = bad.ratio() - before.ratio() >= SMALL_DIFFERENCE;
        let is_a_cure = good.exceeds(bad, SMALL_DIFFERENCE, z_score);
        exceeds(good, LARGE_DIFFERENCE)
            || (exceeds(before, LARGE_DIFFERENCE) && !is_a_cure)
            || (exceeds(good, SMALL_DIFFERENCE) && has_grown)
    }

    /// Returns the shares with the weight of their traces: the calls of one request are one observation.
    fn independent_shares(&self) -> [Share; 3] {
        let mut shares = self.shares;
        for (share, traces) in shares.iter_mut().zip(self.traces) {
            if let Some(of) = traces.filter(|traces| *traces < share.of) {
                let count = share.ratio() * of;
                *share = Share { count, of };
            }
        }
        shares
    }

    /// Returns how much more frequent the value is than before the problem: 2 for much, 1 for somewhat, or 0.
    fn growth(&self) -> usize {
        let [bad, _, before] = self.shares;
        let is_reached = |step: &f64| before.of > 0.0 && bad.ratio() - before.ratio() >= *step;
        let steps = [SMALL_DIFFERENCE, LARGE_DIFFERENCE];
        steps.into_iter().filter(is_reached).count()
    }

    /// Returns the mean difference from the sets of good spans that exist.
    fn score(&self) -> f64 {
        let [bad, others @ ..] = self.shares;
        let others = others.iter().filter(|other| other.of > 0.0);
        let sum: f64 = others.clone().map(|it| bad.ratio() - it.ratio()).sum();
        sum / others.count().max(1) as f64
    }

    fn has_shares_of(&self, other: &Self) -> bool {
        let mut pairs = self.shares.iter().zip(&other.shares);
        pairs.all(|(own, other)| (own.ratio() - other.ratio()).abs() <= SAME_SHARE)
    }

    fn is_of_resource(&self) -> bool {
        self.attribute.starts_with("resource.")
    }

    /// Returns whether the value looks generated. The hash of a commit is a version, not an id.
    fn is_id(&self) -> bool {
        let is_version = ["version", "revision"]
            .iter()
            .any(|word| self.attribute.contains(word))
            || (self.is_of_resource() && has_word(&self.attribute, &RELEASE_WORDS));
        let mut runs = self
            .value
            .split(|char: char| !char.is_ascii_hexdigit() && char != '-');
        !is_version
            && self.value.contains(|char: char| char.is_ascii_digit())
            && (is_id_key(&self.attribute) || runs.any(|run| run.len() >= MIN_ID_LENGTH))
    }

    /// Returns the name of the spans with the value, unless they are the bad spans themselves.
    fn holder(&self) -> Option<String> {
        let several = match self.place {
            Place::Own => return None,
            Place::Caller => "callers",
            Place::Root => "root spans",
        };
        Some(self.service.clone().unwrap_or_else(|| several.to_owned()))
    }
}

/// Returns whether the name of an attribute says that it has ids, addresses or points in time.
pub(super) fn is_id_key(attribute: &str) -> bool {
    let word = attribute.rsplit(['.', '_', '-']).next().unwrap_or_default();
    ID_WORDS.contains(&word) || word.ends_with("Id") || word.ends_with("ID")
}

/// Returns the rows for values that stand out, the likeliest cause first. Values with the same shares have one row.
pub(super) fn rank(mut candidates: Vec<Candidate>) -> Vec<Suspect> {
    // An attribute that is passed along is the same finding at each place.
    candidates.sort_by_key(|candidate| candidate.place);
    let mut seen = BTreeSet::new();
    candidates.retain(|it| seen.insert((it.attribute.clone(), it.value.clone())));
    // If only health probes succeed, all that other requests always had sets them apart. A cause has changed.
    candidates.sort_by(|one, other| {
        let by_growth = other.growth().cmp(&one.growth());
        by_growth.then(other.score().total_cmp(&one.score()))
    });

    let mut rows: Vec<Vec<Candidate>> = Vec::new();
    for candidate in candidates {
        if scheduler::checkpoint().is_err() {
            break;
        }
        // The pods of a bad node or version are only its parts.
        let is_part_of = |whole: &Candidate| {
            whole.is_of_resource()
                && whole.place == candidate.place
                && whole.score() >= 2.0 * candidate.score()
        };
        if candidate.is_of_resource() && rows.iter().flatten().any(is_part_of) {
            continue;
        }
        let is_alike = |first: &Candidate| {
            (&first.attribute, first.place) != (&candidate.attribute, candidate.place)
                && first.has_shares_of(&candidate)
        };
        match rows
            .iter_mut()
            .find(|row| row.first().is_some_and(is_alike))
        {
            Some(row) => row.push(candidate),
            None => rows.push(vec![candidate]),
        }
    }
    rows.into_iter().filter_map(row).collect()
}

fn row(mut values: Vec<Candidate>) -> Option<Suspect> {
    // A new version ties with the names of its pods and hosts, and is the likeliest cause among them.
    values.sort_by_key(|it| {
        let is_version = it.attribute == "resource.service.version";
        (!is_version, it.is_id(), it.place, it.attribute != "name")
    });
    let (first, others) = values.split_first()?;
    let mut shown = BTreeSet::from([&first.value]);
    // The name of a span is made of its method, route or table.
    let is_in_name = |part: &Candidate| {
        let mut names = values
            .iter()
            .filter(|it| it.attribute == "name" && it.place == part.place);
        part.attribute.starts_with("span.") && names.any(|name| name.value.contains(&part.value))
    };
    let others = others.iter().filter(|it| {
        let is_noise = it.is_id() && it.is_of_resource() || is_in_name(it);
        !is_noise && shown.insert(&it.value)
    });
    let [bad, good, before] = first.shares;
    let if_any = |share: Share| (share.of > 0.0).then(|| share.ratio());
    Some(Suspect {
        attribute: first.attribute.clone(),
        holder: first.holder(),
        value: first.value.clone(),
        alike: others
            .map(|it| (it.attribute.clone(), it.holder(), it.value.clone()))
            .collect(),
        bad: bad.ratio(),
        good: if_any(good),
        before: if_any(before),
        query: first.query.clone(),
    })
}

#[cfg(test)]
mod tests;
