//! Three generators, the network between them, and a destination that judges their samples.

use homes::Ticket;

use crate::Bug;
use crate::host::{Sample, Spans, TWICE};
use crate::node::{Facts, Node, Opinion, Process};
use crate::steps::{Body, Id, Input, Message, Steps};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    CounterFell,
    NeedlessReset,
    TimestampsOverlap,
    CountedTwice,
    SilentLoss,
    NeedlessLoss,
    NoProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Deliver(Id),
    /// A call fails, and its request or answer is gone.
    Lose(Id),
    /// A call fails, but its request can still arrive.
    Delay(Id),
    /// A generator learns of the present processes and roster.
    Learn(usize),
    Push(usize),
    Collect(usize),
    /// This number of seconds pass on a generator.
    Tick(usize, u16),
    Believe(usize, Opinion),
    /// A generator starts again with a new memory.
    Crash(usize),
    /// A generator crashes and stays away.
    Kill(usize),
    Restart(usize),
    /// All generators but one choose a roster. `voters` has a bit for each of its voters.
    NewEpoch {
        without: usize,
        voters: u8,
    },
    /// All messages arrive, and those that they cause.
    Drain,
    /// The same, but calls between the two generators with these bits fail.
    DrainWithCut(u8),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    nodes: [Id; 3],
    facts: Id,
    /// The messages on their way, sorted.
    pub(crate) network: Vec<Id>,
    samples: Id,
    pushed: Spans,
    written: Spans,
    crashed: Spans,
    pub(crate) reported: Spans,
    pub(crate) has_reset: bool,
    pub(crate) violation: Option<Violation>,
}

impl Cluster {
    pub(crate) fn new(steps: &mut Steps, bug: Option<Bug>) -> Self {
        let process = Process {
            incarnation: 1,
            memory: 1,
            is_dead: false,
        };
        let facts = Facts {
            processes: [process; 3],
            epochs: vec![[1; 3]],
        };
        Self {
            nodes: [0, 1, 2].map(|own| steps.nodes.intern(Node::new(own, facts.clone(), bug))),
            facts: steps.facts.intern(facts),
            samples: steps.samples.intern(Vec::new()),
            ..Self::default()
        }
    }

    /// Returns whether an action is possible, and may change something.
    pub(crate) fn allows(&self, steps: &Steps, action: Action) -> bool {
        let facts = &steps.facts[self.facts];
        let living =
            |node: usize| (!facts.processes[node].is_dead).then(|| &steps.nodes[self.nodes[node]]);
        match action {
            Action::Deliver(_) | Action::Lose(_) | Action::Drain | Action::DrainWithCut(_) => true,
            Action::Delay(id) => {
                let message = &steps.messages[id];
                matches!(message.body, Body::Request(_)) && message.ticket != Ticket::None
            }
            Action::Learn(node) => living(node).is_some_and(|node| node.facts != *facts),
            Action::Collect(node) => living(node).is_some_and(|node| node.tenant.is_home()),
            Action::Believe(node, opinion) => {
                living(node).is_some_and(|node| node.opinion != opinion)
            }
            Action::Push(node)
            | Action::Tick(node, _)
            | Action::Crash(node)
            | Action::Kill(node)
            | Action::Restart(node) => living(node).is_some(),
            Action::NewEpoch { without, .. } => {
                let memories = facts.epochs.last().unwrap();
                let voters = (0..3).filter(|node| memories[*node] != 0);
                let agreeing = voters.clone().filter(|node| {
                    *node != without
                        && living(*node).is_some_and(|node| node.facts.epochs == facts.epochs)
                });
                2 * agreeing.count() > voters.count()
            }
        }
    }

