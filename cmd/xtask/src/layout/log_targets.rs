//! Checks that log lines keep their released targets in crates whose names are not in log filters.
//!
//! A line's default target is its module's path. `RUST_LOG` and `log-level --component` select lines by prefixes of
//! targets, so a filter for the released prefix would miss such a line.

use std::path::Path;

use regex::Regex;

use super::Violation;
use crate::source_tree::{files, read, relative};

/// The sources of each such crate, and the prefix by which filters select its lines.
const PREFIXES: &[(&str, &str)] = &[("pkg/tenants/tenant-store/src", "spanmill_overrides")];

/// Checks those of the crates that the workspace at `root` has.
pub(super) fn check(root: &Path) -> anyhow::Result<Vec<Violation>> {
    let log_line = Regex::new(r"\b(?:trace|debug|info|warn|error|event|enabled)!\(\s*(target:)?")?;
    let constant = Regex::new(r#"const LOG_TARGET: &str =\s*"(\w*)"#)?;
    let mut violations = Vec::new();
    for (directory, prefix) in PREFIXES {
        let directory = root.join(directory);
        if !directory.is_dir() {
            continue;
        }
        for path in files(&directory, "snapshots")? {
            let text = read(&path)?;
            let mut report = |problem| {
                let file = relative(root, &path);
                violations.push(Violation::new(&file, "log targets", problem));
            };
            if log_line.captures_iter(&text).any(|it| it.get(1).is_none()) {
                report(format!(
                    "add `target: LOG_TARGET` to each log line, so that the filter {prefix} selects it"
                ));
            }
            let mut declared = constant.captures_iter(&text).filter_map(|it| it.get(1));
            if declared.any(|first_segment| first_segment.as_str() != *prefix) {
                report(format!("LOG_TARGET must start with {prefix}"));
            }
        }
    }
    Ok(violations)
}
