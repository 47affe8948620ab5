//! Model checking of the agreement on the next voter set, on the real [`Voting`], while generators crash and lose volumes.
//!
//! Motions arrive in any order or never. An answer arrives at once or never, and so does a proposer's own vote.

use hashbrown::HashMap;
use homes::{Epoch, Gossip, Heartbeat, Identity, Roster, Stored, Voting};
use parking_lot::Mutex;
use serde_json::json;
use stateright::{Checker as _, Model, Property};

use crate::steps::Id;

const IDS: [&str; 3] = ["a", "b", "c"];
const ANY: &[usize] = &[0, 1, 2];
const SAFE: &str = "the epoch has one successor";
const LIVE: &str = "a successor is chosen after all faults";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Action {
    /// A generator proposes a set of its own, with this number.
    Propose(usize, u64),
    Deliver {
        call: Id,
        is_answered: bool,
    },
    /// A generator starts again, and hears of the first set from a node that knows no other.
    Restart {
        node: usize,
        loses_volume: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    nodes: Vec<Id>,
    /// The motions on their way, sorted.
    network: Vec<Id>,
    /// A bit for each generator that has restarted.
    restarted: u8,
    proposals: u64,
    /// A bit for the number of each set that a generator has adopted.
    chosen: u8,
}

#[derive(Clone, Debug)]
struct Call {
    /// The proposer, and whether it had restarted.
    from: (usize, bool),
    to: usize,
    motion: Heartbeat,
}

/// Interns values by their debug text.
struct Table<T>(HashMap<String, Id>, Vec<T>);

/// The input of a generator. Heartbeats are positions in [`Steps::calls`] and [`Steps::answers`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Input {
    Propose(u64),
    Motion(Id),
    Answer { by: usize, answer: Id },
    Restart { loses_volume: bool },
}

/// The next state of a generator, with its calls or its answer.
type Output = (Id, Vec<Id>);

struct Steps {
    nodes: Table<Voting>,
    calls: Table<Call>,
    answers: Table<Heartbeat>,
    outputs: HashMap<(Id, Input), Output>,
}

struct Search {
    /// The generators of which one makes each proposal.
    proposers: &'static [&'static [usize]],
    /// The generators that may restart, once each.
    unlucky: &'static [usize],
    /// A planted bug: a generator with a new volume takes itself for one that has not voted yet.
    overlooks_loss: bool,
    steps: Mutex<Steps>,
}

impl<T: std::fmt::Debug> Table<T> {
    fn new() -> Self {
        Self(HashMap::new(), Vec::new())
    }

    fn intern(&mut self, value: T) -> Id {
        *self.0.entry(format!("{value:?}")).or_insert_with(|| {
            self.1.push(value);
            self.1.len() as Id - 1
        })
    }

    fn get(&self, id: Id) -> &T {
        &self.1[id as usize]
    }
}

fn start(node: usize, incarnation: u64, stored: Stored) -> Voting {
    let own = Identity {
        id: IDS[node].to_owned(),
        incarnation,
        memory: incarnation,
        is_generator: true,
        ..Identity::default()
    };
    Voting::new(own, stored, 0)
}

