//! Parses the line of a sample in Prometheus' text format 0.0.4 or in OpenMetrics 1.0.
//!
//! All parts are slices of the line. Numbers stay text, because a float would round large counters,
//! and because the unit of a timestamp depends on the format.
//!
//! Source: <https://prometheus.io/docs/instrumenting/exposition_formats/>.

/// A sample of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampleLine<'a> {
    /// The name of the metric with its suffix, such as `_total` or `_bucket`.
    pub name: &'a str,
    /// The labels.
    pub labels: LabelPairs<'a>,
    /// The value.
    pub value: &'a str,
    /// The time since the Unix epoch: seconds in OpenMetrics, otherwise milliseconds.
    pub timestamp: Option<&'a str>,
    /// The exemplar, which only OpenMetrics allows.
    pub exemplar: Option<ExemplarText<'a>>,
}

/// An exemplar, which follows `#` after a sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExemplarText<'a> {
    /// The labels, such as a trace id.
    pub labels: LabelPairs<'a>,
    /// The observed value.
    pub value: &'a str,
    /// The time in seconds since the Unix epoch.
    pub timestamp: Option<&'a str>,
}

/// Label names and values in the order of the line. The values still need [`unescape`].
pub type LabelPairs<'a> = Vec<(&'a str, &'a str)>;

/// The rest of a line.
struct Cursor<'a>(&'a str);

impl<'a> SampleLine<'a> {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// The problem of a line that is malformed, empty or a comment.
    pub fn parse(line: &'a str) -> Result<Self, &'static str> {
        let mut cursor = Cursor(line);
        let sample = Self {
            name: cursor.name(b":").ok_or("no name")?,
            labels: cursor.labels()?.unwrap_or_default(),
            value: cursor.number().ok_or("no value")?,
            timestamp: cursor.number(),
            exemplar: cursor.exemplar()?,
        };
        cursor.skip_blanks();
        if !cursor.0.is_empty() {
            return Err("more than a sample");
        }
        Ok(sample)
    }

    /// Returns the value of a label, still escaped.
    pub fn label(&self, name: &str) -> Option<&'a str> {
        let found = self.labels.iter().find(|(label, _)| *label == name);
        found.map(|(_, value)| *value)
    }
}

impl<'a> Cursor<'a> {
    fn skip_blanks(&mut self) {
        self.0 = self.0.trim_ascii_start();
    }

    /// Skips a character if it is the next one. Returns whether it was.
    fn take(&mut self, character: char) -> bool {
        self.skip_blanks();
        let rest = self.0.strip_prefix(character);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Reads up to the first byte for which `is_end` is true, or else the rest of the line.
    fn until(&mut self, is_end: impl FnMut(u8) -> bool) -> Option<&'a str> {
        let end = self.0.bytes().position(is_end).unwrap_or(self.0.len());
        let (text, rest) = self.0.split_at_checked(end)?;
        self.0 = rest;
        Some(text)
    }

    /// Reads a name of letters, digits, underscores and these other characters.
    fn name(&mut self, further: &[u8]) -> Option<&'a str> {
        self.skip_blanks();
        self.until(|byte| {
            !(byte.is_ascii_alphanumeric() || byte == b'_' || further.contains(&byte))
        })
        .filter(|name| name.starts_with(|first: char| !first.is_ascii_digit()))
    }

    /// Reads the text of a number, unless the line ends or an exemplar begins.
    fn number(&mut self) -> Option<&'a str> {
        self.skip_blanks();
        self.until(|byte| matches!(byte, b' ' | b'\t' | b'#'))
            .filter(|number| !number.is_empty())
    }

    /// Reads labels in braces, if there are any.
    fn labels(&mut self) -> Result<Option<LabelPairs<'a>>, &'static str> {
        if !self.take('{') {
            return Ok(None);
        }
        let mut labels = Vec::new();
        while !self.take('}') {
            let name = self.name(b"").ok_or("a missing label name")?;
            if !(self.take('=') && self.take('"')) {
                return Err("a label without =\"");
            }
            let value = self.quoted().ok_or("a label's value without an end")?;
            labels.push((name, value));
            // The format 0.0.4 allows a comma after the last label, too.
            if !self.take(',') && !self.0.starts_with('}') {
                return Err("no comma after a label");
            }
        }
        Ok(Some(labels))
    }

    /// Reads a text up to its closing quote.
    fn quoted(&mut self) -> Option<&'a str> {
        let mut is_escaped = false;
        let text = self.until(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        })?;
        self.take('"').then_some(text)
    }

    /// Reads an exemplar, if there is one.
    fn exemplar(&mut self) -> Result<Option<ExemplarText<'a>>, &'static str> {
        if !self.take('#') {
            return Ok(None);
        }
        Ok(Some(ExemplarText {
            labels: self.labels()?.ok_or("an exemplar without labels")?,
            value: self.number().ok_or("no value")?,
            timestamp: self.number(),
        }))
    }
}

/// Replaces the escape sequences `\\`, `\"` and `\n`.
pub fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            unescaped.push(character);
            continue;
        }
        match characters.next() {
            Some('n') => unescaped.push('\n'),
            Some(escaped @ ('\\' | '"')) => unescaped.push(escaped),
            // Not an escape sequence, so both characters stay.
            Some(other) => unescaped.extend(['\\', other]),
            None => unescaped.push('\\'),
        }
    }
    unescaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delimiters_inside_a_label_value_do_not_end_it() {
        let line = r#"a:b{x="ü\"} 1 # {\\",y=""} 9007199254740993 7 # {id="c"} 0.5"#;
        let expected = SampleLine {
            name: "a:b",
            labels: vec![("x", r#"ü\"} 1 # {\\"#), ("y", "")],
            value: "9007199254740993",
            timestamp: Some("7"),
            exemplar: Some(ExemplarText {
                labels: vec![("id", "c")],
                value: "0.5",
                timestamp: None,
            }),
        };
        assert_eq!(SampleLine::parse(line), Ok(expected));
    }
}
