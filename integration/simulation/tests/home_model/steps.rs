//! Interning and memoization. Millions of states of the cluster consist of far fewer states of generators, so each
//! step of a generator runs only once, and a state of the cluster is a few numbers.

use std::hash::Hash;
use std::ops::Index;
use std::sync::Arc;

use hashbrown::HashMap;
use homes::{Answer, Request, Ticket};

use crate::host::{Effects, Sample, Spans};
use crate::node::{Facts, Node, Opinion, Process};

/// The position of a value in its [`Table`].
pub(crate) type Id = u32;

pub(crate) struct Table<T> {
    ids: HashMap<Arc<T>, Id>,
    values: Vec<Arc<T>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Message {
    pub(crate) caller: usize,
    pub(crate) callee: usize,
    /// [`Ticket::None`] if the caller does not wait any more.
    pub(crate) ticket: Ticket,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Body {
    Request(Request),
    Answer(Answer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    Push(Spans),
    Collect,
    Tick { seconds: u16 },
    Receive(Id),
    Timeout(Id),
    View { facts: Id, opinion: Opinion },
    EndEpoch { has_voted: bool },
    Restart { process: Process, is_planned: bool },
}

pub(crate) struct Output {
    pub(crate) node: Id,
    pub(crate) messages: Vec<Id>,
    pub(crate) effects: Effects,
}

#[derive(Default)]
pub(crate) struct Steps {
    pub(crate) nodes: Table<Node>,
    pub(crate) messages: Table<Message>,
    pub(crate) facts: Table<Facts>,
    pub(crate) samples: Table<Vec<Sample>>,
    /// The steps of a counterexample, while it is repeated.
    pub(crate) log: Option<Vec<String>>,
    outputs: HashMap<(Id, Input), Arc<Output>>,
    has_increments: HashMap<Id, bool>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            ids: HashMap::new(),
            values: Vec::new(),
        }
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.values[id as usize]
    }
}

impl<T: Eq + Hash> Table<T> {
    pub(crate) fn intern(&mut self, value: T) -> Id {
        *self.ids.entry(Arc::new(value)).or_insert_with_key(|value| {
            self.values.push(Arc::clone(value));
            self.values.len() as Id - 1
        })
    }
}

impl Steps {
    pub(crate) fn output(&mut self, node: Id, input: Input) -> Arc<Output> {
        if let Some(output) = self
            .outputs
            .get(&(node, input))
            .filter(|_| self.log.is_none())
        {
            return Arc::clone(output);
        }
        let output = Arc::new(self.run(self.nodes[node].clone(), input));
        self.outputs.insert((node, input), Arc::clone(&output));
        output
    }

    pub(crate) fn has_increments(&mut self, node: Id) -> bool {
        let saves_some = || !self.nodes[node].clone().take_saved().counts.is_empty();
        *self.has_increments.entry(node).or_insert_with(saves_some)
    }

    fn run(&mut self, mut node: Node, input: Input) -> Output {
        let mut messages = Vec::new();
        match input {
            Input::Push(spans) => {
                node.host.add(spans);
                node.tick(0);
            }
            Input::Collect => node.collect(),
            Input::Tick { seconds } => node.tick(seconds),
            Input::Receive(id) => {
                let message = &self.messages[id];
                match &message.body {
                    Body::Request(request) => {
                        let body = Body::Answer(node.answer(message.caller, request));
                        if message.ticket != Ticket::None {
                            messages.push(Message { body, ..*message });
                        }
                    }
                    Body::Answer(answer) => {
                        node.answered(message.callee, message.ticket, answer.clone())
                    }
                }
            }
            Input::Timeout(id) => {
                let message = &self.messages[id];
                node.answered(message.callee, message.ticket, Answer::default());
            }
            Input::View { facts, opinion } => node.change_view(self.facts[facts].clone(), opinion),
            Input::EndEpoch { has_voted } => node.end_epoch(has_voted),
            Input::Restart {
                process,
                is_planned,
            } => node.restart(process, is_planned),
        }
        let mut effects = std::mem::take(&mut node.host.effects);
        for (callee, request, ticket) in std::mem::take(&mut effects.requests) {
            messages.push(Message {
                caller: node.own,
                callee,
                ticket,
                body: Body::Request(request),
            });
        }
        if let Some(log) = &mut self.log {
            log.push(match input {
                Input::Receive(id) | Input::Timeout(id) => {
                    format!("  {}: {input:?} {:?}", node.own, self.messages[id])
                }
                _ => format!("  {}: {input:?}", node.own),
            });
            log.extend((effects != Effects::default()).then(|| format!("     {effects:?}")));
        }
        Output {
            node: self.nodes.intern(node),
            messages: messages
                .into_iter()
                .map(|message| self.messages.intern(message))
                .collect(),
            effects,
        }
    }
}
