//! A scenario as a model for `stateright`. Only events let time pass, and each happens once, so it is finite.

use hashbrown::HashMap;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use stateright::{Checker as _, Model, Property};

use crate::Bug;
use crate::cluster::{Action, Cluster, Violation};
use crate::steps::Steps;

const PROPERTY: &str = "rules 1 to 3";

/// Something that happens at most once, at any moment.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    OneOf(Vec<Action>),
    /// Any request is lost or late, or any answer is lost.
    FailedCall,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The actions that lead to the first state.
    pub(crate) start: Vec<Action>,
    pub(crate) events: Vec<Event>,
    /// Whether the counter must continue, without a reset.
    pub(crate) continues: bool,
    /// Whether no span may be reported as possibly lost.
    pub(crate) loses_nothing: bool,
    /// The bits of two generators that do not reach each other for a while after all other faults.
    pub(crate) lasting_cut: u8,
    pub(crate) bug: Option<Bug>,
}

pub(crate) struct Counterexample {
    pub(crate) violation: Violation,
    pub(crate) log: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    cluster: Cluster,
    /// A bit for each event that has happened.
    used: u64,
}

/// An action, and the bit of its event, if it needs one.
type Move = (Action, u64);

struct Search {
    scenario: Scenario,
    steps: Mutex<Steps>,
    verdicts: Mutex<HashMap<Cluster, Option<Violation>>>,
}

impl Scenario {
    /// Visits all states, and returns their number.
    pub(crate) fn check(self) -> Result<usize, Counterexample> {
        let checker = Search::new(self).checker().spawn_bfs().join();
        match checker.discovery(PROPERTY) {
            Some(path) => Err(checker.model().explain(&path.into_actions())),
            None => Ok(checker.unique_state_count()),
        }
    }

    /// Follows one random path. With a uniform choice, all events would be over before the first election.
    pub(crate) fn walk(self, seed: u64) -> Result<(), Counterexample> {
        let (search, mut random) = (Search::new(self), SmallRng::seed_from_u64(seed));
        let (mut state, mut path) = (search.init_states().remove(0), Vec::new());
        let event_rate = random.random_range(0.1..0.6);
        while state.cluster.violation.is_none() {
            let mut moves = Vec::new();
            search.actions(&state, &mut moves);
            let mut events: Vec<_> = moves.iter().map(|(_, event)| *event).collect();
            events.dedup();
            if events.first() == Some(&0) && !random.random_bool(event_rate) {
                events.truncate(1);
            }
            let Some(chosen) = events.choose(&mut random) else {
                break;
            };
            moves.retain(|(_, event)| event == chosen);
            let next = *moves.choose(&mut random).unwrap();
            path.push(next);
            state = search.next_state(&state, next).unwrap();
        }
        search
            .verdict(&state.cluster)
            .map_or(Ok(()), |_| Err(search.explain(&path)))
    }
}

impl Search {
    fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            steps: Mutex::default(),
            verdicts: Mutex::default(),
        }
    }

    /// Returns the violation in a state. If no message is on its way, that includes what follows from healing.
    fn verdict(&self, cluster: &Cluster) -> Option<Violation> {
        if cluster.violation.is_some() || !cluster.network.is_empty() {
            return cluster.violation;
        }
        *self
            .verdicts
            .lock()
            .entry(cluster.clone())
            .or_insert_with(|| {
                let (mut healed, scenario) = (cluster.clone(), &self.scenario);
                let steps = &mut self.steps.lock();
                if scenario.lasting_cut != 0 {
                    healed.endure(steps, scenario.lasting_cut);
                }
                healed.heal(steps, scenario.continues);
                let reset =
                    (scenario.continues && healed.has_reset).then_some(Violation::NeedlessReset);
                let loss = (scenario.loses_nothing && healed.reported != 0)
                    .then_some(Violation::NeedlessLoss);
                healed.violation.or(reset).or(loss)
            })
    }

    fn explain(&self, path: &[Move]) -> Counterexample {
        let mut cluster = self.init_states().remove(0).cluster;
        let note = |line| self.steps.lock().log.get_or_insert_default().push(line);
        for (action, _) in path {
            note(format!("{action:?}"));
            cluster.apply(&mut self.steps.lock(), *action);
        }
        note("The faults end".to_owned());
        self.verdicts.lock().clear();
        let violation = self.verdict(&cluster).unwrap();
        Counterexample {
            violation,
            log: self.steps.lock().log.take().unwrap().join("\n"),
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Move;

    fn init_states(&self) -> Vec<State> {
        let steps = &mut self.steps.lock();
        let mut cluster = Cluster::new(steps, self.scenario.bug);
        for action in &self.scenario.start {
            assert!(cluster.allows(steps, *action), "{action:?}");
            cluster.apply(steps, *action);
        }
        vec![State { cluster, used: 0 }]
    }

    fn actions(&self, State { cluster, used }: &State, moves: &mut Vec<Move>) {
        moves.extend(cluster.network.iter().map(|id| (Action::Deliver(*id), 0)));
        moves.extend((0..3).map(|node| (Action::Learn(node), 0)));
        for (position, event) in self.scenario.events.iter().enumerate() {
            let bit = 1 << position;
            match event {
                _ if used & bit != 0 => {}
                Event::OneOf(actions) => moves.extend(actions.iter().map(|action| (*action, bit))),
                Event::FailedCall => {
                    for id in &cluster.network {
                        moves.extend([(Action::Lose(*id), bit), (Action::Delay(*id), bit)]);
                    }
                }
            }
        }
        let steps = self.steps.lock();
        moves.retain(|(action, _)| cluster.allows(&steps, *action));
    }

    fn next_state(&self, state: &State, (action, event): Move) -> Option<State> {
        let mut cluster = state.cluster.clone();
        cluster.apply(&mut self.steps.lock(), action);
        Some(State {
            cluster,
            used: state.used | event,
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(
            PROPERTY,
            |search: &Self, state: &State| search.verdict(&state.cluster).is_none(),
        )]
    }
}
