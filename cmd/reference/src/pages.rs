//! Generates the pages in `docs/reference`, and the generated parts of other pages.

use std::path::Path;

use anyhow::Context;

use crate::configuration_page::configuration_page;
use crate::metrics_page::metrics_page;
use crate::own_settings_page::own_settings_page;
use crate::schemas::{configuration_schema, runtime_file_schema};

/// The action for generated pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Write them to `docs`.
    Write,
    /// Compare them with the files in `docs`.
    Check,
}

/// A generated page: its path below `docs`, and its text.
type Page = (&'static str, String);

/// Returns all pages of the workspace at `root`.
///
/// # Errors
///
/// If a schema cannot be written as text, or a partly generated page cannot be read.
pub(crate) fn all(root: &Path) -> anyhow::Result<Vec<Page>> {
    let text = |schema| -> anyhow::Result<String> {
        let text = serde_json::to_string_pretty(&schema).context("cannot write the schema")?;
        Ok(text + "\n")
    };
    let own_settings = "tenants/own-settings.md";
    let with_table = std::fs::read_to_string(root.join("docs").join(own_settings))
        .map_err(anyhow::Error::from)
        .and_then(|page| own_settings_page(&page))
        .with_context(|| format!("cannot update docs/{own_settings}"))?;
    Ok(vec![
        ("reference/configuration.md", configuration_page()),
        (
            "reference/configuration.schema.json",
            text(configuration_schema())?,
        ),
        ("reference/metrics.md", metrics_page()),
        (
            "reference/openapi.json",
            http_api::openapi::DESCRIPTION.clone(),
        ),
        (
            "reference/overrides.schema.json",
            text(runtime_file_schema())?,
        ),
        (own_settings, with_table),
    ])
}

/// Writes pages to the workspace at `root`, or compares them with the files there. Returns the names of
/// pages that were out of date.
///
/// # Errors
///
/// If a page cannot be written.
pub(crate) fn update(
    root: &Path,
    pages: Vec<Page>,
    task: Task,
) -> anyhow::Result<Vec<&'static str>> {
    let mut stale = Vec::new();
    for (name, text) in pages {
        let path = root.join("docs").join(name);
        if std::fs::read(&path).is_ok_and(|current| current == text.as_bytes()) {
            continue;
        }
        stale.push(name);
        if task == Task::Write {
            std::fs::write(&path, text)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(stale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_that_are_out_of_date_are_found_and_updated() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("docs");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("b.md"), "new").unwrap();
        std::fs::write(directory.join("c.md"), "old").unwrap();

        let pages = || {
            ["a.md", "b.md", "c.md"]
                .map(|name| (name, "new".to_owned()))
                .to_vec()
        };
        let update = |task| update(root.path(), pages(), task).unwrap();
        assert_eq!(update(Task::Check), ["a.md", "c.md"]);
        assert_eq!(update(Task::Write), ["a.md", "c.md"]);
        assert_eq!(update(Task::Check), [""; 0]);
        let page = std::fs::read_to_string(directory.join("c.md")).unwrap();
        assert_eq!(page, "new");
    }
}
