//! The patterns of filter policies. They are interned, and compiled when they are first needed.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use regex_automata::meta::Regex;
use regex_syntax::hir::{Hir, HirKind, Look};
use scheduler::Stopped;

use super::transition_table::TransitionTable;
use super::translation::{Dialect, translate};
use super::{Budget, PatternError};

/// The maximum size of one pattern in the operator's files or in stored settings.
const MAX_STORED_SIZE: usize = 1_000_000;

/// The length and size up to which a pattern is examined for warnings, which happens outside of jobs.
const MAX_EXAMINED_SIZE: usize = 10_000;

/// The patterns that are in use, by their text.
static PATTERNS: Mutex<BTreeMap<Arc<str>, Weak<FilterPattern>>> = Mutex::new(BTreeMap::new());

/// A pattern in the syntax of the `regex` crate that matches anywhere in bytes.
#[derive(Debug)]
pub struct FilterPattern {
    text: Arc<str>,
    engine: OnceLock<Engine>,
}

#[derive(Debug)]
enum Engine {
    Table(Box<TransitionTable>),
    /// For patterns that are too complex for a table. The API for tenants rejects those.
    General(Regex),
    /// An invalid pattern matches nothing. Validation of the settings rejects it.
    Invalid,
}

impl FilterPattern {
    /// Returns the pattern with this text, without compiling it.
    pub fn shared(text: &str) -> Arc<Self> {
        let mut patterns = PATTERNS.lock();
        patterns
            .get(text)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let pattern = Arc::new(Self {
                    text: text.into(),
                    engine: OnceLock::new(),
                });
                patterns.insert(Arc::clone(&pattern.text), Arc::downgrade(&pattern));
                pattern
            })
    }

    /// Checks the syntax and the size, without building an automaton.
    pub fn validate(text: &str) -> Result<(), PatternError> {
        translate(text, Dialect::Filter, &mut stored_budget()).map(drop)
    }

    /// Returns true if every text certainly has a match, as for `a|` and `^b*`. Builds no automaton.
    pub fn matches_every_text(text: &str) -> bool {
        let budget = &mut Budget {
            max_size: MAX_EXAMINED_SIZE,
            has_checkpoints: false,
            ..Budget::default()
        };
        text.len() <= MAX_EXAMINED_SIZE
            && translate(text, Dialect::Filter, budget)
                .is_ok_and(|hir| is_empty_at(&hir, Look::Start) || is_empty_at(&hir, Look::End))
    }

    /// Compiles the pattern to a transition table. The budget is charged even if the table exists, so the result does
    /// not depend on other tenants.
    pub fn compile_within(&self, budget: &mut Budget) -> Result<(), PatternError> {
        let hir = translate(&self.text, Dialect::Filter, budget)?;
        if let Some(Engine::Table(table)) = self.engine.get() {
            budget.add_table(table.bytes())?;
            return budget.add_steps(table.steps);
        }
        let table = TransitionTable::new(&hir, budget)?;
        budget.add_table(table.bytes())?;
        self.engine.get_or_init(|| Engine::Table(Box::new(table)));
        Ok(())
    }

    /// Compiles the pattern unless that is done. A stopped job leaves it as it was.
    pub fn compile(&self) -> Result<(), Stopped> {
        if !self.is_compiled() {
            let engine = match self.build(&mut stored_budget()) {
                Err(PatternError::Stopped(reason)) => return Err(reason),
                built => built.unwrap_or(Engine::Invalid),
            };
            self.engine.get_or_init(|| engine);
        }
        Ok(())
    }

    /// Returns whether the pattern is compiled.
    pub fn is_compiled(&self) -> bool {
        self.engine.get().is_some()
    }

    /// Returns whether matching takes one look-up for each byte.
    pub fn has_table(&self) -> bool {
        matches!(self.engine.get(), Some(Engine::Table(_)))
    }

    /// Returns whether a text contains a match. It compiles the pattern if necessary, but has no checkpoints, so the
    /// caller may hold locks.
    #[inline]
    pub fn is_match(&self, text: &[u8]) -> bool {
        let build = || {
            self.build(&mut Budget {
                has_checkpoints: false,
                ..stored_budget()
            })
            .unwrap_or(Engine::Invalid)
        };
        match self.engine.get_or_init(build) {
            Engine::Table(table) => table.is_match(text),
            Engine::General(regex) => regex.is_match(text),
            Engine::Invalid => false,
        }
    }

    fn build(&self, budget: &mut Budget) -> Result<Engine, PatternError> {
        let hir = translate(&self.text, Dialect::Filter, budget)?;
        match TransitionTable::new(&hir, budget) {
            Err(PatternError::TooComplex) => {
                let config = Regex::config().utf8_empty(false).nfa_size_limit(None);
                let regex = Regex::builder().configure(config).build_from_hir(&hir);
                regex.map(Engine::General).map_err(PatternError::invalid)
            }
            table => Ok(Engine::Table(Box::new(table?))),
        }
    }
}

impl Drop for FilterPattern {
    fn drop(&mut self) {
        let mut patterns = PATTERNS.lock();
        // Another thread may have replaced the entry already.
        if patterns
            .get(&self.text)
            .is_some_and(|entry| entry.strong_count() == 0)
        {
            patterns.remove(&self.text);
        }
    }
}

/// Returns whether a pattern has an empty match at one end of any text.
fn is_empty_at(hir: &Hir, end: Look) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Literal(_) | HirKind::Class(_) => false,
        HirKind::Look(look) => *look == end,
        HirKind::Repetition(it) => it.min == 0 || is_empty_at(&it.sub, end),
        HirKind::Capture(it) => is_empty_at(&it.sub, end),
        HirKind::Concat(parts) => parts.iter().all(|it| is_empty_at(it, end)),
        HirKind::Alternation(parts) => parts.iter().any(|it| is_empty_at(it, end)),
    }
}

fn stored_budget() -> Budget {
    Budget {
        max_size: MAX_STORED_SIZE,
        ..Budget::default()
    }
}
