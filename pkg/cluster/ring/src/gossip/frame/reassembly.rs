//! Reassembles messages that were split into several datagrams.

use std::collections::VecDeque;

use super::Header;

/// The number of incomplete messages of all senders. Each takes less than 200 kB.
/// The oldest one is dropped for a new one, because gossip repeats lost messages.
const MAX_PENDING: usize = 64;

/// Messages with missing parts, oldest first.
#[derive(Debug, Default)]
pub(super) struct PartialMessages(VecDeque<Pending>);

#[derive(Debug)]
struct Pending {
    /// The session and the counter of the first part.
    id: (u64, u32),
    bodies: Vec<Option<Vec<u8>>>,
}

impl PartialMessages {
    /// Adds a part; returns the message if it is complete.
    pub(super) fn add(&mut self, header: &Header, body: Vec<u8>) -> Option<Vec<u8>> {
        if header.parts == 1 {
            return Some(body);
        }
        // The parts of a message have consecutive counters, so this is the counter of the first
        // part.
        let id = (header.session, header.counter - u32::from(header.part));
        let count = usize::from(header.parts);
        let is_same = |pending: &Pending| pending.id == id && pending.bodies.len() == count;
        let mut pending = match self.0.iter().position(is_same) {
            Some(index) => self.0.remove(index)?,
            None => Pending {
                id,
                bodies: vec![None; count],
            },
        };
        *pending.bodies.get_mut(usize::from(header.part))? = Some(body);
        let whole: Option<Vec<_>> = pending.bodies.iter().map(Option::as_deref).collect();
        if let Some(bodies) = whole {
            return Some(bodies.concat());
        }
        if self.0.len() >= MAX_PENDING {
            self.0.pop_front();
        }
        self.0.push_back(pending);
        None
    }
}
