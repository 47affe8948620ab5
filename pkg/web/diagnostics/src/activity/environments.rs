//! With `separate_environments`, each environment has a detector and a last hour, as if it were a tenant. The
//! tenant's own detector judges the rest: series without the label, and environments beyond the limit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::environments::LABEL;
use api::problems::{Problem, ProblemKind, State, Verdict};
use encoding::{FieldError, Fields, put_bytes};
use model::LabelSet;
use registry::{Baseline, LABEL_OVERFLOW};
use verdict::Detector;

use super::hours::Hours;
use super::registry_reader::tables;
use crate::TenantSeries;

/// The most environments with a verdict of their own. Each takes a pass over the tenant's label sets.
pub(super) const MAX_ENVIRONMENTS: usize = 20;
/// The most new environments among which the busiest are chosen.
const MAX_CANDIDATES: usize = 1_000;

/// The environments of a tenant that are judged separately.
#[derive(Debug, Default)]
pub(super) struct Environments {
    /// The setting at the last verdict.
    pub(super) are_separate: bool,
    pub(super) by_name: BTreeMap<String, Environment>,
    /// The busiest of those that had no room in the last period. They are not saved.
    left_out: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Environment {
    pub(super) detector: Detector,
    pub(super) hours: Hours,
}

/// Returns whether a label set is in an environment. `None` stands for all.
pub(super) fn is_in(environment: Option<&str>, labels: LabelSet<'_>) -> bool {
    environment.is_none() || labels.get(LABEL) == environment
}

/// Returns whether a label set is that of calls from one of some services to another service.
pub(super) fn is_call_of(callers: &BTreeSet<String>, labels: LabelSet<'_>) -> bool {
    !callers.is_empty()
        && labels.get("client").is_some_and(|it| callers.contains(it))
        && labels.get("server").is_some()
        && labels.get("connection_type").is_none()
}

impl Environments {
    /// Follows the setting, and adds the environments with counts since a baseline. Returns whether spans have moved
    /// to or from the rest, whose usual values are wrong then: it would seem silent.
    pub(super) fn renew(
        &mut self,
        source: TenantSeries<'_>,
        since: &Baseline,
        now_ms: i64,
    ) -> bool {
        let are_separate = source.config.separate_environments;
        let mut have_moved = are_separate != self.are_separate;
        if have_moved {
            *self = Self {
                are_separate,
                ..Self::default()
            };
        }
        if !are_separate {
            return have_moved;
        }
        self.by_name
            .retain(|_, it| !(it.is_idle() && it.detector.size() == 0));
        let left_out = std::mem::take(&mut self.left_out);
        for name in self.new_names(source, since, now_ms) {
            if self.make_room() {
                have_moved |= left_out.contains(&name);
                self.by_name.insert(name, Environment::default());
            } else if self.left_out.len() < MAX_ENVIRONMENTS {
                self.left_out.push(name);
            }
        }
        have_moved
    }

