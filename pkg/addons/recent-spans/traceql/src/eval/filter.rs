//! Filters over loaded spans.
//!
//! A condition on one column is tested once for each distinct value. Spans then only look up the result.
//! Conditions on events or links must hold for the same event and the same link.

use std::ops::Range;

use query_syntax::Value;
use query_syntax::ast::{BinaryOperator, Field};

use crate::columns::batch::{Axis, Batch, Bound, Dictionary, Numbers, Position};
use crate::eval::bitmap::Bitmap;
use crate::eval::matched_children::MatchedChildren;
use crate::eval::program::{Node, Program};

/// A program whose fields are bound to the columns of a batch.
pub(crate) struct Filter<'a> {
    batch: &'a Batch<'a>,
    fields: Vec<Bound<'a>>,
    program: &'a Program,
}

/// How a condition is tested.
#[derive(Debug)]
enum Test<'a> {
    Constant(bool),
    IsRoot,
    /// The result for each distinct value of a field.
    Table {
        field: usize,
        table: Vec<bool>,
    },
    /// Whether a number lies within a range, both ends included.
    Range {
        field: usize,
        low: i64,
        high: i64,
    },
    Not(Box<Test<'a>>),
    And(Box<Test<'a>>, Box<Test<'a>>),
    Or(Box<Test<'a>>, Box<Test<'a>>),
    /// Calculates the result for each span.
    General(&'a Node),
}

/// The conditions that depend on events, on links, or on both.
#[derive(Debug, Default)]
struct ChildTests<'a> {
    of_events: Vec<Test<'a>>,
    of_links: Vec<Test<'a>>,
    of_both: Vec<Test<'a>>,
}

impl<'a> Filter<'a> {
    pub(crate) fn new(batch: &'a Batch<'a>, program: &'a Program) -> Self {
        Self::with_fields(batch, program, |field| batch.bind(field))
    }

    /// Binds an expression that has one value for each span, from its matched events and links.
    pub(crate) fn of_spans(
        batch: &'a Batch<'a>,
        program: &'a Program,
        matched: &MatchedChildren,
    ) -> Self {
        Self::with_fields(batch, program, |field| {
            batch.of_matched_child(batch.bind(field), matched)
        })
    }

    fn with_fields(
        batch: &'a Batch<'a>,
        program: &'a Program,
        values: impl Fn(&Field) -> Bound<'a>,
    ) -> Self {
        // `nestedSetParent` stays among the fields after it has become `IsRoot`. Binding it would build the tree of
        // each trace.
        let mut is_read = vec![false; program.fields.len()];
        program.root.visit_fields(&mut |index| {
            if let Some(slot) = is_read.get_mut(index) {
                *slot = true;
            }
        });
        let bind = |(field, is_read)| {
            if is_read {
                values(field)
            } else {
                Bound::Constant(Value::Nil)
            }
        };
        let fields = program.fields.iter().zip(is_read).map(bind).collect();
        Self {
            batch,
            fields,
            program,
        }
    }

    /// Removes the spans for which the expression is not true.
    pub(crate) fn retain(&self, rows: &mut Bitmap) {
        self.retain_with_children(rows, &mut MatchedChildren::default());
    }

    /// Removes the spans for which the expression is not true, and notes the events and links for which it is.
    pub(crate) fn retain_with_children(&self, rows: &mut Bitmap, matched: &mut MatchedChildren) {
        let mut conditions = Vec::new();
        self.split(&self.program.root, &mut conditions);
        let mut of_children = ChildTests::default();
        let mut general = Vec::new();
        for node in conditions {
            if scheduler::checkpoint().is_err() {
                return;
            }
            let test = self.prepare(node);
            match self.axes(node) {
                (true, true) => of_children.of_both.push(test),
                (true, false) => of_children.of_events.push(test),
                (false, true) => of_children.of_links.push(test),
                (false, false) if test.is_general() => general.push(test),
                (false, false) => rows.intersect(&self.bitmap(&test)),
            }
        }
        // These tests run span by span, so they come after the bitmaps have removed what they can.
        if !general.is_empty() {
            rows.retain(|row| self.all_hold(&general, Position::of_span(row)));
        }
        if !of_children.is_empty() {
            rows.retain(|row| self.any_child(row, &of_children));
            for row in rows.rows() {
                self.note_children(row, &of_children, matched);
            }
        }
    }

