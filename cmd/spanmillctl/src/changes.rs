//! `spanmillctl changes`: lists the recent changes of all tenants.

use api::changes::{ChangesResponse, DEFAULT_LIMIT, MAX_LIMIT, RecentChange};
use api::overrides::ChangedLayer;

use crate::api_client::{ApiClient, Request};
use crate::options::Output;
use crate::overrides::change_text::{entry_changes, heading};
use crate::text_table::printable;

/// Lists the recent changes of all tenants and plans, newest first
///
/// A named change of many tenants is one entry. `spanmillctl overrides history` lists the changes of one tenant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of entries, at most 200
    #[arg(long, default_value_t = DEFAULT_LIMIT)]
    limit: usize,

    /// List only named changes and their undos
    #[arg(long)]
    named: bool,

    #[command(flatten)]
    output: Output,
}

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let path = format!("/api/v1/changes?limit={}&named={}", args.limit, args.named);
    let response = client.send(&Request::operator(&path)).await?;
    args.output.format(&response, text)
}

fn text(list: &ChangesResponse) -> String {
    let mut text = String::from_iter(list.entries.iter().map(entry));
    text.extend(
        list.warnings
            .iter()
            .map(|it| format!("warning: {}\n", printable(it))),
    );
    text += match (list.has_more, list.entries.len()) {
        (false, 0) => "no changes through the API\n",
        (false, _) => "",
        (true, ..MAX_LIMIT) => "(--limit shows older changes)\n",
        (true, _) => "(\"spanmillctl overrides history\" shows the older changes of a tenant)\n",
    };
    text
}

fn entry(change: &RecentChange) -> String {
    let names = change.tenants.join(", ");
    let mut line = match change.total {
        1 if change.plans == 1 => names,
        1 => format!("tenant {names}"),
        total if total > change.tenants.len() => {
            format!("{}, such as {names}", change.describe_total())
        }
        _ => format!("{}: {names}", change.describe_total()),
    };
    if change.entry.layer == ChangedLayer::Api {
        line += ", its own settings";
    }
    line.extend(change.describe_undone().map(|it| format!(" ({it})")));
    let changes = entry_changes(&change.entry);
    let example = change
        .tenants
        .first()
        .filter(|_| change.total > 1 && !changes.is_empty());
    line.extend(example.map(|it| format!("; for {it}:")));
    format!(
        "{}  {}\n{changes}",
        heading(&change.entry),
        printable(&line)
    )
}