    /// Returns the unknown environments with counts since a baseline, the busiest first.
    fn new_names(&self, source: TenantSeries<'_>, since: &Baseline, now_ms: i64) -> Vec<String> {
        let mut counts = BTreeMap::<String, f64>::new();
        for table in tables(source) {
            source.registry.increases(table, since, now_ms, |row| {
                if let Some(name) = row.labels.get(LABEL)
                    && name != LABEL_OVERFLOW
                    && !self.by_name.contains_key(name)
                    && row.count(0) > 0.0
                    && (counts.len() < MAX_CANDIDATES || counts.contains_key(name))
                {
                    *counts.entry(name.to_owned()).or_default() += row.count(0);
                }
            });
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by(|a, b| b.1.total_cmp(&a.1));
        counts.into_iter().map(|(name, _)| name).collect()
    }

    /// Returns whether another environment fits. At the limit, the idle one with the least history is evicted.
    fn make_room(&mut self) -> bool {
        if self.by_name.len() < MAX_ENVIRONMENTS {
            return true;
        }
        let idle = self.by_name.iter().filter(|(_, it)| it.is_idle());
        let smallest = idle.min_by_key(|(_, it)| it.detector.size());
        let name = smallest.map(|(name, _)| name.clone());
        name.is_some_and(|name| self.by_name.remove(&name).is_some())
    }

    /// Returns whether a label set belongs to none of them.
    pub(super) fn is_rest(&self, labels: LabelSet<'_>) -> bool {
        self.by_name.is_empty()
            || labels
                .get(LABEL)
                .is_none_or(|name| !self.by_name.contains_key(name))
    }

    /// Returns the services that only the `rest` has. Their calls have the environment of the server, but the rest
    /// needs them too: otherwise a shared gateway would be blamed for each failure behind it.
    pub(super) fn services_only_in(&self, rest: &Detector) -> BTreeSet<String> {
        if self.by_name.is_empty() {
            return BTreeSet::new();
        }
        let mut services = BTreeSet::from_iter(rest.services().map(str::to_owned));
        for service in self.by_name.values().flat_map(|it| it.detector.services()) {
            services.remove(service);
        }
        services
    }

    /// Returns all detectors with their environments.
    pub(super) fn detectors<'a>(
        &'a mut self,
        rest: &'a mut Detector,
    ) -> Vec<(Option<&'a str>, &'a mut Detector)> {
        let named = self.by_name.iter_mut();
        let named = named.map(|(name, it)| (Some(name.as_str()), &mut it.detector));
        named.chain([(None, rest)]).collect()
    }

    /// Returns the verdict on one environment, or on all of them and the `rest`.
    pub(super) fn verdict(&self, rest: &Detector, selected: Option<&str>) -> Verdict {
        let mut all = rest.verdict().clone();
        let named = self.by_name.iter();
        let named = named.map(|(name, it)| (name.clone(), it.detector.verdict().clone()));
        let mut named = BTreeMap::from_iter(named);
        move_problems(&mut all, &mut named);
        if selected.is_some() {
            all = Verdict {
                state: State::Idle,
                ..Verdict::default()
            };
        }
        for (name, verdict) in &named {
            if selected.is_none_or(|selected| selected == name) {
                add(&mut all, verdict, name);
            }
        }
        all.environments = self.by_name.keys().cloned().collect();
        if !self.by_name.is_empty() {
            all.problems = interleaved(all.problems);
        }
        all.mixed_environments.clone_from(&self.left_out);
        all
    }

    /// Returns the approximate memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        let all = self.by_name.iter();
        all.map(|(name, it)| {
            name.len() + size_of::<Environment>() + it.detector.size() + it.hours.size()
        })
        .sum()
    }

    /// Appends the environments, as in docs/internals/formats.md.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for (name, environment) in &self.by_name {
            let (mut first, mut second) = (Vec::new(), Vec::new());
            environment.detector.encode(&mut first);
            environment.hours.encode(&mut first);
            environment.detector.encode_rest(&mut second);
            for part in [name.as_bytes(), &first, &second] {
                put_bytes(out, part);
            }
        }
    }

    /// Returns the problems that a detector has found in another environment; `None` if there are none.
    pub(super) fn encode_foreign(&self, rest: &Detector) -> Option<Vec<u8>> {
        let (mut out, mut has_any) = (Vec::new(), false);
        for detector in self.by_name.values().map(|it| &it.detector).chain([rest]) {
            has_any |= detector.encode_foreign(&mut out);
        }
        has_any.then_some(out)
    }

    /// Reads what [`encode`](Self::encode) appended, up to the end.
    pub(super) fn decode(are_separate: bool, fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        let mut by_name = BTreeMap::new();
        while !fields.is_empty() {
            let name = fields.text()?.to_owned();
            let mut first = Fields::new(fields.bytes()?);
            let (detector, hours) = (Detector::decode(&mut first)?, Hours::decode(&mut first)?);
            let detector = detector.decode_rest(&mut Fields::new(fields.bytes()?))?;
            by_name.insert(name, Environment { detector, hours });
        }
        Ok(Self {
            are_separate,
            by_name,
            left_out: Vec::new(),
        })
    }
}