    /// Returns the value of the expression for a span.
    pub(crate) fn value(&self, row: usize) -> Value {
        self.evaluate(&self.program.root, Position::of_span(row))
    }

    /// Collects the operands of `&&`.
    fn split(&self, node: &'a Node, conditions: &mut Vec<&'a Node>) {
        if let Node::And(left, right) = node {
            self.split(left, conditions);
            self.split(right, conditions);
        } else {
            conditions.push(node);
        }
    }

    /// Returns whether a condition depends on an event, and whether it depends on a link.
    fn axes(&self, node: &Node) -> (bool, bool) {
        let (mut has_event, mut has_link) = (false, false);
        node.visit_fields(&mut |index| {
            if let Some(field) = self.fields.get(index) {
                has_event |= field.has_axis(Axis::Event);
                has_link |= field.has_axis(Axis::Link);
            }
        });
        (has_event, has_link)
    }

    fn prepare(&self, node: &'a Node) -> Test<'a> {
        if scheduler::checkpoint().is_err() {
            return Test::Constant(false);
        }
        match node {
            Node::IsRoot => return Test::IsRoot,
            // For a value that is not a boolean, neither `x` nor `!x` is true, so inverting would be wrong.
            Node::Not(operand) if operand.is_boolean() => {
                return Test::Not(Box::new(self.prepare(operand)));
            }
            Node::And(left, right) => {
                return Test::And(Box::new(self.prepare(left)), Box::new(self.prepare(right)));
            }
            Node::Or(left, right) => {
                return Test::Or(Box::new(self.prepare(left)), Box::new(self.prepare(right)));
            }
            _ => {}
        }
        let mut columns = Vec::new();
        node.visit_fields(&mut |index| {
            let is_column = !matches!(self.fields.get(index), None | Some(Bound::Constant(_)));
            if is_column && columns.len() < 2 && !columns.contains(&index) {
                columns.push(index);
            }
        });
        match *columns {
            _ if node.reads_parents() => Test::General(node),
            [] => Test::Constant(matches!(
                self.evaluate(node, Position::of_span(0)),
                Value::Bool(true)
            )),
            [field] => match self.fields.get(field) {
                Some(Bound::Dictionary(dictionary)) => Test::Table {
                    field,
                    table: self.table(node, field, dictionary),
                },
                Some(Bound::Numbers(_)) => range(node, field).unwrap_or(Test::General(node)),
                _ => Test::General(node),
            },
            _ => Test::General(node),
        }
    }

    /// Tests each distinct value of a field.
    fn table(&self, node: &Node, field: usize, dictionary: &Dictionary<'_>) -> Vec<bool> {
        let test = |value: &Value| {
            let get = |index| {
                if index == field {
                    return value.clone();
                }
                self.fields
                    .get(index)
                    .map_or(Value::Nil, |field: &Bound<'_>| {
                        field.value(Position::of_span(0))
                    })
            };
            // Regular expressions over many values take seconds. The result of a canceled query is discarded.
            scheduler::checkpoint().is_ok() && node.is_true(&get, &|| false)
        };
        dictionary.iter().map(test).collect()
    }

