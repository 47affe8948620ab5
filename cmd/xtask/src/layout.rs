//! Checks the layout rules of CONTRIBUTING.md: dependencies between crates and between the modules of
//! large crates, the length and location of files, and the targets of log lines.

use std::fmt;
use std::path::Path;

mod crates;
mod files;
mod layers;
mod log_targets;

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    /// The file, relative to the workspace.
    pub(crate) file: String,
    /// The short name of the rule.
    pub(crate) rule: &'static str,
    /// The problem and what to do about it.
    pub(crate) problem: String,
}

impl Violation {
    pub(crate) fn new(file: &str, rule: &'static str, problem: String) -> Self {
        let file = file.to_owned();
        Self {
            file,
            rule,
            problem,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.file, self.rule, self.problem)
    }
}

/// Checks all layout rules for the workspace at `root`.
///
/// # Errors
///
/// If files or the output of `cargo metadata` cannot be read.
pub(crate) fn check(root: &Path) -> anyhow::Result<Vec<Violation>> {
    let mut violations = crates::check(root)?;
    violations.extend(files::check(root)?);
    violations.extend(layers::check(root)?);
    violations.extend(log_targets::check(root)?);
    violations.sort();
    Ok(violations)
}

#[cfg(test)]
mod tests;
