//! The text of a configuration file, locations in it, and code snippets for error messages.
//! Snippets hide secrets.

use std::fmt;
use std::sync::Arc;

use crate::secret::MASK;

/// Width of a snippet, in characters.
const SHOWN_WIDTH: usize = 120;

/// Parts of keys, in lower case, whose values are secret. A snippet hides the value next to such a
/// key.
const SECRET_KEYS: [&str; 14] = [
    "pass",
    "pasw",
    "secret",
    "token",
    "credential",
    "authorization",
    "basic_auth",
    "account_key",
    "api_key",
    "api-key",
    "apikey",
    "bearer",
    "header",
    "seed",
];

/// The header and footer marks of PEM-encoded keys and certificates.
const PEM: [&str; 2] = ["-----BEGIN", "-----END"];

/// A document's name and text.
#[derive(Debug, PartialEq, Eq)]
pub struct Source {
    name: String,
    text: String,
}

impl Source {
    /// Creates a source. The name is a path, or says where the text comes from.
    pub fn new(name: impl Into<String>, text: impl Into<String>) -> Arc<Self> {
        Arc::new(Self {
            name: name.into(),
            text: text.into(),
        })
    }

    /// Returns the name that messages use.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the whole text.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// A location in a document: line, column and length.
#[derive(Clone, PartialEq, Eq)]
pub struct Place {
    pub(crate) source: Arc<Source>,
    pub(crate) line: u32,
    pub(crate) column: u32,
    pub(crate) length: u32,
}

impl Place {
    /// Returns the start of a document.
    pub fn start_of(source: &Arc<Source>) -> Self {
        Self {
            source: Arc::clone(source),
            line: 1,
            column: 1,
            length: 1,
        }
    }

    /// Returns the location of the character at a byte offset.
    pub(crate) fn at_offset(source: &Arc<Source>, offset: usize) -> Self {
        let before = source.text.get(..offset).unwrap_or(&source.text);
        let line = before.rsplit('\n').next().unwrap_or_default();
        let narrow = |count: usize| u32::try_from(count + 1).unwrap_or(u32::MAX);
        Self {
            line: narrow(before.matches('\n').count()),
            column: narrow(line.chars().count()),
            ..Self::start_of(source)
        }
    }

    /// Returns the document.
    pub fn source(&self) -> &Arc<Source> {
        &self.source
    }

    /// Returns the line, counted from 1.
    pub fn line(&self) -> u32 {
        self.line
    }

    /// Returns the column in characters, counted from 1.
    pub fn column(&self) -> u32 {
        self.column
    }

