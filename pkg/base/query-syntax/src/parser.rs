//! Recursive-descent parser: builds the syntax tree of a query and checks its types.

mod expression;
mod metrics;
mod spans;

use crate::ast::{Attribute, Body, Field, Hint, Intrinsic, MetricsExpr, Query};
use crate::error::{Mistake, ParseError, quote};
use crate::fields;
use crate::lexer::{Lexeme, Lexer, Token};
use crate::value::Value;

use patterns::Budget;
pub(crate) use spans::STRUCTURAL_OPERATORS;
use spans::{Part, into_pipeline};

/// The maximum length of a query in bytes.
pub const MAX_QUERY_BYTES: usize = 128 << 10;

/// The maximum nesting depth of parentheses and expressions. Syntax trees are traversed recursively, so
/// this prevents a stack overflow.
pub const MAX_DEPTH: usize = 50;

/// The maximum number of spansets and metrics queries that operators combine.
const MAX_COMBINED: usize = 100;

/// The maximum number of regular expressions, because compiling one takes up to some milliseconds.
const MAX_PATTERNS: usize = 100;

/// The approximate memory of a dense syntax tree, in bytes for each byte of its query.
const TREE_BYTES_PER_BYTE: usize = 64;

/// Parses a query and checks its types.
pub fn parse(text: &str) -> Result<Query, ParseError> {
    parse_within(text, Some(Budget::default()))
}

/// Parses a query of the operator. The size limit applies to each pattern alone, and the result does not depend on the
/// caller's job.
pub fn parse_setting(text: &str) -> Result<Query, ParseError> {
    scheduler::without_checkpoints(|| parse_within(text, None))
}

fn parse_within(text: &str, pattern_budget: Option<Budget>) -> Result<Query, ParseError> {
    if text.len() > MAX_QUERY_BYTES {
        let message = format!("the query is longer than {MAX_QUERY_BYTES} bytes");
        return Err(ParseError::new(text, Mistake::new(0, message)));
    }
    scheduler::reserve(text.len() * TREE_BYTES_PER_BYTE)
        .map_err(|reason| ParseError::new(text, Mistake::new(0, reason.to_string())))?;
    let query = Parser::new(text).and_then(|parser| {
        Parser {
            pattern_budget,
            ..parser
        }
        .query()
    });
    query.map_err(|mistake| ParseError::new(text, mistake))
}

impl Attribute {
    /// Parses a field such as `name`, `span:id`, `resource.service.name` or `.key`.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let attribute = Parser::new(text).and_then(|mut parser| {
            let attribute = parser.attribute()?;
            parser.expect_end("the end")?;
            Ok(attribute)
        });
        attribute.map_err(|mistake| ParseError::new(text, mistake))
    }
}

type Parsed<T> = Result<T, Mistake>;

