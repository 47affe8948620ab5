//! Regular expressions with a bounded cost, for queries and filter policies.
//!
//! The `regex` crate can need seconds to compile or match a short pattern, and cannot be interrupted. So this crate
//! calls its parts in small steps, with checkpoints between them. Limits: `docs/reference/regular-expressions.md`.

mod filter_pattern;
mod re2_syntax;
mod transition_table;
mod translation;

use std::fmt::Display;

use regex_automata::Anchored;
use regex_automata::hybrid::dfa::{Cache, Config, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::util::start;
use regex_syntax::hir::{Hir, Look};
use scheduler::Stopped;

pub use self::filter_pattern::FilterPattern;
use self::translation::{Dialect, translate};

/// The maximum size of all patterns of a query or of a tenant's own settings, in characters and ranges of characters.
const MAX_SIZE: usize = 200_000;

/// The maximum number of steps for building transition tables. A step visits one state of an NFA.
const MAX_STEPS: usize = 30_000_000;

/// The maximum memory of all transition tables of a tenant, in bytes. They outlive the job that builds them.
const MAX_TABLE_BYTES: usize = 8 << 20;

/// The memory that building an NFA needs for each character or range, in bytes.
const NFA_BYTES_PER_ELEMENT: usize = 64;

/// The memory for the states of a lazy DFA on each thread, in bytes.
const CACHE_BYTES: usize = 2 << 20;

/// The most states of an NFA that a search visits between two checkpoints.
const STEPS_PER_CHECKPOINT: usize = 500_000;

/// A pattern cannot be compiled. The text follows the name of the pattern or its setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The syntax is wrong.
    #[error("is not a regular expression: {0}")]
    Invalid(String),
    /// The size exceeds this limit.
    #[error(
        "exceeds the size limit of regular expressions, {0} characters and ranges in total: use fewer repetitions, and [a-z] instead of Unicode classes"
    )]
    TooLarge(usize),
    /// The transition table would be too large, or take too long to build.
    #[error(
        "exceeds the complexity limit of regular expressions: use fewer repetitions, and write (?-u:\\b) for \\b"
    )]
    TooComplex,
    /// The job has stopped. The pattern may be valid.
    #[error("was not compiled: {0}")]
    Stopped(#[from] Stopped),
}

/// The work that some patterns have caused together.
#[derive(Debug)]
pub struct Budget {
    size: usize,
    max_size: usize,
    steps: usize,
    table_bytes: usize,
    has_checkpoints: bool,
}

/// A pattern in RE2 syntax that matches whole strings, with a lazy DFA. The dot also matches a line break.
#[derive(Debug)]
pub struct QueryPattern {
    dfa: DFA,
    caches: Pool<Option<Cache>>,
    bytes_per_checkpoint: usize,
}

impl PatternError {
    fn invalid(reason: impl Display) -> Self {
        Self::Invalid(reason.to_string())
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            size: 0,
            max_size: MAX_SIZE,
            steps: 0,
            table_bytes: 0,
            has_checkpoints: true,
        }
    }
}

impl Budget {
    fn add_size(&mut self, size: usize) -> Result<(), PatternError> {
        self.size = self.size.saturating_add(size);
        if self.size > self.max_size {
            return Err(PatternError::TooLarge(self.max_size));
        }
        self.reserve(0)
    }

    fn add_steps(&mut self, steps: usize) -> Result<(), PatternError> {
        self.steps += steps;
        if self.steps > MAX_STEPS {
            return Err(PatternError::TooComplex);
        }
        self.reserve(0)
    }

    fn add_table(&mut self, bytes: usize) -> Result<(), PatternError> {
        self.table_bytes += bytes;
        if self.table_bytes > MAX_TABLE_BYTES {
            return Err(PatternError::TooComplex);
        }
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Result<(), PatternError> {
        if self.has_checkpoints {
            scheduler::reserve(bytes)?;
        }
        Ok(())
    }
}

impl QueryPattern {
    /// Checks the syntax and the size, without building an automaton.
    pub fn parse(text: &str, budget: &mut Budget) -> Result<Hir, PatternError> {
        translate(&re2_syntax::rewrite(text), Dialect::Query, budget)
    }

    /// Builds the automaton. The pattern has the whole size limit for itself.
    pub fn compile(text: &str) -> Result<Self, PatternError> {
        let budget = &mut Budget::default();
        let whole = Hir::concat(vec![Self::parse(text, budget)?, Hir::look(Look::End)]);
        let dfa = lazy_dfa(&whole, CACHE_BYTES, budget)?;
        Ok(Self {
            bytes_per_checkpoint: STEPS_PER_CHECKPOINT.div_ceil(dfa.get_nfa().states().len()),
            dfa,
            caches: Pool::new(|| None),
        })
    }

    /// Returns whether the whole text matches. In a stopped job the result is meaningless, and the next checkpoint fails.
    #[inline]
    pub fn is_match(&self, text: &str) -> bool {
        self.search(text.as_bytes()).unwrap_or(false)
    }

    /// Returns `None` if the job has stopped. The DFA cannot fail, because it may clear its cache without a limit.
    #[inline]
    fn search(&self, text: &[u8]) -> Option<bool> {
        let (dfa, mut cache) = (&self.dfa, self.caches.get());
        let cache = cache.get_or_insert_with(|| dfa.create_cache());
        let start = start::Config::new().anchored(Anchored::Yes);
        let mut state = dfa.start_state(cache, &start).ok()?;
        for chunk in text.chunks(self.bytes_per_checkpoint) {
            scheduler::checkpoint().ok()?;
            for byte in chunk {
                state = dfa.next_state(cache, state, *byte).ok()?;
                if state.is_dead() {
                    return Some(false);
                }
            }
        }
        // The DFA reports a match one transition late, so it needs one more for the end of the text.
        Some(dfa.next_eoi_state(cache, state).ok()?.is_match())
    }
}

/// Builds a forward automaton. The reverse one, which costs far more, only finds the start of a match.
fn lazy_dfa(hir: &Hir, cache_bytes: usize, budget: &Budget) -> Result<DFA, PatternError> {
    budget.reserve(budget.size * NFA_BYTES_PER_ELEMENT)?;
    let config = thompson::Config::new()
        .utf8(false)
        .which_captures(WhichCaptures::None);
    let nfa = thompson::Compiler::new()
        .configure(config)
        .build_from_hir(hir)
        .map_err(PatternError::invalid)?;
    // No DFA can find Unicode word boundaries.
    let unsupported = |_| PatternError::TooComplex;
    let fixed_bytes = Config::new()
        .get_minimum_cache_capacity(&nfa)
        .map_err(unsupported)?;
    let config = Config::new().cache_capacity(fixed_bytes + cache_bytes);
    DFA::builder()
        .configure(config)
        .build_from_nfa(nfa)
        .map_err(unsupported)
}

#[cfg(test)]
mod tests;
