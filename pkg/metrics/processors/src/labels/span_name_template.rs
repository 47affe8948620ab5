//! Span-name sanitization: replaces identifiers in span names by a placeholder.
//!
//! A span name with an identifier, such as `GET /users/42`, would make a new series for each
//! value. The template depends on the name alone and not on names seen before, so that all nodes
//! produce the same one.
//!
//! `word_classifier.rs` decides about single words, and `identifier_formats.rs` recognizes
//! formats that span several words, such as UUIDs.

use std::borrow::Cow;

pub(crate) use self::identifier_formats::{UUID_LENGTH, is_uuid};
use self::word_classifier::{Context, Verdict};

mod identifier_formats;
mod known_words;
mod letter_pairs;
mod word_classifier;

/// Replaces each identifier, as in Tempo.
const PLACEHOLDER: &str = "<_>";

/// Returns the template of a span name: `GET /users/42` gives `GET /users/<_>`.
///
/// Numbers, UUIDs, hashes, tokens, timestamps, e-mail and IP addresses, quoted text, query
/// values, and long or escaped path segments become `<_>`. Several in a row become one. Versions
/// and names with digits (`v2`, `s3`, `sha256`) stay, and so do route parameters.
///
/// The function is idempotent. The time is linear in the length of the name, of which only the first 16
/// KiB are read. The template is at most two bytes longer than twice the name.
pub(crate) fn template(name: &str) -> Cow<'_, str> {
    let read = name.floor_char_boundary(LONGEST);
    template_of_all(name.get(..read).unwrap_or(name))
}

fn template_of_all(name: &str) -> Cow<'_, str> {
    let mut sanitizer = Sanitizer::new(name);
    while sanitizer.step() {}
    if sanitizer.out == name {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(sanitizer.out)
    }
}

/// The longest name, in bytes. Longer ones are truncated, so that no name costs much time.
const LONGEST: usize = 16 * 1024;

/// The state while a name is read from left to right.
struct Sanitizer<'n> {
    name: &'n str,
    out: String,
    /// The position of the next step, in bytes.
    position: usize,
    /// The end of the last word or replaced part.
    word_end: usize,
    last: PreviousWord<'n>,
    /// Whether the position is in the query string of a URL.
    in_query: bool,
    /// Whether the text before the last blank was a query string. A replacement can remove the
    /// blank; then the query string goes on.
    was_in_query: bool,
    has_at_sign: bool,
    /// Whether `"` encloses the name of a table or column, as in SQL.
    quotes_names: bool,
    /// Quote characters without a closing one in the rest of the name.
    unclosed: Vec<u8>,
}

/// The word before the current position.
#[derive(Clone, Copy)]
enum PreviousWord<'n> {
    None,
    Replaced,
    Word(&'n str),
    /// A version. `.` and a number after it belong to it.
    Version,
    /// A number that was kept. `.` or `-` and a number after it belong to it.
    Number,
}

impl<'n> Sanitizer<'n> {
    fn new(name: &'n str) -> Self {
        const SQL: [&str; 12] = [
            "select", "insert", "update", "delete", "create", "alter", "drop", "truncate", "with",
            "merge", "explain", "copy",
        ];
        let verb = name.trim_start().split([' ', '\n', '\t']).next();
        let verb = verb.unwrap_or_default();
        Self {
            name,
            out: String::with_capacity(name.len() + PLACEHOLDER.len()),
            position: 0,
            word_end: usize::MAX,
            last: PreviousWord::None,
            in_query: false,
            was_in_query: false,
            has_at_sign: name.contains('@'),
            quotes_names: SQL.iter().any(|known| known.eq_ignore_ascii_case(verb)),
            unclosed: Vec::new(),
        }
    }