/// Reads tokens with a look-ahead of one.
struct Parser<'a> {
    lexer: Lexer<'a>,
    next: Lexeme<'a>,
    /// The end of the last token before `next`.
    last_end: usize,
    depth: usize,
    combined: usize,
    patterns: usize,
    /// `None` if each pattern has its own.
    pattern_budget: Option<Budget>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Parsed<Self> {
        let mut lexer = Lexer::new(text);
        let next = lexer.next()?;
        Ok(Self {
            lexer,
            next,
            last_end: 0,
            depth: 0,
            combined: 0,
            patterns: 0,
            pattern_budget: None,
        })
    }

    fn query(mut self) -> Parsed<Query> {
        let part = self.part()?;
        let hints = if self.take_word("with")? {
            self.hints()?
        } else {
            Vec::new()
        };
        self.expect_end("an operator, `|`, `with(...)` or the end of the query")?;
        let body = match part {
            Part::Spansets(spansets) => Body::Spans(into_pipeline(spansets)),
            Part::Metrics(MetricsExpr::Number(_)) => {
                let message = "found only a number, expected a query such as `{ } | rate()`";
                return Err(Mistake::new(0, message));
            }
            Part::Metrics(series) => Body::Metrics(series),
        };
        Ok(Query { body, hints })
    }

    /// Parses `(name=value, ...)`.
    fn hints(&mut self) -> Parsed<Vec<Hint>> {
        self.expect("(")?;
        let mut hints = Vec::new();
        loop {
            let Token::Word(name) = self.next.token else {
                return Err(self.expected("the name of a hint, as in `with(exemplars=10)`"));
            };
            self.advance()?;
            self.expect("=")?;
            let Some(value) = self.constant()? else {
                return Err(self.expected("a constant value"));
            };
            hints.push(Hint {
                name: name.to_owned(),
                value,
            });
            if !self.take(",")? {
                break;
            }
        }
        self.expect(")")?;
        Ok(hints)
    }

    /// Parses a constant, also a negative one. None if there is something else.
    fn constant(&mut self) -> Parsed<Option<Value>> {
        let is_negative = self.take("-")?;
        let value = match &self.next.token {
            Token::Literal(value) => value.clone(),
            Token::Word(word) => match fields::constant(word) {
                Some(value) => value,
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        let value = match (is_negative, negate(&value)) {
            (false, _) => value,
            (true, Some(value)) => value,
            (true, None) => return Err(self.expected("a number or a duration")),
        };
        self.advance()?;
        Ok(Some(value))
    }

    /// Parses a field of spans.
    fn attribute(&mut self) -> Parsed<Attribute> {
        let attribute = match &self.next.token {
            Token::Attribute(attribute) => attribute.clone(),
            Token::Word(word) => match Intrinsic::from_name(word) {
                Some(field) => Attribute {
                    text: (*word).to_owned(),
                    field: Field::Intrinsic(field),
                },
                None => return Err(self.expected_field()),
            },
            _ => return Err(self.expected_field()),
        };
        self.advance()?;
        Ok(attribute)
    }

    /// Parses `(attribute, ...)`.
    fn attributes(&mut self) -> Parsed<Vec<Attribute>> {
        self.expect("(")?;
        let mut attributes = vec![self.attribute()?];
        while self.take(",")? {
            attributes.push(self.attribute()?);
        }
        self.expect(")")?;
        Ok(attributes)
    }

    fn advance(&mut self) -> Parsed<()> {
        self.last_end = self.next.range.end;
        self.next = self.lexer.next()?;
        Ok(())
    }

    /// Skips a symbol, and returns whether it was there.
    fn take(&mut self, symbol: &str) -> Parsed<bool> {
        let is_next = self.is_next(symbol);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn take_word(&mut self, word: &str) -> Parsed<bool> {
        let is_next = matches!(self.next.token, Token::Word(next) if next == word);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn is_next(&self, symbol: &str) -> bool {
        matches!(self.next.token, Token::Symbol(next) if next == symbol)
    }

    fn expect(&mut self, symbol: &str) -> Parsed<()> {
        if self.take(symbol)? {
            Ok(())
        } else {
            Err(self.expected(&format!("`{symbol}`")))
        }
    }

    fn expect_end(&self, expected: &str) -> Parsed<()> {
        if self.next.token == Token::End {
            Ok(())
        } else {
            Err(self.expected(expected))
        }
    }

    /// Returns an error for an unexpected next token.
    fn expected(&self, expected: &str) -> Mistake {
        let found = match &self.next.token {
            Token::End => "the end of the query".to_owned(),
            _ => quote(self.lexer.slice(self.next.range.clone())),
        };
        self.error(format!("found {found}, expected {expected}"))
    }

    fn expected_field(&self) -> Mistake {
        let example = match self.next.token {
            Token::Word(word) if word.len() <= 40 => word,
            _ => "http.route",
        };
        self.expected(&format!(
            "a field such as `name`, `span.{example}` or `.{example}`"
        ))
    }

    /// Describes a mistake at the next token.
    fn error(&self, message: impl Into<String>) -> Mistake {
        Mistake::new(self.next.range.start, message)
    }

    /// Enters a level of the query, which ends with [`Self::leave`].
    fn enter(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.error(format!("the query has more than {MAX_DEPTH} levels")));
        }
        Ok(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Counts a spanset or a metrics query.
    fn count_combined(&mut self) -> Parsed<()> {
        self.combined += 1;
        if self.combined > MAX_COMBINED {
            let message =
                format!("the query combines more than {MAX_COMBINED} spansets or results");
            return Err(self.error(message));
        }
        Ok(())
    }
}

/// Returns the negative value. None if it is not a number.
fn negate(value: &Value) -> Option<Value> {
    match value {
        Value::Int(value) => value.checked_neg().map(Value::Int),
        Value::Float(value) => Some(Value::Float(-value)),
        Value::Duration(value) => value.checked_neg().map(Value::Duration),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