impl Environment {
    /// Returns whether it has no spans, and its verdict lists nothing.
    fn is_idle(&self) -> bool {
        let verdict = self.detector.verdict();
        verdict.state == State::Idle && verdict.notices.is_empty() && verdict.ended.is_empty()
    }
}

/// Moves the problems that callers have found to the environments in which they start, unless they are listed there.
fn move_problems(rest: &mut Verdict, named: &mut BTreeMap<String, Verdict>) {
    let (mut problems, mut notices, mut ended) = (Vec::new(), Vec::new(), Vec::new());
    for verdict in named.values_mut().chain([rest]) {
        for (foreign, list) in [
            (&mut problems, &mut verdict.problems),
            (&mut notices, &mut verdict.notices),
            (&mut ended, &mut verdict.ended),
        ] {
            foreign.extend(list.extract_if(.., |it| it.environment.is_some()));
        }
        if verdict.state == State::Problems && verdict.problems.is_empty() {
            verdict.state = State::Unclear;
        }
    }
    let reaches = |own: &Problem, found: &Problem| {
        own.service == found.service || own.affected.contains(&found.service)
    };
    for found in problems {
        let name = found.environment.clone().unwrap_or_default();
        let verdict = named.entry(name).or_default();
        (verdict.state, verdict.has_too_few_requests) = (State::Problems, false);
        verdict.notices.retain(|it| it.service != found.service);
        // Failed calls say more than missing spans.
        let own = &mut verdict.problems;
        own.retain(|it| it.service != found.service || it.kind != ProblemKind::Silent);
        match own.iter_mut().find(|it| reaches(it, &found)) {
            Some(origin) => {
                let mut callers = found.affected;
                callers.retain(|it| *it != origin.service && !origin.affected.contains(it));
                origin.affected.extend(callers);
            }
            None => own.push(found),
        }
    }
    for found in notices.into_iter().chain(ended) {
        let name = found.environment.clone().unwrap_or_default();
        let verdict = named.entry(name).or_default();
        let ended = verdict
            .ended
            .iter()
            .filter(|it| it.until_ms >= Some(found.since_ms));
        let ended = ended.filter(|_| found.until_ms.is_some());
        let mut listed = verdict.problems.iter().chain(&verdict.notices).chain(ended);
        match found.until_ms {
            _ if listed.any(|it| reaches(it, &found)) => {}
            Some(_) => verdict.ended.push(found),
            None => verdict.notices.push(found),
        }
    }
}

/// Adds the verdict on an environment to that on others.
fn add(all: &mut Verdict, one: &Verdict, name: &str) {
    // A healthy environment must not hide signs of trouble, but a quiet or new one casts no doubt on the others.
    let rank = |it: &Verdict| {
        let is_suspicious = it.state == State::Unclear && !it.has_too_few_requests;
        (it.state == State::Problems, is_suspicious, it.state)
    };
    if rank(one) > rank(all) {
        (all.state, all.has_too_few_requests) = (one.state, one.has_too_few_requests);
    }
    for (list, more) in [
        (&mut all.problems, &one.problems),
        (&mut all.notices, &one.notices),
        (&mut all.ended, &one.ended),
    ] {
        list.extend(more.iter().cloned().map(|mut problem| {
            problem.environment = Some(name.to_owned());
            problem
        }));
    }
    all.ended.sort_by_key(|problem| Reverse(problem.until_ms));
}

/// Puts the first problem of each environment before the second of any, and so on. Pages name only the first few.
fn interleaved(problems: Vec<Problem>) -> Vec<Problem> {
    let groups = problems.chunk_by(|a, b| a.environment == b.environment);
    let places = Vec::from_iter(groups.flat_map(|group| 0..group.len()));
    let mut placed = Vec::from_iter(places.into_iter().zip(problems));
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, problem)| problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_one_environment_do_not_hide_another() {
        let problem = |name: &str| Problem {
            environment: Some(name.to_owned()),
            ..Problem::default()
        };
        let got = interleaved(["dev", "dev", "dev", "prod"].map(problem).into());
        assert_eq!(got, ["dev", "prod", "dev", "dev"].map(problem));
    }
}
