//! Translates a pattern into the intermediate representation of `regex_syntax`, and measures its size.
//!
//! That crate translates only the leaves. Its case folding visits each character of a class, which is a million for
//! `(?i)[\s\S]`. Here it gets only the 3,000 characters that have a case.

use std::sync::LazyLock;

use regex_syntax::ast::{
    self, Ast, ClassSet, ClassSetBinaryOpKind, ClassSetItem, Flag, RepetitionKind, RepetitionRange,
};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition};
use regex_syntax::utf8::Utf8Sequences;

use super::{Budget, PatternError};

/// The memory of a syntax tree for each byte of its pattern, in bytes.
const TREE_BYTES_PER_BYTE: usize = 128;

/// The number of characters whose case folding costs as much as compiling one range.
const FOLDS_PER_ELEMENT: usize = 8;

/// Includes all characters that case folding maps to another one.
static CASED: LazyLock<ClassUnicode> = LazyLock::new(|| {
    let class = regex_syntax::parse(r"\p{Changes_When_Casemapped}");
    class.map_or_else(|_| range('\0', char::MAX), into_class)
});

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// For UTF-8. The dot matches line breaks, and `\b` is ASCII, as in RE2.
    Query,
    /// As `regex::bytes`.
    Filter,
}

struct Translator<'a> {
    text: &'a str,
    dialect: Dialect,
    budget: &'a mut Budget,
    flags: Flags,
}

/// The flags that change whether a text matches.
#[derive(Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Flags {
    ignores_case: bool,
    is_unicode: bool,
    is_multi_line: bool,
    is_crlf: bool,
    dot_matches_all: bool,
}

/// Parses a pattern. The result has no capture groups, and only tells whether a text matches.
pub(super) fn translate(
    text: &str,
    dialect: Dialect,
    budget: &mut Budget,
) -> Result<Hir, PatternError> {
    budget.reserve(text.len() * TREE_BYTES_PER_BYTE)?;
    // The parser's limit of 250 levels bounds the recursion below.
    let tree = ast::parse::Parser::new()
        .parse(text)
        .map_err(|error| PatternError::invalid(error.kind()))?;
    let flags = Flags {
        is_unicode: true,
        dot_matches_all: dialect == Dialect::Query,
        ..Flags::default()
    };
    Translator {
        text,
        dialect,
        budget,
        flags,
    }
    .node(&tree)
}

