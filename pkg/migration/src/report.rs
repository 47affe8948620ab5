//! The report of a conversion: what happened to each setting.

use std::fmt;

/// The calls and edges that the service graph gains without `compatibility: tempo`.
pub(crate) const ACCURATE_EDGES: &str = "calls that only one side reports (to a service that is down \
    or hangs, or to an external API), edges by span links and between spans of any kind";

/// The result of converting a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The new configuration has an equivalent.
    Converted,
    /// The setting does not affect the series.
    NotNeeded,
    /// The series may differ, or depend on the version of the old program.
    Differs,
    /// There is no equivalent, and a person must act.
    ToDo,
}

/// One line of a report.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// The result of the conversion.
    pub outcome: Outcome,
    /// The line in the original file; `None` for a note about the whole file.
    pub line: Option<u32>,
    /// The path of the setting, or a topic.
    pub subject: String,
    /// The new setting, the reason, or what to do.
    pub message: String,
}

/// All notes of a conversion. `Display` groups them by outcome, with the tasks last.
#[derive(Debug, Default)]
pub struct Report {
    pub(crate) notes: Vec<Note>,
}

impl Note {
    pub(crate) fn new(
        outcome: Outcome,
        line: Option<u32>,
        of: &str,
        message: impl Into<String>,
    ) -> Self {
        Self {
            outcome,
            line,
            subject: of.to_owned(),
            message: message.into(),
        }
    }
}

impl Report {
    /// Returns the notes, ordered by outcome and line.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Adds a note that belongs to no line of the file.
    pub(crate) fn general(&mut self, outcome: Outcome, subject: &str, message: impl Into<String>) {
        self.notes.push(Note::new(outcome, None, subject, message));
    }

    pub(crate) fn sort(&mut self) {
        self.notes.sort();
        self.notes.dedup();
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for notes in self.notes.chunk_by(|a, b| a.outcome == b.outcome) {
            let title = match notes.first().map(|note| note.outcome) {
                Some(Outcome::Converted) => "Converted",
                Some(Outcome::NotNeeded) => "Not needed",
                Some(Outcome::Differs) => "Differences",
                Some(Outcome::ToDo) | None => "To do",
            };
            writeln!(f, "{title} ({}):", notes.len())?;
            for note in notes {
                let line = note.line.map(|line| format!("line {line}: "));
                let line = line.unwrap_or_default();
                let text = format!("{line}{}: {}", note.subject, note.message);
                // Keys come from the file, and must not control the terminal.
                writeln!(f, "  {}", text.replace(char::is_control, "\u{fffd}"))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