    pub(crate) fn apply(&mut self, steps: &mut Steps, action: Action) {
        match action {
            Action::Deliver(id) => {
                let message = &steps.messages[id];
                let to = match message.body {
                    Body::Request(_) => message.callee,
                    Body::Answer(_) => message.caller,
                };
                if self.is_dead(steps, to) {
                    return self.apply(steps, Action::Lose(id));
                }
                self.remove(id);
                self.input(steps, to, Input::Receive(id));
            }
            Action::Lose(id) => {
                self.remove(id);
                self.input(steps, steps.messages[id].caller, Input::Timeout(id));
            }
            Action::Delay(id) => {
                self.abandon(steps, id);
                self.input(steps, steps.messages[id].caller, Input::Timeout(id));
            }
            Action::Learn(node) => self.learn(steps, node, steps.nodes[self.nodes[node]].opinion),
            Action::Push(node) => {
                let spans = 3 * self.pushed + 1;
                self.pushed |= spans;
                self.input(steps, node, Input::Push(spans));
            }
            Action::Collect(node) => self.input(steps, node, Input::Collect),
            Action::Tick(node, seconds) => self.input(steps, node, Input::Tick { seconds }),
            Action::Believe(node, opinion) => {
                let facts = steps
                    .facts
                    .intern(steps.nodes[self.nodes[node]].facts.clone());
                self.input(steps, node, Input::View { facts, opinion });
            }
            Action::Crash(node) => self.restart(steps, node, false),
            Action::Restart(node) => self.restart(steps, node, true),
            Action::Kill(node) => {
                self.restart(steps, node, false);
                self.change_facts(steps, |facts| facts.processes[node].is_dead = true);
            }
            Action::NewEpoch { without, voters } => {
                for node in 0..3 {
                    self.input(
                        steps,
                        node,
                        Input::EndEpoch {
                            has_voted: node != without,
                        },
                    );
                }
                self.change_facts(steps, |facts| {
                    let memory = |node: usize| facts.processes[node].memory * (voters >> node & 1);
                    facts.epochs.push([0, 1, 2].map(memory));
                });
            }
            Action::Drain | Action::DrainWithCut(_) => {
                while let Some(&id) = self.network.first() {
                    let Message { caller, callee, .. } = steps.messages[id];
                    let fails = action == Action::DrainWithCut(1 << caller | 1 << callee);
                    self.apply(
                        steps,
                        if fails {
                            Action::Lose(id)
                        } else {
                            Action::Deliver(id)
                        },
                    );
                }
            }
        }
    }

    /// Ends all faults, except that the two generators in the bits of `cut` do not reach each other.
    fn end_faults(&mut self, steps: &mut Steps, cut: u8) {
        let Facts { processes, epochs } = &steps.facts[self.facts];
        let mut voters = processes.iter().zip(epochs.last().unwrap());
        if voters.any(|(process, memory)| !process.is_dead && process.memory != *memory) {
            self.apply(
                steps,
                Action::NewEpoch {
                    without: 3,
                    voters: 0b111,
                },
            );
        }
        for node in 0..3 {
            let unreached = if cut >> node & 1 == 1 {
                cut ^ 1 << node
            } else {
                0
            };
            self.learn(
                steps,
                node,
                Opinion {
                    unreached,
                    ..Opinion::HEALTHY
                },
            );
        }
    }

    /// Lets time pass, and then all homes collect. Returns whether samples were written.
    fn run_interval(&mut self, steps: &mut Steps, seconds: u16, cut: u8) -> bool {
        self.apply(steps, Action::DrainWithCut(cut));
        let before = self.samples;
        for input in [Input::Tick { seconds }, Input::Collect] {
            (0..3).for_each(|node| self.input(steps, node, input));
            self.apply(steps, Action::DrainWithCut(cut));
        }
        self.samples != before
    }

    /// Demands that one home stays and writes new spans of all generators, while two do not reach each other.
    pub(crate) fn endure(&mut self, steps: &mut Steps, cut: u8) {
        self.end_faults(steps, cut);
        (0..3).for_each(|_| _ = self.run_interval(steps, 1, cut));
        // A replaced home that does not reach its successor keeps the first spans until the cut ends.
        let [(first_term, earlier), (last_term, _)] = [(); 2].map(|()| {
            (0..3).for_each(|node| self.apply(steps, Action::Push(node)));
            (0..6).for_each(|_| _ = self.run_interval(steps, 1, cut));
            let last = steps.samples[self.samples].last();
            (last.map(|sample| sample.term), self.pushed)
        });
        if first_term != last_term || self.pushed & !earlier & !self.written != 0 {
            self.violation.get_or_insert(Violation::NoProgress);
        }
    }

    /// Ends all faults. Then at most one home may remain, and each span must be accounted for.
    pub(crate) fn heal(&mut self, steps: &mut Steps, needs_samples: bool) {
        self.end_faults(steps, 0);
        // Increments wait for an hour if their receiver is gone.
        let has_dead = (0..3).any(|node| self.is_dead(steps, node));
        for seconds in [1; 10].into_iter().chain(has_dead.then_some(3600)) {
            let is_writing = self.run_interval(steps, seconds, 0) || !needs_samples;
            let tenants = self.nodes.iter().map(|id| &steps.nodes[*id].tenant);
            let owners = tenants.filter(|tenant| tenant.has_own_state()).count();

            if owners <= 1 && is_writing && self.missing() == 0 && !self.has_increments(steps) {
                return;
            }
        }
        let violation = if self.missing() == 0 {
            Violation::NoProgress
        } else {
            Violation::SilentLoss
        };
        self.violation.get_or_insert(violation);
    }

