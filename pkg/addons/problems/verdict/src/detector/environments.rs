//! Compares the detectors of a tenant's environments, because calls can lead from one to another.

use api::problems::{Problem, ProblemKind};

use super::{Detector, EXPIRY_SECONDS};
use crate::counts::Source;
use crate::history::Scale;
use crate::rule::location::{Balance, locate};

impl Detector {
    /// Sets [`Problem::environment`] of the problems and notices that start in another environment than that of their
    /// detector. Call it after all have judged the same period. A detector without a name has no environment.
    pub fn locate_problems(all: &mut [(Option<&str>, &mut Self)], wait_seconds: f32) {
        if all.len() < 2 {
            return;
        }
        let lag_seconds = wait_seconds + EXPIRY_SECONDS;
        let mut places = Vec::new();
        for (own_name, own) in &*all {
            let others = all.iter().filter(|(name, _)| name != own_name);
            let others = others.filter_map(|(name, other)| Some(((*name)?, &**other)));
            let others = Vec::from_iter(others);
            let listed = own.verdict.problems.iter().chain(&own.verdict.notices);
            places.extend(listed.map(|problem| own.place_of(problem, &others, lag_seconds)));
        }
        let verdicts = all.iter_mut().map(|(_, detector)| &mut detector.verdict);
        let listed = verdicts.flat_map(|it| it.problems.iter_mut().chain(&mut it.notices));
        for (problem, place) in listed.zip(places) {
            problem.environment = place;
        }
    }

    /// Returns the services that send spans.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        // They are the first sources in their order.
        self.tracks.keys().map_while(|source| match source {
            Source::Spans { service } => Some(&**service),
            _ => None,
        })
    }

    fn place_of(
        &self,
        problem: &Problem,
        others: &[(&str, &Self)],
        lag_seconds: f32,
    ) -> Option<String> {
        if problem.kind == ProblemKind::Silent {
            return None;
        }
        let balance = |detector: &Self, scale| {
            detector.with_input(scale, lag_seconds, |input| {
                Balance::of(&problem.service, problem.kind == ProblemKind::Slow, input)
            })
        };
        let own @ [short, long] = [Scale::Short, Scale::Long].map(|scale| balance(self, scale));
        let mut sudden = self.short.findings.iter();
        let (scale, judged) = match sudden.any(|it| it.problem.service == problem.service) {
            true => (Scale::Short, short),
            false => (Scale::Long, long),
        };
        let others = || Vec::from_iter(others.iter().map(|(name, it)| (*name, balance(it, scale))));
        locate((own, judged), others, problem.environment.as_deref()).map(str::to_owned)
    }
}
