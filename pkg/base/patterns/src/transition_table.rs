//! A complete DFA as a transition table: one look-up for each byte of a text, without a cache or a lock.
//!
//! The table comes from a breadth-first search through a lazy DFA. Unlike the builder of dense DFAs in
//! `regex_automata`, this search has checkpoints and a limit on its steps.

use hashbrown::HashMap;
use regex_automata::util::alphabet::ByteClasses;
use regex_automata::util::start;
use regex_syntax::hir::Hir;

use super::{Budget, PatternError, lazy_dfa};

/// The maximum number of transitions, which need 1 MiB.
const MAX_TRANSITIONS: usize = 1 << 18;

/// The maximum memory of the lazy DFA, in bytes.
const CACHE_BYTES: usize = 4 << 20;

/// The bytes of a lazy state that do not depend on the pattern.
const STATE_OVERHEAD_BYTES: usize = 36;

/// Final states. They are outside the table, so the bounds check ends a search.
const MATCH: u32 = u32::MAX / 2;
const NO_MATCH: u32 = MATCH + 1;

#[derive(Debug)]
pub(super) struct TransitionTable {
    classes: ByteClasses,
    /// A row for each state, with the offset of the next row for each class of bytes and for the end of the text.
    transitions: Box<[u32]>,
    /// The steps that building it took.
    pub(super) steps: usize,
}

impl TransitionTable {
    pub(super) fn new(hir: &Hir, budget: &mut Budget) -> Result<Self, PatternError> {
        let dfa = lazy_dfa(hir, CACHE_BYTES, budget)?;
        let (classes, cache, steps_before) =
            (*dfa.byte_classes(), &mut dfa.create_cache(), budget.steps);
        // The rest of a lazy state is about a byte for each state of the NFA that it stands for.
        let fixed_bytes = (size_of::<u32>() << classes.stride2()) + STATE_OVERHEAD_BYTES;
        let start = dfa
            .start_state(cache, &start::Config::new())
            .map_err(PatternError::invalid)?;
        let mut states = vec![(start, 0)];
        let mut known: HashMap<_, _> = [(start, (0, 0))].into_iter().collect();
        let mut transitions = Vec::new();
        while let Some(&(state, steps)) = states.get(transitions.len() / classes.alphabet_len()) {
            for input in classes.representatives(..) {
                let bytes_before = cache.memory_usage();
                let next = match input.as_u8() {
                    Some(byte) => dfa.next_state(cache, state, byte),
                    None => dfa.next_eoi_state(cache, state),
                };
                let next = next.map_err(PatternError::invalid)?;
                let length = states.len() * classes.alphabet_len();
                // Clearing the cache invalidates the known states.
                if cache.clear_count() > 0 || length > MAX_TRANSITIONS {
                    return Err(PatternError::TooComplex);
                }
                let (row, next_steps) = *known.entry(next).or_insert_with(|| {
                    let steps = cache
                        .memory_usage()
                        .saturating_sub(bytes_before + fixed_bytes);
                    if next.is_match() {
                        return (MATCH, steps);
                    }
                    if next.is_dead() {
                        return (NO_MATCH, steps);
                    }
                    states.push((next, steps));
                    (length as u32, steps)
                });
                transitions.push(row);
                budget.add_steps(steps + next_steps)?;
            }
        }
        Ok(Self {
            classes,
            transitions: transitions.into(),
            steps: budget.steps - steps_before,
        })
    }

    /// Returns the memory of the table in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.transitions)
    }

    /// Returns whether a text contains a match.
    #[inline]
    pub(super) fn is_match(&self, text: &[u8]) -> bool {
        let mut row = 0;
        for byte in text {
            match self
                .transitions
                .get(row as usize + usize::from(self.classes.get(*byte)))
            {
                Some(next) => row = *next,
                None => break,
            }
        }
        let at_end = self
            .transitions
            .get(row as usize + self.classes.eoi().as_usize());
        *at_end.unwrap_or(&row) == MATCH
    }
}
