//! Rewrites patterns in RE2 syntax.
//!
//! The `regex` crate has nearly the same syntax. A pattern is rewritten where it differs: a brace that
//! does not repeat anything is text, as in `/users/{id}`; `\d`, `\s` and `\w` are ASCII; character
//! classes have no set operations; `\Q...\E` quotes text; `\<` and `\>` are text; `\101` is an octal code; and
//! `\p{^Greek}` is a negation. See <https://github.com/google/re2/blob/main/doc/syntax.txt>.

use std::fmt::Write;

/// Returns the pattern in the syntax of the `regex` crate.
pub(super) fn rewrite(pattern: &str) -> String {
    let mut output = String::with_capacity(pattern.len() + 8);
    let mut rest = pattern;
    let mut is_in_class = false;
    while let Some(char) = rest.chars().next() {
        let after = rest.get(char.len_utf8()..).unwrap_or_default();
        rest = match char {
            '\\' => rewrite_escape(after, is_in_class, &mut output),
            '[' if !is_in_class => {
                is_in_class = true;
                open_class(after, &mut output)
            }
            '[' => match after
                .strip_prefix(':')
                .and_then(|name| name.split_once(':'))
                .and_then(|(name, after)| Some((name, after.strip_prefix(']')?)))
            {
                Some((name, after)) => {
                    _ = write!(output, "[:{name}:]");
                    after
                }
                None => {
                    output.push_str("\\[");
                    after
                }
            },
            ']' if is_in_class => {
                is_in_class = false;
                output.push(']');
                after
            }
            '&' | '~' if is_in_class => {
                output.push('\\');
                output.push(char);
                after
            }
            '{' if !is_in_class && !is_repetition(after) => {
                output.push_str("\\{");
                after
            }
            _ => {
                output.push(char);
                after
            }
        };
    }
    output
}

/// Copies the start of a character class, in which a first `]` is text.
fn open_class<'a>(after: &'a str, output: &mut String) -> &'a str {
    output.push('[');
    let mut rest = after;
    if let Some(after) = rest.strip_prefix('^') {
        output.push('^');
        rest = after;
    }
    if let Some(after) = rest.strip_prefix(']') {
        output.push_str("\\]");
        rest = after;
    }
    rest
}

/// Rewrites what follows a backslash, and returns the rest.
fn rewrite_escape<'a>(after: &'a str, is_in_class: bool, output: &mut String) -> &'a str {
    if let Some((code, rest)) = split_octal(after) {
        _ = write!(output, "\\x{{{code:x}}}");
        return rest;
    }
    let Some(escaped) = after.chars().next() else {
        output.push('\\');
        return after;
    };
    let rest = after.get(escaped.len_utf8()..).unwrap_or_default();
    let ascii = match escaped {
        'd' => "0-9",
        's' => "\\t\\n\\f\\r ",
        'w' => "0-9A-Za-z_",
        'D' => "^0-9",
        'S' => "^\\t\\n\\f\\r ",
        'W' => "^0-9A-Za-z_",
        // The `regex` crate takes these escapes for word boundaries.
        '<' | '>' => {
            _ = write!(output, "\\x{:x}", u32::from(escaped));
            return rest;
        }
        'p' | 'P' if rest.starts_with("{^") => {
            output.push_str(if escaped == 'p' { "\\P{" } else { "\\p{" });
            return rest.get(2..).unwrap_or_default();
        }
        // The brace belongs to the escape. `rewrite` would take it for text.
        'p' | 'P' | 'x' if rest.starts_with('{') => {
            _ = write!(output, "\\{escaped}{{");
            return rest.get(1..).unwrap_or_default();
        }
        'Q' if !is_in_class => {
            let (text, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            output.push_str(&regex_syntax::escape(text));
            return rest;
        }
        _ => {
            output.push('\\');
            output.push(escaped);
            return rest;
        }
    };
    // This also works inside a class, because the `regex` crate allows nested classes.
    _ = write!(output, "[{ascii}]");
    rest
}

/// Reads up to three octal digits after a backslash, and returns their value and the rest.
fn split_octal(after: &str) -> Option<(u32, &str)> {
    let is_octal = |char: &char| char.is_digit(8);
    let length = after.chars().take(3).take_while(is_octal).count();
    let (digits, rest) = after.split_at_checked(length)?;
    let code = u32::from_str_radix(digits, 8).ok()?;
    // A single digit other than 0 is a backreference, which the parser rejects.
    (length > 1 || code == 0).then_some((code, rest))
}

/// Returns whether text after an opening brace is a repetition such as `2}`, `2,}` or `2,5}`.
fn is_repetition(after: &str) -> bool {
    let is_digit = |char: char| char.is_ascii_digit();
    let rest = after.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    after.starts_with(is_digit) && rest.trim_start_matches(is_digit).starts_with('}')
}
