//! Sends changes for many tenants, and summarizes their results.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::process::ExitCode;

use api::overrides::ChangeResponse;
use serde::Serialize;

use super::change_text;
use crate::api_client::{ApiClient, Request, for_each};
use crate::options::Output;
use crate::text_table::{printable, progress};

/// The number of tenants between two lines of progress.
pub(super) const BATCH: usize = 50;

/// The number of tenants that a line names.
const NAMED: usize = 10;

/// The fields of requests that older nodes reject.
const NEWER_FIELDS: &[&str] = &["name", "skip_preview", "extends", "add", "remove"];

/// The outcome of a command for many tenants. This is also its JSON.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) results: Vec<ChangeResponse>,
    /// The error or the new symptoms of each tenant that has any.
    pub(super) problems: BTreeMap<String, String>,
    pub(super) summary: Vec<String>,
    /// Whether the command has left something to do.
    pub(super) is_incomplete: bool,
}

impl Report {
    /// Sends a request for each tenant. Stops after a batch if more than `tolerated` tenants have problems.
    pub(super) async fn send(
        &mut self,
        client: &ApiClient,
        tenants: &[String],
        tolerated: usize,
        request: impl Fn(&str) -> anyhow::Result<Request>,
    ) {
        let mut sent = 0;
        for batch in tenants.chunks(BATCH) {
            self.send_batch(client, batch, &request).await;
            sent += batch.len();
            progress(&format!("  {sent} of {}", tenants.len()));
            if self.problems.len() > tolerated {
                return;
            }
        }
    }

    /// Sends a request for each tenant, without a line of progress.
    pub(super) async fn send_batch(
        &mut self,
        client: &ApiClient,
        tenants: &[String],
        request: impl Fn(&str) -> anyhow::Result<Request>,
    ) {
        let send = async |tenant: &&String| client.send(&request(tenant)?).await?.parse();
        for (tenant, result) in for_each(tenants, send).await {
            match result {
                Ok(response) => self.results.push(response),
                Err(error) => self.fail(tenant, &error),
            }
        }
    }

    /// Records a failed request.
    pub(super) fn fail(&mut self, tenant: &str, error: &anyhow::Error) {
        let mut text = format!("{error:#}");
        let is_unknown = |field: &&str| text.contains(&format!("unknown field `{field}`"));
        if NEWER_FIELDS.iter().any(is_unknown) {
            text =
                "the node is older than this command; name an upgraded one with --url".to_owned();
        }
        self.problems.insert(tenant.to_owned(), text);
        self.is_incomplete = true;
    }

    /// Returns the number of tenants with a new version.
    pub(super) fn stored(&self) -> usize {
        self.results.iter().filter(|it| it.stored).count()
    }

    /// Returns the text to print and the exit code. Tenants with the same result share a paragraph.
    pub(super) fn finish(&self, output: Output) -> anyhow::Result<(String, ExitCode)> {
        let code = ExitCode::from(u8::from(self.is_incomplete));
        if output.json {
            return Ok((serde_json::to_string_pretty(self)? + "\n", code));
        }
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for result in &self.results {
            let key = (!result.conflicts.is_empty(), change_text::details(result));
            groups.entry(key).or_default().push(result.tenant.as_str());
        }
        let mut text = String::new();
        for ((has_conflicts, details), tenants) in groups {
            let names = if has_conflicts {
                tenants.join(", ")
            } else {
                some_of(&tenants)
            };
            if !details.is_empty() {
                let _ = write!(text, "{names}:\n{details}");
            }
        }
        for (tenant, problem) in &self.problems {
            let lines = Vec::from_iter(problem.lines().map(printable));
            let _ = writeln!(text, "{tenant}: {}", lines.join("\n  "));
        }
        text.extend(self.summary.iter().map(|line| printable(line) + "\n"));
        Ok((text, code))
    }
}

/// Lists the first names, and counts the others.
pub(crate) fn some_of(names: &[impl AsRef<str>]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