    fn bitmap(&self, test: &Test<'a>) -> Bitmap {
        let len = self.batch.spans.len();
        match test {
            _ if scheduler::checkpoint().is_err() => Bitmap::new(len, false),
            Test::Constant(value) => Bitmap::new(len, *value),
            Test::IsRoot => Bitmap::from_values(&self.batch.spans.parent_ids, |parent| parent == 0),
            Test::Table { field, table } => match self.fields.get(*field) {
                Some(Bound::Dictionary(dictionary)) => look_up(dictionary, table, len),
                _ => Bitmap::new(len, false),
            },
            Test::Range { field, low, high } => match self.fields.get(*field) {
                Some(Bound::Numbers(Numbers::Durations(durations))) => {
                    Bitmap::from_values(durations, |duration| {
                        // A span that ends before it starts has a negative duration, which must not match `<`.
                        ((*low).max(0)..=*high).contains(&(duration as i64))
                    })
                }
                Some(Bound::Numbers(Numbers::Integers(numbers))) => {
                    Bitmap::from_values(numbers, |number| (*low..=*high).contains(&number))
                }
                _ => Bitmap::new(len, false),
            },
            Test::Not(operand) => {
                let mut rows = self.bitmap(operand);
                rows.invert();
                rows
            }
            Test::And(left, right) => {
                let mut rows = self.bitmap(left);
                rows.intersect(&self.bitmap(right));
                rows
            }
            Test::Or(left, right) => {
                let mut rows = self.bitmap(left);
                rows.unite(&self.bitmap(right));
                rows
            }
            Test::General(_) => {
                Bitmap::from_fn(len, |row| self.holds(test, Position::of_span(row)))
            }
        }
    }

    /// Returns whether all tests hold; false in a stopped job. There can be thousands, for each pair of event and link.
    fn all_hold(&self, tests: &[Test<'a>], position: Position) -> bool {
        scheduler::checkpoint().is_ok() && tests.iter().all(|test| self.holds(test, position))
    }

    fn holds(&self, test: &Test<'a>, position: Position) -> bool {
        match test {
            Test::Constant(value) => *value,
            Test::IsRoot => self.batch.is_root(position.row),
            Test::Table { field, table } => match self.fields.get(*field) {
                Some(Bound::Dictionary(dictionary)) => dictionary.holds_at(position, table),
                _ => false,
            },
            Test::Range { field, low, high } => match self.fields.get(*field) {
                Some(Bound::Numbers(numbers)) => numbers
                    .known(position.row)
                    .is_some_and(|number| (*low..=*high).contains(&number)),
                _ => false,
            },
            Test::Not(operand) => !self.holds(operand, position),
            Test::And(left, right) => self.holds(left, position) && self.holds(right, position),
            Test::Or(left, right) => self.holds(left, position) || self.holds(right, position),
            Test::General(node) => matches!(self.evaluate(node, position), Value::Bool(true)),
        }
    }

    /// Returns whether all conditions hold for the same event and link of a span. One without events is
    /// tested as if it had an event without any value.
    fn any_child(&self, row: usize, tests: &ChildTests<'a>) -> bool {
        let events = || or_none(self.batch.spans.events.rows(row));
        let links = || or_none(self.batch.spans.links.rows(row));
        let all = |tests, event, link| self.all_hold(tests, Position { row, event, link });
        // Without a condition on both, one pass over each list replaces a test of every pair.
        if tests.of_both.is_empty() {
            return (tests.of_events.is_empty()
                || events().any(|event| all(&tests.of_events, event, None)))
                && (tests.of_links.is_empty()
                    || links().any(|link| all(&tests.of_links, None, link)));
        }
        events()
            .filter(|event| all(&tests.of_events, *event, None))
            .any(|event| {
                links().any(|link| {
                    all(&tests.of_links, None, link) && all(&tests.of_both, event, link)
                })
            })
    }

    /// Notes the events and links by which a span has matched.
    fn note_children(&self, row: usize, tests: &ChildTests<'a>, matched: &mut MatchedChildren) {
        let events = self.batch.spans.events.rows(row);
        let links = self.batch.spans.links.rows(row);
        let all = |tests, event, link| self.all_hold(tests, Position { row, event, link });
        let is_event = |event| all(&tests.of_events, event, None);
        let is_link = |link| all(&tests.of_links, None, link);
        let are_independent = tests.of_both.is_empty();
        matched.events.narrow(events.clone(), |event| {
            let is_pair = |link| is_link(link) && all(&tests.of_both, Some(event), link);
            is_event(Some(event)) && (are_independent || or_none(links.clone()).any(is_pair))
        });
        matched.links.narrow(links, |link| {
            let is_pair = |event| is_event(event) && all(&tests.of_both, event, Some(link));
            is_link(Some(link)) && (are_independent || or_none(events.clone()).any(is_pair))
        });
    }

    fn evaluate(&self, node: &Node, position: Position) -> Value {
        let get = |index| {
            self.fields
                .get(index)
                .map_or(Value::Nil, |field: &Bound<'_>| field.value(position))
        };
        node.evaluate(&get, &|| self.batch.is_root(position.row))
    }
}

impl ChildTests<'_> {
    fn is_empty(&self) -> bool {
        self.of_events.is_empty() && self.of_links.is_empty() && self.of_both.is_empty()
    }
}

impl Test<'_> {
    /// Returns whether the test is slow, so that it should only be made for spans that pass the others.
    fn is_general(&self) -> bool {
        match self {
            Test::General(_) => true,
            Test::Not(operand) => operand.is_general(),
            Test::And(left, right) | Test::Or(left, right) => {
                left.is_general() || right.is_general()
            }
            Test::Constant(_) | Test::IsRoot | Test::Table { .. } | Test::Range { .. } => false,
        }
    }
}

