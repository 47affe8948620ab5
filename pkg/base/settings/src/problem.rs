//! Error messages about a document, written for the person who edits it.

use std::fmt;

use crate::source_text::Place;

/// An error in one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Dotted path of the setting; empty if the error concerns the whole document.
    pub path: String,
    /// Location in the document, if the setting is in one.
    pub place: Option<Place>,
    /// What is wrong, and what is accepted.
    pub message: String,
}

impl Problem {
    /// Creates a problem of the setting at `path`.
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            place: None,
            message: message.into(),
        }
    }

    /// Returns the problem with a location.
    #[must_use]
    pub fn at(mut self, place: Place) -> Self {
        self.place = Some(place);
        self
    }

    /// Returns location, path and message on one line, for a log.
    pub fn summary(&self) -> String {
        let mut text = String::new();
        if let Some(place) = &self.place {
            text.push_str(&format!("{place}: "));
        }
        if !self.path.is_empty() {
            text.push_str(&format!("{}: ", self.path));
        }
        text.push_str(&self.message);
        text
    }
}

/// All problems of a document, in document order.
///
/// The `Display` output is for users. It shows each problem with file, line, column, key and
/// message, and the source line with carets under the faulty part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(Vec<Problem>);

impl Problems {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a problem.
    pub fn push(&mut self, problem: Problem) {
        self.0.push(problem);
    }

    /// Returns whether there are no problems.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds problems that a later check found. Skips settings that have a problem already: a value
    /// that does not fit is reported once. Also skips list items with a problem inside, because the
    /// later check saw them without the faulty value.
    pub fn add_further(&mut self, problems: impl IntoIterator<Item = Problem>) {
        let is_known = |path: &str| {
            let mut below = self
                .0
                .iter()
                .filter_map(|known| known.path.strip_prefix(path));
            below.any(|rest| rest.is_empty() || path.ends_with(']'))
        };
        let mut further: Vec<_> = problems
            .into_iter()
            .filter(|problem| !is_known(&problem.path))
            .collect();
        self.0.append(&mut further);
    }

    /// Returns the problems in document order.
    pub fn iter(&self) -> std::slice::Iter<'_, Problem> {
        self.0.iter()
    }

    /// Returns `Ok(value)` if there are no problems.
    ///
    /// # Errors
    ///
    /// The problems, sorted by location and without duplicates.
    pub fn or<T>(mut self, value: T) -> Result<T, Self> {
        if self.0.is_empty() {
            return Ok(value);
        }
        self.0.sort_by_key(|problem| {
            let place = problem.place.as_ref()?;
            Some((place.source.name().to_owned(), place.line, place.column))
        });
        self.0.dedup();
        Err(self)
    }

    /// Returns all problems on one line, for a log.
    pub fn summary(&self) -> String {
        let lines: Vec<_> = self.0.iter().map(Problem::summary).collect();
        lines.join("; ")
    }
}

impl From<Problem> for Problems {
    fn from(problem: Problem) -> Self {
        Self(vec![problem])
    }
}

impl Extend<Problem> for Problems {
    fn extend<I: IntoIterator<Item = Problem>>(&mut self, problems: I) {
        self.0.extend(problems);
    }
}

impl IntoIterator for Problems {
    type Item = Problem;
    type IntoIter = std::vec::IntoIter<Problem>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Problems {
    type Item = &'a Problem;
    type IntoIter = std::slice::Iter<'a, Problem>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            f.write_str(&problem.summary())?;
            if let Some(place) = &problem.place {
                write!(f, "\n{}", place.snippet().trim_end_matches('\n'))?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}
