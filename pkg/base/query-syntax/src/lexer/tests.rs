use super::{Lexer, Token};
use crate::ParseError;
use crate::value::Value;

/// Returns the first token of a text.
fn first(text: &str) -> Result<Token<'_>, String> {
    Lexer::new(text)
        .next()
        .map(|lexeme| lexeme.token)
        .map_err(|mistake| ParseError::new(text, mistake).to_string())
}

#[test]
fn literals_are_written_as_in_go() {
    for (text, value) in [
        ("5", Value::Int(5)),
        ("9223372036854775807", Value::Int(i64::MAX)),
        ("5.", Value::Float(5.0)),
        (".5", Value::Float(0.5)),
        ("1e3", Value::Float(1000.0)),
        ("2.5E-1", Value::Float(0.25)),
        ("5ns", Value::Duration(5)),
        ("1µs", Value::Duration(1_000)),
        ("1μs", Value::Duration(1_000)),
        ("1us", Value::Duration(1_000)),
        ("1.5ms", Value::Duration(1_500_000)),
        ("1h30m", Value::Duration(5_400_000_000_000)),
        ("1d", Value::Duration(86_400_000_000_000)),
        (".00000000001d", Value::Duration(864)),
        ("0.123456789123456789s", Value::Duration(123_456_789)),
        (
            r#""a\tb\x41\101\u00fc\U0001F600\"\\""#,
            Value::String("a\tbAAü😀\"\\".into()),
        ),
        (r"`a\b`", Value::String(r"a\b".into())),
        ("`a\r\nb`", Value::String("a\nb".into())),
    ] {
        assert_eq!(first(text), Ok(Token::Literal(value)), "{text}");
    }
}

#[test]
fn wrong_literals_are_described() {
    for (text, expected) in [
        (
            "5GB",
            "found `5GB`, expected a number or a duration such as `1m30s`",
        ),
        (
            "0x10",
            "found `0x10`, expected a number or a duration such as `1m30s`",
        ),
        (
            "1h30",
            "found `1h30`, expected a number or a duration such as `1m30s`",
        ),
        (
            "1.5s.5",
            "found `1.5s.5`, expected a number or a duration such as `1m30s`",
        ),
        (
            "300000d",
            "found `300000d`, expected a number or a duration such as `1m30s`",
        ),
        (
            "99999999999999999999",
            "the number `99999999999999999999` is too large",
        ),
        ("1e999", "the number `1e999` is too large"),
        ("\"a", "this string does not end, expected `\"`"),
        ("\"a\nb\"", "this string does not end, expected `\"`"),
        ("`a", "this string does not end, expected a backquote"),
        (r#""\xff""#, "this string is not valid UTF-8"),
    ] {
        assert_eq!(
            first(text),
            Err(format!("line 1, column 1: {expected}")),
            "{text}"
        );
    }
}
