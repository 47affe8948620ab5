//! `spanmillctl tenant delete`: removes a tenant and all its data.

use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

use anyhow::bail;
use api::tenants::{DeletionRequest, DeletionResponse};
use model::TenantId;
use reqwest::Method;
use tokio::time::timeout;

use crate::api_client::{ApiClient, Request, is_not_found};
use crate::options::{Output, TenantArgument};

/// Added to the usual timeout, because a deletion takes up to a minute.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(35);

/// Timeout for the question whether the tenant is known. A node that hangs must not hold up the deletion.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Deletes a tenant with all its data, on all nodes of a cluster
///
/// All its series end with a staleness marker. Destinations have 30 seconds to accept the last samples.
/// Then spanmill removes the tenant's series, spool, saved state, metrics, and the settings of both
/// APIs with their history, even if samples are undelivered. This cannot be undone, except that
/// `spanmillctl backup restore-tenant` brings back the settings. Requests of the tenant are rejected until
/// `spanmillctl tenant allow`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) tenant: TenantArgument,

    /// Confirm the deletion
    #[arg(long)]
    yes: bool,
}

/// Runs the command and returns the text to print.
pub(super) async fn run(args: &Args, output: Output, client: &ApiClient) -> anyhow::Result<String> {
    let (tenant, url) = (client.tenant().await?.to_string(), client.server());
    if !args.yes {
        bail!(
            "this permanently deletes all data of tenant {tenant} at {url} and in its cluster. Add \
             --yes to confirm"
        );
    }
    let warning = Box::pin(warning(client, &tenant)).await;
    let request =
        Request::operator(&format!("/api/v1/tenants/{tenant}/delete")).extra_timeout(EXTRA_TIMEOUT);
    let request = request.json(Method::POST, &DeletionRequest { tenant })?;
    let response = client.send(&request).await?;
    if let Some(warning) = warning {
        // To stderr, because stdout can be JSON.
        let _ = writeln!(std::io::stderr(), "warning: {warning}");
    }
    output.format(&response, text)
}

/// Returns the warning for a tenant that the server does not know.
async fn warning(client: &ApiClient, tenant: &str) -> Option<String> {
    let request = Request::operator(&format!("/api/v1/tenants/{tenant}"));
    let error = timeout(LOOK_UP_TIMEOUT, client.send(&request))
        .await
        .ok()?
        .err()?;
    (is_not_found(&error) && tenant != TenantId::single().as_str())
        .then(|| format!("The tenant {tenant} is unknown, or was deleted before. Check its id."))
}

fn text(response: &DeletionResponse) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = writeln!(
        text,
        "{}: {} series ended, {} samples not delivered after {:.1} s",
        response.tenant,
        response.series_ended,
        response.undelivered_samples,
        response.waited_seconds
    );
    if !response.nodes.is_empty() {
        let _ = writeln!(text, "on the nodes {}", response.nodes.join(", "));
    }
    let _ = writeln!(text, "removed: {}", response.removed.join(", "));
    let tenant = &response.tenant;
    let _ = match response.is_refused {
        true => writeln!(
            text,
            "its requests are rejected until \"spanmillctl tenant allow --tenant {tenant}\""
        ),
        false => writeln!(text, "its next span starts it again, with counters at 0"),
    };
    for left in &response.left {
        let _ = writeln!(text, "left: {} ({})", left.what, left.why);
    }
    text
}

#[cfg(test)]
mod tests {
    use api::tenants::NotRemoved;

    use super::*;

    #[test]
    fn output_lists_what_was_removed_and_what_is_left() {
        let response = DeletionResponse {
            tenant: "acme".to_owned(),
            nodes: vec!["g1".to_owned(), "g2".to_owned()],
            series_ended: 17,
            waited_seconds: 0.04,
            undelivered_samples: 2,
            is_refused: true,
            removed: vec!["spool".to_owned(), "saved state".to_owned()],
            left: vec![NotRemoved {
                what: "its entry".to_owned(),
                why: "it is yours".to_owned(),
            }],
        };
        let want = "acme: 17 series ended, 2 samples not delivered after 0.0 s\n\
                    on the nodes g1, g2\n\
                    removed: spool, saved state\n\
                    its requests are rejected until \"spanmillctl tenant allow --tenant acme\"\n\
                    left: its entry (it is yours)\n";
        assert_eq!(text(&response), want);
        let response = DeletionResponse {
            is_refused: false,
            ..response
        };
        assert!(text(&response).contains("\nits next span starts it again, with counters at 0\n"));
    }
}