    /// Returns the source line with carets under the location, or an empty text if there is no such
    /// line.
    pub fn snippet(&self) -> String {
        let index = (self.line as usize).saturating_sub(1);
        let Some(line) = self.source.text.lines().nth(index) else {
            return String::new();
        };
        let text = &self.source.text;
        let mut shown = match is_below_secret_key(text, index) || is_in_pem(text, index) {
            true => MASK.to_owned(),
            false => mask_secrets(line),
        };
        let mut start = (self.column as usize).saturating_sub(1);
        let skipped = start.saturating_sub(SHOWN_WIDTH / 2);
        if skipped > 0 && line.chars().count() > SHOWN_WIDTH {
            shown = std::iter::once('\u{2026}')
                .chain(shown.chars().skip(skipped + 1))
                .collect();
            start -= skipped;
        }
        let shown: String = shown
            .chars()
            .take(SHOWN_WIDTH)
            .map(|c| match c {
                '\t' => ' ',
                c if c.is_control() => char::REPLACEMENT_CHARACTER,
                c => c,
            })
            .collect();
        let width = shown.chars().count();
        let carets = (self.length as usize)
            .min(width.saturating_sub(start))
            .max(1);
        let gutter = " ".repeat(self.line.to_string().len());
        format!(
            "{gutter} |\n{} | {shown}\n{gutter} | {}{}\n",
            self.line,
            " ".repeat(start),
            "^".repeat(carets)
        )
    }
}

/// Returns whether a line, or the path of a setting, contains a key with a secret value.
pub(crate) fn has_secret_key(text: &str) -> bool {
    let lower = text.to_lowercase();
    SECRET_KEYS.iter().any(|key| lower.contains(key))
}

/// Hides the value of a line if its key is secret, or if the line has a URL with a user name,
/// password or query.
fn mask_secrets(line: &str) -> String {
    if let Some(setting) = file_setting(line) {
        return setting.to_owned();
    }
    let by_key = has_secret_key(line);
    let by_url = line
        .split_once("://")
        .is_some_and(|(_, rest)| rest.contains(['@', '?']));
    if !by_key && !by_url {
        return line.to_owned();
    }
    match line.split_once(':') {
        Some((key, value)) if !value.trim().is_empty() => format!("{key}: {MASK}"),
        Some(_) => line.to_owned(),
        None => MASK.to_owned(),
    }
}

/// Returns a line without its comment if its only secret word is in the path of a setting `file`, such
/// as `authentication: {file: /etc/credentials.yaml}`. That path is not secret.
fn file_setting(line: &str) -> Option<&str> {
    let setting = line.split_once(" #").map_or(line, |(setting, _)| setting);
    let (before, path) = setting.split_once("file:")?;
    let is_whole_key = before.is_empty() || before.ends_with([' ', '{']);
    let is_only_setting = !path.contains([',', '@', '?']);
    (is_whole_key && is_only_setting && !has_secret_key(before)).then(|| setting.trim_end())
}

/// Returns whether a line belongs to a PEM key or certificate. An environment variable may have put
/// one anywhere.
fn is_in_pem(text: &str, index: usize) -> bool {
    let [begin, end] = PEM;
    let mut is_inside = false;
    for line in text.lines().take(index) {
        is_inside = match (line.rfind(begin), line.rfind(end)) {
            (begin, end) if begin == end => is_inside,
            (begin, end) => begin > end,
        };
    }
    let own = text.lines().nth(index).unwrap_or_default();
    is_inside || PEM.iter().any(|mark| own.contains(mark))
}

/// Returns whether a line is nested below a key with secret values, such as a list of tokens or a
/// header.
fn is_below_secret_key(text: &str, index: usize) -> bool {
    let spaces = |line: &str| line.len() - line.trim_start().len();
    let dash = |line: &str| usize::from(line.trim_start().starts_with("- "));
    // A list item may have the same indentation as its key, and its own first key comes after the
    // dash.
    let start = |line: &str| spaces(line) + dash(line);
    let key = |line: &str| spaces(line) + 2 * dash(line);
    let lines: Vec<_> = text.lines().take(index + 1).collect();
    let mut above = lines.iter().rev().filter(|line| !line.trim().is_empty());
    let mut nearest = above.next().map_or(0, |line| start(line));
    above.any(|line| {
        let encloses = key(line) < nearest;
        nearest = nearest.min(start(line));
        encloses && has_secret_key(line)
    })
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.source.name, self.line, self.column)
    }
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Place({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(text: &str, line: u32, column: u32, length: u32) -> Place {
        Place {
            source: Source::new("x.yaml", text),
            line,
            column,
            length,
        }
    }

    #[test]
    fn carets_mark_the_reported_text() {
        let place = place("a: 1\n  bad: 2\n", 2, 3, 3);
        assert_eq!(place.to_string(), "x.yaml:2:3");
        assert_eq!(place.snippet(), "  |\n2 |   bad: 2\n  |   ^^^\n");
    }

    #[test]
    fn shortens_long_lines_around_the_carets() {
        let text = format!("{}bad{}", "x".repeat(500), "y".repeat(500));
        let snippet = place(&text, 1, 501, 3).snippet();
        let lines: Vec<_> = snippet.lines().collect();
        let column = lines[2].find("^^^").unwrap();
        let shown: String = lines[1].chars().skip(column).take(3).collect();
        assert_eq!(shown, "bad");
        assert!(lines[1].chars().count() <= SHOWN_WIDTH + 4);
    }

    #[test]
    fn hides_secrets_and_control_characters() {
        let text = "pasword: 1\nmy_password: hunter2\nx: \u{1b}[31m\n";
        assert!(!place(text, 2, 1, 11).snippet().contains("hunter2"));
        assert!(!place(text, 3, 1, 1).snippet().contains('\u{1b}'));
    }

    #[test]
    fn hides_headers_and_urls_with_credentials_or_queries() {
        let text = "- {name: a, url: 'ftp://u:hunter2@h'}
- url: ftp://h/?key=hunter2
- url: ftp://shown
  headers: {X-Key: hunter2}
- proxy_connect_header:
    X-Key:
    - hunter2

    X-Other: [hunter2]
  url: ftp://shown
";
        let shown: Vec<_> = (1..=11)
            .map(|line| place(text, line, 1, 1).snippet())
            .collect();
        let all = shown.concat();
        assert!(!all.contains("hunter2"), "{all}");
        assert_eq!(all.matches("ftp://shown").count(), 2, "{all}");
    }

    #[test]
    fn shows_the_path_of_a_file_with_credentials() {
        let text = "authentication:
  file: /etc/credentials.yaml  # password: hunter2
authentication: {file: /etc/credentials.yaml}
file: a, password: hunter2
token: {file: hunter2}
password_file: hunter2
";
        assert_eq!(
            place(text, 2, 3, 4).snippet(),
            "  |\n2 |   file: /etc/credentials.yaml\n  |   ^^^^\n"
        );
        let snippet = place(text, 3, 1, 1).snippet();
        assert!(
            snippet.contains("{file: /etc/credentials.yaml}"),
            "{snippet}"
        );
        let others = [4, 5, 6].map(|line| place(text, line, 1, 1).snippet());
        let others = others.concat();
        assert!(!others.contains("hunter2"), "{others}");
    }

    #[test]
    fn hides_pem_keys() {
        let text = "a: shown
key: \"-----BEGIN PRIVATE KEY-----\\nhunter2\\n-----END PRIVATE KEY-----\"
b: shown
key: -----BEGIN PRIVATE KEY-----
hunter2
-----END PRIVATE KEY-----
c: shown
";
        let lines = (1..=7).map(|line| place(text, line, 1, 1).snippet());
        let all: String = lines.collect();
        assert!(!all.contains("hunter2"), "{all}");
        assert_eq!(all.matches("shown").count(), 3, "{all}");
    }

    #[test]
    fn position_outside_the_text_has_no_snippet() {
        assert_eq!(place("a\n", 9, 1, 1).snippet(), "");
    }
}
