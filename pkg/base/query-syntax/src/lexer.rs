//! Lexer: splits the text of a query into tokens.

mod literals;

use std::ops::Range;

use crate::ast::{Attribute, Field, Intrinsic, Scope};
use crate::error::{Mistake, quote};
use crate::value::Value;

/// The operators and brackets. Each symbol comes before its prefixes, so that the longest match wins.
const SYMBOLS: [&str; 36] = [
    "!>>", "!<<", "&>>", "&<<", "==", "&&", "||", "!=", "!~", "=~", "<=", ">=", ">>", "<<", "!>",
    "!<", "&>", "&<", "&~", "{", "}", "(", ")", ",", "|", "=", "<", ">", "~", "!", "+", "-", "*",
    "/", "%", "^",
];

/// The characters that end the name of an attribute, besides white space.
const ATTRIBUTE_ENDS: &str = "{}()=~!<>&|^,";

/// The smallest part of a query that has a meaning.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'a> {
    /// An operator or a bracket.
    Symbol(&'static str),
    /// A function, an intrinsic or a named constant.
    Word(&'a str),
    /// An attribute, or an intrinsic with a colon.
    Attribute(Attribute),
    /// A string, a number or a duration.
    Literal(Value),
    /// The end of the query.
    End,
}

/// A token with its position in bytes.
#[derive(Clone, Debug)]
pub(crate) struct Lexeme<'a> {
    pub(crate) token: Token<'a>,
    pub(crate) range: Range<usize>,
}

/// Reads one token after the other.
pub(crate) struct Lexer<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Lexer<'a> {
    /// Starts at the beginning of a query.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    /// Returns a part of the query.
    pub(crate) fn slice(&self, range: Range<usize>) -> &'a str {
        self.text.get(range).unwrap_or_default()
    }

    /// Returns the next token.
    pub(crate) fn next(&mut self) -> Result<Lexeme<'a>, Mistake> {
        self.skip_space_and_comments();
        let start = self.offset;
        let mut chars = self.rest().chars();
        let token = match (chars.next(), chars.next()) {
            (None, _) => Token::End,
            (Some('"' | '`'), _) => Token::Literal(Value::String(self.string()?.into())),
            (Some('0'..='9'), _) | (Some('.'), Some('0'..='9')) => Token::Literal(self.number()?),
            (Some('.'), _) => {
                self.offset += 1;
                let name = self.attribute_name()?;
                self.attribute(start, Field::AnyScope(name))
            }
            (Some(first), _) if first.is_alphabetic() || first == '_' => self.word()?,
            (Some(first), _) => self.symbol(first)?,
        };
        Ok(Lexeme {
            token,
            range: start..self.offset,
        })
    }

    fn rest(&self) -> &'a str {
        self.slice(self.offset..self.text.len())
    }

    /// Returns the text up to the first character that does not belong to it, and moves behind it.
    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let start = self.offset;
        let rest = self.rest();
        self.offset += rest.find(|char| !belongs(char)).unwrap_or(rest.len());
        self.slice(start..self.offset)
    }

    fn skip_space_and_comments(&mut self) {
        self.take_while(char::is_whitespace);
        while self.rest().starts_with("//") {
            self.take_while(|char| char != '\n');
            self.take_while(char::is_whitespace);
        }
    }

    fn symbol(&mut self, first: char) -> Result<Token<'a>, Mistake> {
        let rest = self.rest();
        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol)) {
            self.offset += symbol.len();
            return Ok(Token::Symbol(symbol));
        }
        let hint = if first == '\'' {
            ": strings are written in double quotes"
        } else {
            ""
        };
        Err(Mistake::new(
            self.offset,
            format!("found `{first}`, which has no meaning here{hint}"),
        ))
    }

    fn word(&mut self) -> Result<Token<'a>, Mistake> {
        let start = self.offset;
        let word = self.take_while(|char| char.is_alphanumeric() || char == '_');
        let follows = self.rest().chars().next();
        if follows == Some('.') {
            if word == "parent" {
                let message = "found `parent.`, expected a field of the span itself; \
                    `{ ... } > { ... }` finds spans by their parent";
                return Err(Mistake::new(start, message));
            }
            if let Some(scope) = Scope::from_name(word) {
                self.offset += 1;
                let name = self.attribute_name()?;
                return Ok(self.attribute(start, Field::Scoped(scope, name)));
            }
        }
        if follows == Some(':') && (word == "trace" || Scope::from_name(word).is_some()) {
            self.offset += 1;
            self.take_while(|char| char.is_alphanumeric() || char == '_');
            let text = self.slice(start..self.offset);
            let Some(intrinsic) = Intrinsic::from_name(text) else {
                let message = format!(
                    "found {}, expected a field such as `span:name`",
                    quote(text)
                );
                return Err(Mistake::new(start, message));
            };
            return Ok(self.attribute(start, Field::Intrinsic(intrinsic)));
        }
        Ok(Token::Word(word))
    }

    fn attribute(&self, start: usize, field: Field) -> Token<'a> {
        Token::Attribute(Attribute {
            text: self.slice(start..self.offset).to_owned(),
            field,
        })
    }

    /// Reads the name of an attribute, of which parts may be in quotes.
    fn attribute_name(&mut self) -> Result<String, Mistake> {
        let start = self.offset;
        let mut name = String::new();
        loop {
            name.push_str(self.take_while(|char| {
                char != '"' && !char.is_whitespace() && !ATTRIBUTE_ENDS.contains(char)
            }));
            if !self.rest().starts_with('"') {
                break;
            }
            name.push_str(&self.string()?);
        }
        if name.is_empty() {
            return Err(Mistake::new(
                start,
                "expected the name of an attribute after the dot",
            ));
        }
        Ok(name)
    }
}

#[cfg(test)]
mod tests;