    /// Processes the next part of the name. Returns false at its end.
    fn step(&mut self) -> bool {
        let name = self.name;
        let Some(rest) = name.get(self.position..).filter(|rest| !rest.is_empty()) else {
            return false;
        };
        if rest.starts_with(PLACEHOLDER) {
            self.replace(PLACEHOLDER.len());
            return true;
        }
        let word = word_length(rest);
        if word > 0 {
            if self.step_in_path(rest) || self.step_in_identifier(rest) {
                return true;
            }
            self.word(rest.get(..word).unwrap_or_default());
            return true;
        }
        let is_step = match rest.as_bytes().first() {
            Some(quote @ (b'\'' | b'"')) => self.quoted(rest, *quote),
            Some(b'{' | b':' | b'<') => self.parameter(rest) || self.ipv6(rest),
            Some(b'?' | b'&') => self.query(rest),
            Some(b'%') => self.step_in_path(rest),
            _ => false,
        };
        if !is_step {
            self.copy_character(rest);
        }
        true
    }

    fn previous(&self) -> Option<u8> {
        let previous = self.position.checked_sub(1)?;
        self.name.as_bytes().get(previous).copied()
    }

    /// Copies one character that is not part of a word.
    fn copy_character(&mut self, rest: &str) {
        let Some(one) = rest.chars().next() else {
            return;
        };
        if one.is_whitespace() {
            self.was_in_query = std::mem::take(&mut self.in_query);
        }
        self.out.push(one);
        self.position += one.len_utf8();
        // `VALUES (1), (2)` becomes `VALUES (<_>)`, so that the number of rows does not matter.
        for list in ["(<_>), (<_>)", "(<_>),(<_>)"] {
            if self.out.ends_with(list) {
                self.out
                    .truncate(self.out.len() - list.len() + "(<_>)".len());
            }
        }
    }

    fn copy(&mut self, length: usize) {
        let text = self.name.get(self.position..self.position + length);
        self.out.push_str(text.unwrap_or_default());
        self.position += length;
    }

    /// Replaces the next `length` bytes. A replaced part directly before them is merged with them.
    fn replace(&mut self, length: usize) {
        self.position += length;
        self.word_end = self.position;
        self.last = PreviousWord::Replaced;
        let before = self.out.strip_suffix(", ").or_else(|| {
            self.out
                .strip_suffix(['-', '_', '.', ':', ',', '+', ' '])
                .filter(|before| before.ends_with(PLACEHOLDER))
        });
        let before = before.unwrap_or(&self.out);
        if before.ends_with(PLACEHOLDER) {
            self.in_query |= self.was_in_query && self.out.ends_with(' ');
            self.out.truncate(before.len());
        } else {
            self.out.push_str(PLACEHOLDER);
        }
    }

    fn step_in_path(&mut self, rest: &str) -> bool {
        let value = match self.previous() {
            Some(b'/') => identifier_formats::path_value(rest),
            _ => None,
        };
        value.inspect(|length| self.replace(*length)).is_some()
    }

    /// Replaces an identifier of a known format that begins like a word.
    fn step_in_identifier(&mut self, rest: &str) -> bool {
        if self.word_end == self.position {
            return false;
        }
        let email = || identifier_formats::email(rest).filter(|_| self.has_at_sign);
        let shape = identifier_formats::uuid(rest)
            .or_else(|| identifier_formats::mac(rest))
            .or_else(email);
        if let Some(length) = shape {
            self.replace(length);
            return true;
        }
        self.ipv6(rest)
    }

    fn ipv6(&mut self, rest: &str) -> bool {
        if self.word_end == self.position || self.previous() == Some(b':') {
            return false;
        }
        let address = identifier_formats::ipv6(rest);
        address.inspect(|length| self.replace(*length)).is_some()
    }

    fn parameter(&mut self, rest: &str) -> bool {
        let after_slash = self.previous() == Some(b'/');
        let Some(length) = identifier_formats::constrained_parameter(rest, after_slash) else {
            return false;
        };
        self.copy(length);
        self.word_end = self.position;
        self.last = PreviousWord::None;
        true
    }

    /// Replaces the value of a parameter in the query string of a URL.
    fn query(&mut self, rest: &str) -> bool {
        let begins = rest.starts_with('?')
            && self
                .previous()
                .is_some_and(|previous| !previous.is_ascii_whitespace());
        if !begins && !self.in_query {
            return false;
        }
        let parameter = rest.get(1..).and_then(identifier_formats::query_parameter);
        let Some((key, value)) = parameter else {
            return false;
        };
        self.in_query = true;
        self.copy(1 + key);
        if value > 0 {
            self.replace(value);
        }
        true
    }

