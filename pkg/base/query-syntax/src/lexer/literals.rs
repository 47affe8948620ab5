//! Strings, numbers and durations, as written in Go.

use std::str::Chars;

use super::Lexer;
use crate::error::{Mistake, quote};
use crate::value::Value;

/// The units of durations in nanoseconds. The micro sign has two code points.
const UNITS: [(&str, u64); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
];

impl Lexer<'_> {
    /// Reads a string in double quotes with escapes, or in backquotes without.
    pub(super) fn string(&mut self) -> Result<String, Mistake> {
        let start = self.offset;
        if self.rest().starts_with('`') {
            self.offset += 1;
            let content = self.take_while(|char| char != '`');
            if self.rest().is_empty() {
                return Err(Mistake::new(
                    start,
                    "this string does not end, expected a backquote",
                ));
            }
            self.offset += 1;
            return Ok(content.replace('\r', ""));
        }
        let mut bytes = Vec::new();
        let mut chars = self.rest().chars();
        chars.next();
        loop {
            let at = self.text.len() - chars.as_str().len();
            match chars.next() {
                None | Some('\n') => {
                    return Err(Mistake::new(
                        start,
                        "this string does not end, expected `\"`",
                    ));
                }
                Some('"') => break,
                Some('\\') => {
                    if escape(&mut chars, &mut bytes).is_none() {
                        let message = "found an unknown escape; `\\\\` stands for a backslash, and \
                            strings in backquotes have no escapes";
                        return Err(Mistake::new(at, message));
                    }
                }
                Some(char) => bytes.extend(char.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        self.offset = self.text.len() - chars.as_str().len();
        String::from_utf8(bytes).map_err(|_| Mistake::new(start, "this string is not valid UTF-8"))
    }

    /// Reads a number or a duration.
    pub(super) fn number(&mut self) -> Result<Value, Mistake> {
        let start = self.offset;
        let mut is_float = false;
        self.take_while(|char| char.is_ascii_digit());
        if self.rest().starts_with('.') {
            is_float = true;
            self.offset += 1;
            self.take_while(|char| char.is_ascii_digit());
        }
        if let Some(length) = exponent_length(self.rest()) {
            is_float = true;
            self.offset += length;
        }
        if self
            .rest()
            .starts_with(|char: char| char.is_alphanumeric() || char == '_')
        {
            self.take_while(|char| char.is_alphanumeric() || char == '.' || char == '_');
            let text = self.slice(start..self.offset);
            return duration(text).map(Value::Duration).ok_or_else(|| {
                let message = format!(
                    "found {}, expected a number or a duration such as `1m30s`",
                    quote(text)
                );
                Mistake::new(start, message)
            });
        }
        let text = self.slice(start..self.offset);
        let value = if is_float {
            text.parse()
                .ok()
                .filter(|value: &f64| value.is_finite())
                .map(Value::Float)
        } else {
            text.parse().ok().map(Value::Int)
        };
        value.ok_or_else(|| Mistake::new(start, format!("the number {} is too large", quote(text))))
    }
}

/// Returns the length of an exponent such as `e-3`.
fn exponent_length(text: &str) -> Option<usize> {
    let digits = text.strip_prefix(['e', 'E'])?;
    let digits = digits.strip_prefix(['+', '-']).unwrap_or(digits);
    let rest = digits.trim_start_matches(|char: char| char.is_ascii_digit());
    (rest.len() < digits.len()).then(|| text.len() - rest.len())
}

/// Appends the bytes that an escape stands for. None if it is unknown.
fn escape(chars: &mut Chars<'_>, bytes: &mut Vec<u8>) -> Option<()> {
    let first = chars.next()?;
    let byte = match first {
        'a' => 7,
        'b' => 8,
        't' => b'\t',
        'n' => b'\n',
        'v' => 11,
        'f' => 12,
        'r' => b'\r',
        '\\' | '"' => first as u8,
        'x' => u8::try_from(digits(chars, 2, 16, 0)?).ok()?,
        '0'..='7' => u8::try_from(digits(chars, 2, 8, first.to_digit(8)?)?).ok()?,
        'u' | 'U' => {
            let code = digits(chars, if first == 'u' { 4 } else { 8 }, 16, 0)?;
            bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(());
        }
        _ => return None,
    };
    bytes.push(byte);
    Some(())
}

/// Reads a fixed number of digits after those that are already in `value`.
fn digits(chars: &mut Chars<'_>, count: usize, radix: u32, value: u32) -> Option<u32> {
    (0..count).try_fold(value, |value, _| {
        value
            .checked_mul(radix)?
            .checked_add(chars.next()?.to_digit(radix)?)
    })
}

/// Returns a duration such as `1h30m` or `1.5s` in nanoseconds.
fn duration(mut text: &str) -> Option<i64> {
    let mut total = 0_u64;
    while !text.is_empty() {
        let number_end = text.find(|char: char| !char.is_ascii_digit() && char != '.')?;
        let (number, rest) = text.split_at_checked(number_end)?;
        let unit_end = rest.find(|char: char| char.is_ascii_digit() || char == '.');
        let (unit, rest) = rest.split_at_checked(unit_end.unwrap_or(rest.len()))?;
        let (_, unit_ns) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return None;
        }
        let whole: u64 = if whole.is_empty() {
            0
        } else {
            whole.parse().ok()?
        };
        // 14 digits are enough for one nanosecond of a day, and keep the product below 2^127.
        let fraction = fraction.get(..14).unwrap_or(fraction);
        let numerator: u128 = if fraction.is_empty() {
            0
        } else {
            fraction.parse().ok()?
        };
        let denominator = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        let fraction_ns = u64::try_from(numerator * u128::from(unit_ns) / denominator).ok()?;
        total = total
            .checked_add(whole.checked_mul(unit_ns)?)?
            .checked_add(fraction_ns)?;
        text = rest;
    }
    i64::try_from(total).ok()
}
