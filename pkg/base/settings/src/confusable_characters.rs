//! Detects invisible characters and typographic look-alikes, such as no-break spaces and curly
//! quotes. They get into a configuration with text that is copied from a web page, a chat or a word
//! processor.

use crate::problem::Problem;
use crate::source_text::{Place, Source};
use std::sync::Arc;

/// Number of lines that are reported for one text.
const MAX_LINES: usize = 20;

/// A character that was probably typed by mistake.
pub(crate) struct ConfusableCharacter {
    character: char,
    name: &'static str,
    /// The replacement; `None` if the character should be deleted.
    replacement: Option<char>,
}

impl ConfusableCharacter {
    /// Returns the description of a confusable character; `None` for any other character.
    pub(crate) fn of(character: char) -> Option<Self> {
        let (name, replacement) = match character {
            '\u{a0}' | '\u{202f}' => ("a no-break space", Some(' ')),
            '\u{2000}'..='\u{200a}' | '\u{205f}' => ("a space of a special width", Some(' ')),
            '\u{3000}' => ("an ideographic space", Some(' ')),
            '\u{ad}' => ("a soft hyphen", None),
            '\u{200b}' => ("a zero-width space", None),
            '\u{200c}' | '\u{200d}' | '\u{2060}' => ("an invisible joiner", None),
            '\u{feff}' => ("a byte-order mark", None),
            '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                ("an invisible mark of the writing direction", None)
            }
            '\u{85}' | '\u{2028}' | '\u{2029}' => ("a line separator", None),
            '\u{2018}'..='\u{201b}' => ("a typographic quote", Some('\'')),
            '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' => ("a typographic quote", Some('"')),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", Some('-')),
            '\u{ff01}'..='\u{ff5e}' => {
                let ascii = char::from_u32(u32::from(character) - 0xfee0)?;
                ("a full-width character", Some(ascii))
            }
            control if control.is_control() && !matches!(control, '\t' | '\n' | '\r') => {
                ("a control character", None)
            }
            _ => return None,
        };
        Some(Self {
            character,
            name,
            replacement,
        })
    }

    /// Returns whether the character is invisible or looks like a normal space.
    pub(crate) fn is_hidden(&self) -> bool {
        matches!(self.replacement, None | Some(' '))
    }

    /// Returns whether it looks like a quote. YAML takes it as part of the text.
    pub(crate) fn is_quote(&self) -> bool {
        matches!(self.replacement, Some('\'' | '"'))
    }

    /// Returns the message for the user, with the fix.
    pub(crate) fn message(&self) -> String {
        let remedy = match self.replacement {
            None => "delete it".to_owned(),
            Some(' ') => "type a normal space".to_owned(),
            Some(other) => format!("type {other}"),
        };
        let code = u32::from(self.character);
        format!("has {} (U+{code:04X}); {remedy}", self.name)
    }
}

/// Reports the first confusable character of each line of a text that is not valid YAML. Skips
/// comments. Visible ones, such as dashes, are skipped in lines with ASCII quotes, where they may
/// be intended.
pub(crate) fn lint_lines(source: &Arc<Source>) -> Vec<Problem> {
    let mut offset = 0;
    let mut problems = Vec::new();
    for line in source.text().split_inclusive('\n') {
        let code = match line.find(" #") {
            _ if line.trim_start().starts_with('#') => "",
            Some(comment) => line.get(..comment).unwrap_or(line),
            None => line,
        };
        let is_quoted = code.contains(['"', '\'']);
        let found = code.char_indices().find_map(|(index, character)| {
            // A byte-order mark at the start of a file is fine.
            let is_first = offset + index == 0;
            let lookalike = ConfusableCharacter::of(character).filter(|_| !is_first)?;
            (lookalike.is_hidden() || !is_quoted).then_some((index, lookalike))
        });
        if let Some((index, lookalike)) = found {
            let place = Place::at_offset(source, offset + index);
            problems.push(Problem::new("", lookalike.message()).at(place));
        }
        offset += line.len();
    }
    problems.truncate(MAX_LINES);
    problems
}
