//! Alternates between the usual workload and workloads that simulate incidents.

use std::time::Duration;

use telemetry::Expected as _;

use crate::workload::Workload;

/// The usual workload, and one for each incident.
#[derive(Debug)]
pub(crate) struct Workloads {
    usual: Workload,
    /// Names of incidents, each with its workload.
    incidents: Vec<(String, Workload)>,
    /// The time before the first incident.
    first: Duration,
    /// The time from the start of one incident to the start of the next.
    every: Duration,
}

impl Workloads {
    /// Creates workloads without incidents.
    pub(crate) fn new(usual: Workload) -> Self {
        Self {
            usual,
            incidents: Vec::new(),
            first: Duration::ZERO,
            every: Duration::MAX,
        }
    }

    /// Adds incidents. They start one after the other, from `first` on at intervals of `every`.
    pub(crate) fn with_incidents(
        mut self,
        all: Vec<(String, Workload)>,
        first: Duration,
        every: Duration,
    ) -> Self {
        (self.incidents, self.first, self.every) = (all, first, every);
        self
    }

    /// Returns the workload for a time since the start of the run.
    pub(crate) fn at(&mut self, elapsed: Duration) -> &mut Workload {
        let index = current_incident(self.first, self.every, self.incidents.len(), elapsed);
        match index.and_then(|index| self.incidents.get_mut(index).expected()) {
            Some((_, workload)) => workload,
            None => &mut self.usual,
        }
    }

    /// Returns the name of the current incident.
    pub(crate) fn incident(&self, elapsed: Duration) -> Option<&str> {
        let index = current_incident(self.first, self.every, self.incidents.len(), elapsed)?;
        let (name, _) = self.incidents.get(index).expected()?;
        Some(name)
    }
}

/// Returns the index of the current incident, of `count` in total. Each lasts half of the interval.
fn current_incident(
    first: Duration,
    every: Duration,
    count: usize,
    elapsed: Duration,
) -> Option<usize> {
    let every = every.as_nanos();
    let since_first = elapsed.checked_sub(first)?.as_nanos();
    let index = since_first.checked_div(every)?.checked_rem(count as u128)?;
    (since_first % every < every / 2).then_some(index as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incidents_alternate_with_a_pause_after_each() {
        let cases = [
            (0, None),
            (14, None),
            (15, Some(0)),
            (104, Some(0)),
            (105, None),
            (194, None),
            (195, Some(1)),
            (375, Some(0)),
            (555, Some(1)),
        ];
        let every = Duration::from_secs(180);
        for (seconds, want) in cases {
            let elapsed = Duration::from_secs(seconds);
            assert_eq!(
                current_incident(every / 12, every, 2, elapsed),
                want,
                "after {seconds} s"
            );
            assert_eq!(
                current_incident(every / 12, every, 0, elapsed),
                None,
                "without incidents"
            );
        }
    }
}