/// Returns the events or links of a span, or one `None` if it has none.
fn or_none(rows: Range<usize>) -> impl Iterator<Item = Option<usize>> {
    let none = rows.is_empty().then_some(None);
    none.into_iter().chain(rows.map(Some))
}

/// Returns the spans whose value has a true result.
fn look_up(dictionary: &Dictionary<'_>, table: &[bool], len: usize) -> Bitmap {
    let first = table.first().copied().unwrap_or(false);
    if table.iter().all(|result| *result == first) {
        return Bitmap::new(len, first);
    }
    let result = |index: u32| table.get(index as usize).copied().unwrap_or(false);
    match dictionary.positions() {
        Some(positions) => {
            // Spans share these rows. Resolving each row first leaves one look-up per span instead of two.
            let results: Vec<bool> = dictionary
                .indexes()
                .iter()
                .map(|index| result(*index))
                .collect();
            Bitmap::from_values(positions, |row| {
                results.get(row as usize).copied().unwrap_or(false)
            })
        }
        None => Bitmap::from_values(dictionary.indexes(), result),
    }
}

/// Returns a comparison of a field with a number as a range of integers.
fn range<'a>(node: &Node, field: usize) -> Option<Test<'a>> {
    let Node::Compare {
        operator,
        left,
        right,
    } = node
    else {
        return None;
    };
    let (Node::Field(_), Node::Literal(number)) = (&**left, &**right) else {
        return None;
    };
    let (low, high) = match number {
        Value::Int(number) | Value::Duration(number) => (*number, *number),
        // The integers around a fraction. Both are the same for a whole number.
        Value::Float(number) if number.abs() < 1e15 => {
            (number.ceil() as i64, number.floor() as i64)
        }
        _ => return None,
    };
    let between = |low, high| Test::Range { field, low, high };
    let below = |limit: i64| {
        let high = limit.checked_sub(1);
        high.map_or(Test::Constant(false), |high| between(i64::MIN, high))
    };
    let above = |limit: i64| {
        let low = limit.checked_add(1);
        low.map_or(Test::Constant(false), |low| between(low, i64::MAX))
    };
    Some(match operator {
        BinaryOperator::Equal => between(low, high),
        // Only a fraction has `low > high`, and no integer equals it.
        BinaryOperator::NotEqual if low > high => between(i64::MIN, i64::MAX),
        // Not the negation of `=`, which would also match spans without a value.
        BinaryOperator::NotEqual => Test::Or(Box::new(below(low)), Box::new(above(high))),
        BinaryOperator::Less => below(low),
        BinaryOperator::LessOrEqual => between(i64::MIN, high),
        BinaryOperator::Greater => above(high),
        BinaryOperator::GreaterOrEqual => between(low, i64::MAX),
        _ => return None,
    })
}