impl Search {
    fn new(proposers: &'static [&'static [usize]], unlucky: &'static [usize]) -> Self {
        Self {
            proposers,
            unlucky,
            overlooks_loss: false,
            steps: Mutex::new(Steps {
                nodes: Table::new(),
                calls: Table::new(),
                answers: Table::new(),
                outputs: HashMap::new(),
            }),
        }
    }

    fn epoch(&self, number: u64) -> Epoch {
        let voters = IDS.iter().map(|id| ((*id).to_owned(), 1));
        Epoch {
            number,
            voters: voters.collect(),
            casting_vote: None,
        }
    }

    fn first_roster(&self) -> Roster {
        Roster {
            origin: 1,
            current: self.epoch(1),
            ..Roster::default()
        }
    }

    /// Returns the disk of a voter that has not voted yet.
    fn first_disk(&self) -> Stored {
        let acceptor = json!({"promised": [0, ""], "accepted": null});
        let stored =
            json!({"roster": self.first_roster(), "acceptor": acceptor, "clock_lead_ms": 0});
        serde_json::from_value(stored).unwrap()
    }

    fn run(&self, steps: &mut Steps, node: usize, mut voting: Voting, input: Input) -> Output {
        let calls = match input {
            Input::Propose(number) => {
                let roster = self.first_roster();
                voting.propose(roster.followed_by(self.epoch(number), Default::default()))
            }
            Input::Motion(call) => {
                let answer = voting.answer(steps.calls.get(call).motion.clone());
                voting.take_changed();
                return (
                    steps.nodes.intern(voting),
                    vec![steps.answers.intern(answer)],
                );
            }
            Input::Answer { by, answer } => {
                let answer = steps.answers.get(answer).clone();
                voting.answered(IDS[by], Default::default(), Ok(answer))
            }
            Input::Restart { loses_volume } => {
                let disk = match (loses_volume, self.overlooks_loss) {
                    (false, _) => voting.stored().clone(),
                    (true, false) => Stored::default(),
                    (true, true) => self.first_disk(),
                };
                voting = start(node, 2, disk);
                let mut stale = start((node + 1) % IDS.len(), 1, self.first_disk());
                voting.answer(stale.tick(&Gossip::default()).remove(0).1);
                Vec::new()
            }
        };
        voting.take_changed();
        let from = (node, voting.view().own.incarnation > 1);
        let calls = calls.into_iter().map(|(to, motion)| {
            let to = IDS.iter().position(|id| *id == to).unwrap();
            steps.calls.intern(Call { from, to, motion })
        });
        let calls = calls.collect();
        (steps.nodes.intern(voting), calls)
    }

    /// Gives a generator an input, and returns its calls or its answer.
    fn step(&self, steps: &mut Steps, state: &mut State, node: usize, input: Input) -> Vec<Id> {
        let key = (state.nodes[node], input);
        if !steps.outputs.contains_key(&key) {
            let voting = steps.nodes.get(key.0).clone();
            let output = self.run(steps, node, voting, input);
            steps.outputs.insert(key, output);
        }
        let (next, messages) = steps.outputs[&key].clone();
        state.nodes[node] = next;
        state.chosen |= 1 << steps.nodes.get(next).view().epoch() & !0b11;
        messages
    }

    fn send(&self, steps: &mut Steps, state: &mut State, node: usize, input: Input) {
        for call in self.step(steps, state, node, input) {
            if steps.calls.get(call).to == node {
                self.deliver(steps, state, call, true);
            } else if let Err(place) = state.network.binary_search(&call) {
                state.network.insert(place, call);
            }
        }
    }

    fn deliver(&self, steps: &mut Steps, state: &mut State, call: Id, is_answered: bool) {
        let Call {
            from: (from, had_restarted),
            to,
            ..
        } = *steps.calls.get(call);
        let answer = self.step(steps, state, to, Input::Motion(call))[0];
        if is_answered && had_restarted == (state.restarted >> from & 1 == 1) {
            self.send(steps, state, from, Input::Answer { by: to, answer });
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let steps = &mut self.steps.lock();
        let nodes =
            (0..IDS.len()).map(|node| steps.nodes.intern(start(node, 1, self.first_disk())));
        vec![State {
            nodes: nodes.collect(),
            ..State::default()
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let steps = self.steps.lock();
        let may_propose = |node: &&usize| steps.nodes.get(state.nodes[**node]).view().epoch() == 1;
        let proposers = self.proposers.get(state.proposals as usize).copied();
        let proposers = proposers.unwrap_or_default().iter().filter(may_propose);
        actions.extend(proposers.map(|node| Action::Propose(*node, 2 + state.proposals)));
        for flag in [true, false] {
            actions.extend(state.network.iter().map(|&call| Action::Deliver {
                call,
                is_answered: flag,
            }));
            let unlucky = self
                .unlucky
                .iter()
                .filter(|node| state.restarted >> **node & 1 == 0);
            actions.extend(unlucky.map(|&node| Action::Restart {
                node,
                loses_volume: flag,
            }));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (steps, mut state) = (&mut *self.steps.lock(), state.clone());
        match action {
            Action::Propose(node, number) => {
                state.proposals += 1;
                self.send(steps, &mut state, node, Input::Propose(number));
            }
            Action::Deliver { call, is_answered } => {
                state.network.retain(|other| *other != call);
                self.deliver(steps, &mut state, call, is_answered);
            }
            Action::Restart { node, loses_volume } => {
                state.restarted |= 1 << node;
                self.send(steps, &mut state, node, Input::Restart { loses_volume });
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFE, |_, state: &State| state.chosen.count_ones() <= 1),
            Property::sometimes(LIVE, |search: &Self, state: &State| {
                state.chosen != 0 && state.restarted.count_ones() as usize == search.unlucky.len()
            }),
        ]
    }
}

#[test]
fn an_epoch_has_one_successor_in_all_states_with_a_lost_volume() {
    for (name, search) in [
        ("the first of three", Search::new(&[ANY, ANY], &[0])),
        ("the last of three", Search::new(&[ANY, ANY], &[2])),
        (
            "a proposer that repeats its round",
            Search::new(&[&[0], &[0], &[1]], &[0]),
        ),
    ] {
        let checker = search.checker().spawn_bfs().join();
        println!("{name}: {} states", checker.unique_state_count());
        let actions = checker.discovery(SAFE).map(stateright::Path::into_actions);
        assert_eq!(actions, None, "{name}");
        assert!(checker.discovery(LIVE).is_some(), "{name}");
    }
}

#[test]
fn overlooked_loss_of_a_volume_is_found() {
    let search = Search {
        overlooks_loss: true,
        ..Search::new(&[ANY, ANY], &[0])
    };
    let found = search.checker().spawn_bfs().join().discovery(SAFE);
    println!("{:?}", found.unwrap().into_actions());
}
