//! The tree of a trace's spans, numbered as nested sets, and the relations between them.
//!
//! A span that is not connected to a root, because its parent is missing or is the span itself, has the
//! number 0 and is related to no other span.

use std::ops::Range;

use hashbrown::HashMap;
use query_syntax::ast::Relation;

use crate::columns::SpanColumns;

/// The approximate memory of a tree, in bytes for each span.
pub(crate) const TREE_BYTES_PER_SPAN: usize = 64;

const NONE: u32 = u32::MAX;

/// Up to this number of spans, a parent is searched without a hash table.
const SMALL_TRACE: usize = 16;

/// The tree of one trace. It is reused for the next one, to keep its memory.
#[derive(Debug, Default)]
pub(crate) struct TraceTree {
    spans: Vec<Node>,
    /// The connected spans, each after its parent.
    order: Vec<u32>,
    by_id: HashMap<u64, u32>,
    stack: Vec<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    /// The parent's position in the trace. `NONE` for roots and spans without a known parent.
    parent: u32,
    first_child: u32,
    next_sibling: u32,
    is_root: bool,
    left: u32,
    right: u32,
}

impl TraceTree {
    /// Builds the tree of the spans in some rows.
    pub(crate) fn build(&mut self, spans: &SpanColumns, rows: Range<usize>) {
        let ids = spans.span_ids.get(rows.clone()).unwrap_or_default();
        let parents = spans.parent_ids.get(rows).unwrap_or_default();
        self.by_id.clear();
        if ids.len() > SMALL_TRACE {
            for (index, id) in ids.iter().enumerate() {
                // Of spans with the same id the first is the parent, as in the linear search of small traces.
                self.by_id.entry(*id).or_insert(index as u32);
            }
        }
        self.spans.clear();
        self.spans.extend(parents.iter().map(|parent| {
            let position = match *parent {
                0 => NONE,
                id if ids.len() > SMALL_TRACE => self.by_id.get(&id).copied().unwrap_or(NONE),
                id => ids
                    .iter()
                    .position(|known| *known == id)
                    .map_or(NONE, |index| index as u32),
            };
            Node {
                parent: position,
                first_child: NONE,
                next_sibling: NONE,
                is_root: *parent == 0,
                left: 0,
                right: 0,
            }
        }));
        // Each child goes to the front of its parent's list, so the reverse order keeps siblings in row order.
        for index in (0..self.spans.len()).rev() {
            let parent = self.spans.get(index).map_or(NONE, |span| span.parent);
            let Some(next) = self
                .spans
                .get_mut(parent as usize)
                .map(|parent| std::mem::replace(&mut parent.first_child, index as u32))
            else {
                continue;
            };
            if let Some(span) = self.spans.get_mut(index) {
                span.next_sibling = next;
            }
        }
        self.number();
    }

    /// Numbers the spans depth first, without recursion, because a trace can be a long chain.
    fn number(&mut self) {
        self.order.clear();
        let mut next = 1;
        for root in 0..self.spans.len() {
            if !self.spans.get(root).is_some_and(|span| span.is_root) {
                continue;
            }
            self.stack.clear();
            self.stack.push(root as u32);
            while let Some(index) = self.stack.last().copied() {
                let Some(span) = self.spans.get_mut(index as usize) else {
                    break;
                };
                if span.left == 0 {
                    span.left = next;
                    self.order.push(index);
                    if span.first_child != NONE {
                        self.stack.push(span.first_child);
                    }
                } else {
                    span.right = next;
                    self.stack.pop();
                    if span.next_sibling != NONE {
                        self.stack.push(span.next_sibling);
                    }
                }
                next += 1;
            }
        }
    }

    pub(crate) fn left(&self) -> impl Iterator<Item = i64> {
        self.spans.iter().map(|span| i64::from(span.left))
    }

    pub(crate) fn right(&self) -> impl Iterator<Item = i64> {
        self.spans.iter().map(|span| i64::from(span.right))
    }

    /// Returns the number of each span's parent: -1 for a root, 0 if the span is not connected to one.
    pub(crate) fn parent_left(&self) -> impl Iterator<Item = i64> {
        self.spans.iter().map(|span| match span.is_root {
            true => -1,
            false if span.left == 0 => 0,
            false => self
                .spans
                .get(span.parent as usize)
                .map_or(0, |parent| i64::from(parent.left)),
        })
    }

    /// Returns the number of each span's children, whether they are connected to a root or not.
    pub(crate) fn child_counts(&self) -> impl Iterator<Item = i64> {
        self.spans.iter().map(|span| {
            let mut count = 0;
            let mut child = span.first_child;
            while let Some(span) = self.spans.get(child as usize) {
                count += 1;
                child = span.next_sibling;
            }
            count
        })
    }

    /// Returns for each span whether it is related to one for which `from` is true.
    ///
    /// The child relation, for example, returns the children of those spans.
    pub(crate) fn related(&self, relation: Relation, from: &[bool]) -> Vec<bool> {
        let is_from = |index: u32| from.get(index as usize).copied().unwrap_or(false);
        let mut found = vec![false; self.spans.len()];
        let is_found =
            |found: &[bool], index: u32| found.get(index as usize).copied().unwrap_or(false);
        let set = |found: &mut [bool], index: u32, value: bool| {
            if let Some(slot) = found.get_mut(index as usize) {
                *slot |= value;
            }
        };
        let parent_of = |index: u32| {
            self.spans
                .get(index as usize)
                .map_or(NONE, |span| span.parent)
        };
        match relation {
            Relation::Child => {
                for index in &self.order {
                    set(&mut found, *index, is_from(parent_of(*index)));
                }
            }
            Relation::Descendant => {
                for index in &self.order {
                    let parent = parent_of(*index);
                    let value = is_from(parent) || is_found(&found, parent);
                    set(&mut found, *index, value);
                }
            }
            Relation::Parent => {
                for index in &self.order {
                    set(&mut found, parent_of(*index), is_from(*index));
                }
            }
            Relation::Ancestor => {
                // In reverse, children come before their parents, so one pass carries a match up to the root.
                for index in self.order.iter().rev() {
                    let value = is_from(*index) || is_found(&found, *index);
                    set(&mut found, parent_of(*index), value);
                }
            }
            Relation::Sibling => {
                // Roots are siblings of each other. Their parent has the last position.
                let family = |index: u32| (parent_of(index) as usize).min(self.spans.len());
                let mut members = vec![0; self.spans.len() + 1];
                for index in self.order.iter().filter(|index| is_from(**index)) {
                    if let Some(count) = members.get_mut(family(*index)) {
                        *count += 1;
                    }
                }
                for index in &self.order {
                    let others = members
                        .get(family(*index))
                        .map_or(0, |count| count - i32::from(is_from(*index)));
                    set(&mut found, *index, others > 0);
                }
            }
        }
        found
    }
}