    /// Replaces quoted text, if the quote has a closing one.
    fn quoted(&mut self, rest: &str, quote: u8) -> bool {
        if self.word_end == self.position || self.unclosed.contains(&quote) {
            return false;
        }
        let Some(length) = quoted_length(rest, quote) else {
            // Remembered so that only one search goes to the end of the name. Otherwise the time
            // would be quadratic in the number of quotes.
            self.unclosed.push(quote);
            return false;
        };
        let before = self
            .name
            .get(..self.position)
            .unwrap_or_default()
            .trim_end();
        let names = quote == b'"' && self.quotes_names && !before.ends_with(['=', '<', '>']);
        if names {
            return false;
        }
        self.replace(length);
        true
    }

    fn word(&mut self, word: &'n str) {
        let separator = self.position.checked_sub(self.word_end);
        let separator = match separator {
            Some(1) => self.previous(),
            _ => None,
        };
        if word.bytes().all(|byte| byte.is_ascii_digit()) {
            return self.number(word, separator);
        }
        let before = Context {
            separator,
            replaced: matches!(self.last, PreviousWord::Replaced),
        };
        match word_classifier::classify(word, before) {
            Verdict::Keep => self.keep(word, PreviousWord::Word(word)),
            Verdict::Version => self.keep(word, PreviousWord::Version),
            Verdict::Replace => {
                self.replace(word.len());
                self.padding(word.len());
            }
            Verdict::ReplacePart { start, end } => {
                let (first, varying) = (word.get(..start), end - start);
                if let Some(first) = first.filter(|first| !first.is_empty()) {
                    self.word(first);
                }
                // The rest of the word is left to the next step.
                self.replace(varying);
            }
        }
    }

    fn number(&mut self, number: &'n str, separator: Option<u8>) {
        let number_belongs_to = match (self.last, separator) {
            // A parameter of a prepared SQL statement, `$1`.
            _ if self.quotes_names && self.previous() == Some(b'$') => number.len() <= 2,
            (PreviousWord::Word(word), Some(separator)) => {
                word_classifier::number_belongs_to(number, word, separator)
            }
            (PreviousWord::Version, Some(b'.')) | (PreviousWord::Number, Some(b'.' | b'-')) => {
                number.len() <= 2
            }
            // Chinese and Japanese have no blank between a word and its number.
            (PreviousWord::Word(word), None) => !word.is_ascii() && number.len() <= 2,
            _ => false,
        };
        match (number_belongs_to, self.last) {
            (true, PreviousWord::Version) => self.keep(number, PreviousWord::Version),
            (true, _) => self.keep(number, PreviousWord::Number),
            (false, _) => self.replace(number.len()),
        }
    }

    fn keep(&mut self, word: &str, last: PreviousWord<'n>) {
        self.copy(word.len());
        self.word_end = self.position;
        self.last = last;
    }

    /// Removes the `=` padding after a replaced base64 token.
    fn padding(&mut self, token: usize) {
        let rest = self.name.get(self.position..).unwrap_or_default();
        let padding = rest.bytes().take_while(|byte| *byte == b'=').count();
        let after = rest.get(padding..).unwrap_or_default();
        if token >= 8 && (1..=2).contains(&padding) && word_length(after) == 0 {
            self.position += padding;
            self.word_end = self.position;
        }
    }
}

/// Returns the length in bytes of the word that a text begins with: a run of ASCII letters and
/// digits, or of characters outside ASCII.
fn word_length(text: &str) -> usize {
    let ascii = text.bytes().take_while(u8::is_ascii_alphanumeric).count();
    if ascii > 0 {
        return ascii;
    }
    text.bytes().take_while(|byte| !byte.is_ascii()).count()
}

/// Returns the length of quoted text with its quotes. Doubled and escaped quotes do not end it.
fn quoted_length(text: &str, quote: u8) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1).peekable();
    while let Some((position, byte)) = bytes.next() {
        if byte == b'\\' {
            bytes.next();
        } else if byte == quote && bytes.next_if(|(_, next)| *next == quote).is_none() {
            return Some(position + 1);
        }
    }
    None
}

#[cfg(test)]
mod tests;