    /// Lets a second pass on all generators. Answers with a state take that long, and all other messages no time.
    pub(crate) fn run_with_slow_states(&mut self, steps: &mut Steps) {
        let slow = self.network.clone();
        (0..3).for_each(|node| self.input(steps, node, Input::Tick { seconds: 1 }));
        let has_state = |message: &Message| matches!(&message.body, Body::Answer(answer) if answer.state.is_some());
        while let Some(&id) = self
            .network
            .iter()
            .find(|id| !has_state(&steps.messages[**id]))
        {
            self.apply(steps, Action::Deliver(id));
        }
        for id in slow {
            if self.network.contains(&id) {
                self.apply(steps, Action::Deliver(id));
            }
        }
        (0..3).for_each(|node| self.input(steps, node, Input::Collect));
    }

    /// Returns the spans that are neither written nor known to be lost.
    pub(crate) fn missing(&self) -> Spans {
        let lost = self.crashed | self.reported;
        self.pushed & !(self.written | lost | ((lost & TWICE) >> 1))
    }

    /// Returns whether counts are still on their way, which could count twice.
    fn has_increments(&self, steps: &mut Steps) -> bool {
        self.nodes.iter().any(|id| steps.has_increments(*id))
    }

    fn is_dead(&self, steps: &Steps, node: usize) -> bool {
        steps.facts[self.facts].processes[node].is_dead
    }

    fn learn(&mut self, steps: &mut Steps, node: usize, opinion: Opinion) {
        self.input(
            steps,
            node,
            Input::View {
                facts: self.facts,
                opinion,
            },
        );
    }

    fn change_facts(&mut self, steps: &mut Steps, change: impl FnOnce(&mut Facts)) {
        let mut facts = steps.facts[self.facts].clone();
        change(&mut facts);
        self.facts = steps.facts.intern(facts);
    }

    fn restart(&mut self, steps: &mut Steps, node: usize, is_planned: bool) {
        let mut process = steps.facts[self.facts].processes[node];
        process.incarnation += 1;
        if !is_planned && steps.nodes[self.nodes[node]].host.bug != Some(Bug::CrashKeepsMemory) {
            process.memory = process.incarnation;
        }
        self.change_facts(steps, |facts| facts.processes[node] = process);
        self.input(
            steps,
            node,
            Input::Restart {
                process,
                is_planned,
            },
        );
        for id in self.network.clone() {
            if steps.messages[id].caller == node {
                self.abandon(steps, id);
            }
        }
    }

    /// Ends a call for its caller. A request stays in the network.
    fn abandon(&mut self, steps: &mut Steps, id: Id) {
        self.remove(id);
        let message = Message {
            ticket: Ticket::None,
            ..steps.messages[id].clone()
        };
        if let Body::Request(_) = message.body {
            self.send(steps.messages.intern(message));
        }
    }

    fn send(&mut self, id: Id) {
        self.network
            .insert(self.network.partition_point(|other| *other < id), id);
    }

    fn remove(&mut self, id: Id) {
        self.network
            .remove(self.network.binary_search(&id).unwrap());
    }

    fn input(&mut self, steps: &mut Steps, node: usize, input: Input) {
        if self.is_dead(steps, node) {
            return;
        }
        let output = steps.output(self.nodes[node], input);
        self.nodes[node] = output.node;
        output.messages.iter().for_each(|id| self.send(*id));
        self.reported |= output.effects.reported;
        self.crashed |= output.effects.crashed;

        if !output.effects.samples.is_empty() {
            let mut samples = [&steps.samples[self.samples][..], &output.effects.samples].concat();
            samples.sort();
            self.violation = self.violation.or(self.judge(&samples).err());
            self.samples = steps.samples.intern(samples);
        }
    }

    /// Reads all samples in the order of their timestamps.
    fn judge(&mut self, samples: &[Sample]) -> Result<(), Violation> {
        self.written = samples[0].value;
        for (earlier, later) in samples.iter().zip(&samples[1..]) {
            if earlier.ms == later.ms || earlier.term > later.term {
                return Err(Violation::TimestampsOverlap);
            }
            if later.value & TWICE != 0 {
                return Err(Violation::CountedTwice);
            }
            // A successor does not repeat the zero sample of an unfinished round. So a counter may also fall to a
            // value whose spans are all new, which invents none.
            let falls = earlier.value & !later.value != 0;
            if falls && later.value & self.written != 0 {
                return Err(Violation::CounterFell);
            }
            if later.value & !earlier.value & self.written != 0 {
                return Err(Violation::CountedTwice);
            }
            self.has_reset |= falls;
            self.written |= later.value;
        }
        Ok(())
    }
}