impl Translator<'_> {
    fn node(&mut self, node: &Ast) -> Result<Hir, PatternError> {
        let flags = self.flags;
        let hir = match node {
            Ast::Concat(parts) => return self.nodes(&parts.asts).map(Hir::concat),
            Ast::Group(group) => {
                if let Some(changes) = group.flags() {
                    self.flags.apply(changes);
                }
                let inner = self.node(&group.ast);
                // A group without flags needs this, too: a `(?i)` inside it applies only until its end.
                self.flags = flags;
                return inner;
            }
            Ast::Flags(changes) => {
                self.flags.apply(&changes.flags);
                Hir::empty()
            }
            Ast::Alternation(parts) => Hir::alternation(self.nodes(&parts.asts)?),
            Ast::Repetition(repetition) => self.repetition(repetition)?,
            Ast::ClassBracketed(class) if flags.is_unicode => {
                Hir::class(Class::Unicode(self.bracketed(class)?))
            }
            Ast::ClassUnicode(class) if flags.is_unicode => Hir::class(Class::Unicode(
                self.item(&ClassSetItem::Unicode((**class).clone()))?,
            )),
            Ast::Assertion(_) if self.dialect == Dialect::Query => self.leaf(
                node,
                Flags {
                    is_unicode: false,
                    ..flags
                },
            )?,
            _ => self.leaf(node, flags)?,
        };
        self.budget.add_size(own_size(&hir).max(1))?;
        Ok(hir)
    }

    fn nodes(&mut self, nodes: &[Ast]) -> Result<Vec<Hir>, PatternError> {
        nodes.iter().map(|node| self.node(node)).collect()
    }

    fn repetition(&mut self, repetition: &ast::Repetition) -> Result<Hir, PatternError> {
        let (min, max) = match repetition.op.kind {
            RepetitionKind::ZeroOrOne => (0, Some(1)),
            RepetitionKind::ZeroOrMore => (0, None),
            RepetitionKind::OneOrMore => (1, None),
            RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
            RepetitionKind::Range(RepetitionRange::AtLeast(min)) => (min, None),
            RepetitionKind::Range(RepetitionRange::Bounded(min, max)) => (min, Some(max)),
        };
        let size_before = self.budget.size;
        let sub = Box::new(self.node(&repetition.ast)?);
        // The automaton has a copy of the operand for each repetition. The first one is counted already.
        let copies = max.unwrap_or(min).saturating_sub(1) as usize;
        self.budget
            .add_size(copies.saturating_mul(self.budget.size - size_before))?;
        Ok(Hir::repetition(Repetition {
            min,
            max,
            // Greed changes where a match ends, but not whether a text matches.
            greedy: true,
            sub,
        }))
    }

    fn leaf(&self, leaf: &Ast, flags: Flags) -> Result<Hir, PatternError> {
        TranslatorBuilder::new()
            .utf8(self.dialect == Dialect::Query)
            .case_insensitive(flags.ignores_case)
            .unicode(flags.is_unicode)
            .multi_line(flags.is_multi_line)
            .crlf(flags.is_crlf)
            .dot_matches_new_line(flags.dot_matches_all)
            .build()
            .translate(self.text, leaf)
            .map_err(|error| PatternError::invalid(error.kind()))
    }

    fn bracketed(&mut self, bracketed: &ast::ClassBracketed) -> Result<ClassUnicode, PatternError> {
        Ok(negate_if(bracketed.negated, self.set(&bracketed.kind)?))
    }

    fn set(&mut self, set: &ClassSet) -> Result<ClassUnicode, PatternError> {
        let operation = match set {
            ClassSet::Item(item) => return self.item(item),
            ClassSet::BinaryOp(operation) => operation,
        };
        let (mut left, right) = (self.set(&operation.lhs)?, self.set(&operation.rhs)?);
        match operation.kind {
            ClassSetBinaryOpKind::Intersection => left.intersect(&right),
            ClassSetBinaryOpKind::Difference => left.difference(&right),
            ClassSetBinaryOpKind::SymmetricDifference => left.symmetric_difference(&right),
        }
        self.budget.add_size(left.ranges().len())?;
        Ok(left)
    }

    /// Returns the characters of an item, with their other cases. Operations on such sets need no further folding.
    fn item(&mut self, item: &ClassSetItem) -> Result<ClassUnicode, PatternError> {
        let class = match item {
            ClassSetItem::Empty(_) => ClassUnicode::empty(),
            ClassSetItem::Bracketed(inner) => self.bracketed(inner)?,
            ClassSetItem::Literal(literal) => self.fold(range(literal.c, literal.c))?,
            ClassSetItem::Range(ends) => self.fold(range(ends.start.c, ends.end.c))?,
            ClassSetItem::Ascii(class) => self.named(item, class.negated)?,
            ClassSetItem::Perl(class) => self.named(item, class.negated)?,
            ClassSetItem::Unicode(class) => self.named(item, class.is_negated())?,
            ClassSetItem::Union(union) => {
                let mut ranges = Vec::new();
                for item in &union.items {
                    ranges.extend_from_slice(self.item(item)?.ranges());
                }
                return Ok(ClassUnicode::new(ranges));
            }
        };
        self.budget.add_size(class.ranges().len())?;
        Ok(class)
    }

    fn named(
        &mut self,
        item: &ClassSetItem,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        let alone = Ast::class_bracketed(ast::ClassBracketed {
            span: *item.span(),
            // Undoes the negation, which comes after folding: `(?i)\P{Lu}` matches neither `A` nor `a`.
            negated: is_negated,
            kind: ClassSet::Item(item.clone()),
        });
        let class = into_class(self.leaf(
            &alone,
            Flags {
                ignores_case: false,
                ..self.flags
            },
        )?);
        Ok(negate_if(is_negated, self.fold(class)?))
    }

    fn fold(&mut self, mut class: ClassUnicode) -> Result<ClassUnicode, PatternError> {
        if !self.flags.ignores_case {
            return Ok(class);
        }
        let mut cased = class.clone();
        cased.intersect(&CASED);
        // Folding adds nothing to a class that has all characters with a case.
        if cased != *CASED {
            let characters: usize = cased.iter().map(ClassUnicodeRange::len).sum();
            self.budget.add_size(characters / FOLDS_PER_ELEMENT)?;
            cased
                .try_case_fold_simple()
                .map_err(PatternError::invalid)?;
            class.union(&cased);
        }
        Ok(class)
    }
}

impl Flags {
    fn apply(&mut self, changes: &ast::Flags) {
        for (flag, value) in [
            (Flag::CaseInsensitive, &mut self.ignores_case),
            (Flag::Unicode, &mut self.is_unicode),
            (Flag::MultiLine, &mut self.is_multi_line),
            (Flag::CRLF, &mut self.is_crlf),
            (Flag::DotMatchesNewLine, &mut self.dot_matches_all),
        ] {
            *value = changes.flag_state(flag).unwrap_or(*value);
        }
    }
}

/// Returns the size of a node without its children.
fn own_size(hir: &Hir) -> usize {
    let sequences =
        |range: &ClassUnicodeRange| Utf8Sequences::new(range.start(), range.end()).count();
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.iter().map(sequences).sum(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        _ => 1,
    }
}

/// Returns the characters of a translated class. One with fewer than two has become another kind of node.
fn into_class(hir: Hir) -> ClassUnicode {
    match hir.into_kind() {
        HirKind::Class(Class::Unicode(class)) => class,
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            ClassUnicode::new(text.chars().map(|char| ClassUnicodeRange::new(char, char)))
        }
        _ => ClassUnicode::empty(),
    }
}

fn range(first: char, last: char) -> ClassUnicode {
    ClassUnicode::new([ClassUnicodeRange::new(first, last)])
}

fn negate_if(is_negated: bool, mut class: ClassUnicode) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_without_a_case_fold_to_themselves() {
        let others = negate_if(true, CASED.clone());
        assert!(!others.ranges().is_empty());
        // Two characters that fold to each other differ in one bit at least, so one round separates them.
        for bit in 0..17 {
            let characters = others
                .iter()
                .flat_map(|range| range.start()..=range.end().min('\u{1ffff}'));
            let half = characters.filter(|char| (*char as u32 >> bit) & 1 == 0);
            let half = ClassUnicode::new(half.map(|char| ClassUnicodeRange::new(char, char)));
            let mut folded = half.clone();
            folded.case_fold_simple();
            folded.difference(&half);
            assert_eq!(folded, ClassUnicode::empty());
        }
    }
}
