//! The tree of a trace: parents, nested sets and structural relations.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use query_syntax::ast::{Relation, Scope};

use crate::spans::Span;

/// Positions of events or links. `None` if the span has none.
pub(super) type Children = BTreeSet<Option<usize>>;

/// One trace.
pub(super) struct Trace<'a> {
    pub(super) spans: Vec<&'a Span>,
    /// The position of each span's parent.
    pub(super) parents: Vec<Option<usize>>,
    /// The numbers of nested sets: 0 for spans that are not connected to a root.
    pub(super) left: Vec<i64>,
    pub(super) right: Vec<i64>,
    /// The events and links of each span that have matched, once a filter has selected it.
    pub(super) matched: RefCell<BTreeMap<(usize, Scope), Children>>,
}

pub(super) fn traces(spans: &[Span]) -> Vec<Trace<'_>> {
    let mut by_id: BTreeMap<u128, Vec<&Span>> = BTreeMap::new();
    spans
        .iter()
        .for_each(|span| by_id.entry(span.trace_id).or_default().push(span));
    by_id.into_values().map(Trace::new).collect()
}

impl<'a> Trace<'a> {
    fn new(spans: Vec<&'a Span>) -> Self {
        let parent = |span: &&Span| match span.parent_id {
            0 => None,
            id => spans.iter().position(|other| other.span_id == id),
        };
        let parents: Vec<Option<usize>> = spans.iter().map(parent).collect();
        let count = spans.len();
        let mut trace = Self {
            spans,
            parents,
            left: vec![0; count],
            right: vec![0; count],
            matched: RefCell::default(),
        };
        let mut next = 1;
        for index in 0..count {
            if trace.spans[index].parent_id == 0 {
                trace.number(index, &mut next);
            }
        }
        trace
    }

    fn number(&mut self, index: usize, next: &mut i64) {
        self.left[index] = *next;
        *next += 1;
        for child in 0..self.spans.len() {
            if self.parents[child] == Some(index) {
                self.number(child, next);
            }
        }
        self.right[index] = *next;
        *next += 1;
    }

    pub(super) fn root(&self) -> Option<&Span> {
        let roots = self.spans.iter().filter(|span| span.parent_id == 0);
        roots
            .min_by_key(|span| (span.start_ns, span.span_id))
            .copied()
    }

    pub(super) fn nested_set_parent(&self, index: usize) -> i64 {
        match self.parents[index] {
            _ if self.spans[index].parent_id == 0 => -1,
            Some(parent) if self.left[index] > 0 => self.left[parent],
            _ => 0,
        }
    }

    /// Returns whether `right` is related to `left`.
    pub(super) fn is_related(&self, left: usize, relation: Relation, right: usize) -> bool {
        if self.left[left] == 0 || self.left[right] == 0 || left == right {
            return false;
        }
        let contains = |outer: usize, inner: usize| {
            self.left[outer] < self.left[inner] && self.right[inner] < self.right[outer]
        };
        match relation {
            Relation::Child => self.parents[right] == Some(left),
            Relation::Parent => self.parents[left] == Some(right),
            Relation::Descendant => contains(left, right),
            Relation::Ancestor => contains(right, left),
            Relation::Sibling => self.nested_set_parent(left) == self.nested_set_parent(right),
        }
    }
}
