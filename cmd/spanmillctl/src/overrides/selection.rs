//! Selects tenants by plan, pattern, list and percentage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use api::tenants::{MissingNode, TenantResponse, TenantsResponse};
use clap::builder::NonEmptyStringValueParser;
use model::TenantId;
use xxhash_rust::xxh3::xxh3_64;

use super::report::some_of;
use crate::api_client::{ApiClient, Request, path};

/// Appended to a table, to see whether the reader gets to its end.
const LAST_ROW: &str = "end";

/// The conditions for tenants. A tenant has to meet all of them.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Many tenants")]
pub(super) struct Selection {
    /// Select all tenants
    #[arg(long)]
    all_tenants: bool,

    /// Select the tenants that have this plan
    #[arg(long, value_name = "PLAN", value_parser = NonEmptyStringValueParser::new())]
    pub(super) on_plan: Option<String>,

    /// Select the tenants whose whole id matches, such as 'team-*'. A * stands for any text
    #[arg(long, value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    matching: Option<String>,

    /// Select these tenants, separated by commas
    #[arg(long, value_name = "IDS", conflicts_with = "tenants_file")]
    tenants: Option<String>,

    /// Select the tenants in a file: one on each line, or the column `tenant` of a table in CSV
    #[arg(long, value_name = "FILE")]
    tenants_file: Option<PathBuf>,

    /// Select about this percentage of them. A higher one includes the tenants of a lower one
    #[arg(long, value_parser = parse_percent)]
    percent: Option<u64>,
}

/// All pages of the list of tenants.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) tenants: BTreeMap<String, TenantResponse>,
    pub(super) missing: Vec<MissingNode>,
}

impl Selection {
    /// Returns whether the command is for many tenants.
    pub(super) fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Returns whether the only condition is `--all-tenants`.
    pub(super) fn is_everything(&self) -> bool {
        *self
            == Self {
                all_tenants: true,
                ..Self::default()
            }
    }

    /// Returns the selected ids. Rejects an empty result, and a list with unknown tenants.
    pub(super) fn resolve(&self, listing: &Listing) -> anyhow::Result<BTreeSet<String>> {
        let mut ids = match (&self.tenants, &self.tenants_file) {
            (Some(text), _) => parse_list(text).context("--tenants")?,
            (None, Some(file)) => {
                let text = settings::read_text(file)?;
                let list = tenant_column(&text, listing).unwrap_or(text);
                parse_list(&list).with_context(|| file.display().to_string())?
            }
            (None, None) => listing.tenants.keys().cloned().collect(),
        };
        let unknown = Vec::from_iter(ids.iter().filter(|id| !listing.tenants.contains_key(*id)));
        ensure!(
            unknown.is_empty(),
            "these tenants are unknown or deleted: {}. Check their letter case, or remove them from the list",
            some_of(&unknown)
        );
        ids.retain(|id| self.matches(id, listing));
        ensure!(
            !ids.is_empty(),
            "no tenant is selected; \"spanmillctl tenants\" lists their ids and plans"
        );
        Ok(ids)
    }

    /// Returns whether a tenant exists, and meets the conditions other than the list.
    pub(super) fn matches(&self, id: &str, listing: &Listing) -> bool {
        let Some(status) = listing.tenants.get(id) else {
            return false;
        };
        let has_plan = |plan: &str| status.plan.as_deref() == Some(plan.trim());
        self.on_plan.as_deref().is_none_or(has_plan)
            && self
                .matching
                .as_deref()
                .is_none_or(|it| matches_pattern(it.trim(), id))
            && self
                .percent
                .is_none_or(|percent| xxh3_64(id.as_bytes()) % 100 < percent)
    }
}

impl Listing {
    /// Reads the tenants that are not deleted.
    pub(super) async fn read(client: &ApiClient) -> anyhow::Result<Self> {
        Self::in_state(client, "").await
    }

    /// Reads the tenants in a state.
    pub(super) async fn in_state(client: &ApiClient, state: &str) -> anyhow::Result<Self> {
        let (mut listing, mut next) = (Self::default(), Some(String::new()));
        while let Some(after) = next {
            let query = [("limit", "1000"), ("state", state), ("after", &after)];
            let request = Request::operator(&path("/api/v1/tenants", &query)?);
            let page: TenantsResponse = client.send(&request).await?.parse()?;
            listing
                .tenants
                .extend(page.tenants.into_iter().map(|it| (it.tenant.clone(), it)));
            MissingNode::add(&mut listing.missing, page.missing);
            next = page.next;
        }
        Ok(listing)
    }
}

fn parse_percent(text: &str) -> Result<u64, &'static str> {
    let number = text.trim().trim_end_matches(['%', ' ']).parse().ok();
    number
        .filter(|it| (1..=100).contains(it))
        .ok_or("must be a whole number from 1 to 100")
}

/// Returns the cells below the heading `tenant`, one on each line; `None` if the text is no such table.
fn tenant_column(text: &str, listing: &Listing) -> Option<String> {
    let mut table = text.trim_start_matches('\u{feff}');
    let mut has_title = false;
    loop {
        let (line, rest) = table.split_once(['\n', '\r']).unwrap_or((table, ""));
        // The first column of the heading can have the name #.
        let after_hash = line.strip_prefix('#');
        let is_comment = after_hash.is_some_and(|it| !it.starts_with([',', ';', '\t']));
        if !is_comment && !line.trim().is_empty() {
            let cells = line
                .split([',', ';', '\t'])
                .map(|it| it.trim_matches([' ', '"']));
            let cells = Vec::from_iter(cells);
            // Below other lines, this word alone is rather an id in a list.
            if cells.iter().any(|it| it.eq_ignore_ascii_case("tenant"))
                && (cells.len() > 1 || !has_title)
            {
                return column_below(line, table, listing);
            }
            // Spreadsheets put titles and `sep=;` above the heading. A line with a tenant must not be skipped.
            if line
                .split([',', ';', '\t', ' ', '"'])
                .any(|it| listing.tenants.contains_key(it))
            {
                return None;
            }
            has_title = true;
        }
        table = Some(rest).filter(|it| !it.is_empty())?;
    }
}

/// Returns the column `tenant` of a table that starts with the line `heading`.
fn column_below(heading: &str, table: &str, listing: &Listing) -> Option<String> {
    // With semicolons or tabs, a comma can be part of a number.
    let separator = [b'\t', b';']
        .into_iter()
        .find(|it| heading.as_bytes().contains(it));
    let separator = separator.unwrap_or(b',');
    let table = without_spaces_before_quotes(table, separator.into()) + "\n" + LAST_ROW;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .flexible(true)
        .from_reader(table.as_bytes());
    let is_known = |id: &str| listing.tenants.contains_key(id);
    let mut headings = reader.headers().ok()?.iter().map(str::trim);
    let column = headings.position(|it| it.eq_ignore_ascii_case("tenant") && !is_known(it))?;
    let mut rows = reader.records().collect::<Result<Vec<_>, _>>().ok()?;
    // A quotation mark that is not closed hides all later rows. As a plain list, the text gets an error instead.
    let starts = rows
        .iter()
        .map(|row| usize::try_from(row.position()?.byte()).ok());
    let starts: Vec<_> = starts.collect::<Option<_>>()?;
    rows.pop().filter(|row| row.as_slice() == LAST_ROW)?;
    // Any later mark can seem to close it, so a cell with several lines must be quoted as a whole.
    for (row, (start, end)) in rows.iter().zip(starts.iter().zip(starts.iter().skip(1))) {
        let typed = table.get(*start..*end)?;
        let is_quoted = |cell: &str| typed.contains(&format!("\"{}\"", cell.replace('"', "\"\"")));
        let mut long = row.iter().filter(|cell| cell.contains(['\n', '\r']));
        if !long.all(|cell| is_quoted(cell) || is_quoted(cell.trim_end_matches(' '))) {
            return None;
        }
    }
    // A row can start with a number such as #4711, so a comment needs a space.
    let rows = rows.iter().filter(|row| {
        let start = row
            .position()
            .and_then(|it| table.get(usize::try_from(it.byte()).ok()?..));
        !start.is_some_and(|it| it.trim_start_matches(['\n', '\r']).starts_with("# "))
    });
    // The report of usage has an apostrophe before ids such as 007.
    let ids = rows.filter_map(|row| row.get(column)).map(str::trim);
    let ids = ids.map(|id| {
        id.strip_prefix('\'')
            .filter(|_| !is_known(id))
            .unwrap_or(id)
    });
    Some(Vec::from_iter(ids).join("\n"))
}

/// Removes the spaces before a quoted cell, because the reader would take its quotation marks for text.
fn without_spaces_before_quotes(table: &str, separator: char) -> String {
    let pieces = table.split('"').map(|piece| {
        let trimmed = piece.trim_end_matches(' ');
        match trimmed.ends_with([separator, '\n', '\r']) {
            true => trimmed,
            false => piece,
        }
    });
    Vec::from_iter(pieces).join("\"")
}

/// Parses ids as editors and spreadsheets save them. No id can contain one of the separators.
fn parse_list(text: &str) -> anyhow::Result<BTreeSet<String>> {
    let lines = text
        .split(['\n', '\r'])
        .filter_map(|line| line.split('#').next())
        .map(|line| {
            line.trim_start_matches([' ', '\u{feff}'])
                .trim_start_matches("- ")
        });
    lines
        .flat_map(|line| line.split(|it: char| it.is_whitespace() || ",;[]\"\u{feff}".contains(it)))
        .filter(|id| !id.is_empty())
        .map(|id| {
            Ok(TenantId::parse(id)
                .with_context(|| format!("{id:?}"))?
                .to_string())
        })
        .collect()
}

fn matches_pattern(pattern: &str, id: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return pattern == id;
    };
    id.strip_prefix(first)
        .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn saved_lists_work_like_clean_ones() {
        let saved = parse_list("\u{feff}a\r\n\r\n\"b\";c,,\ta # x\rd");
        assert_eq!(Vec::from_iter(saved.unwrap()), ["a", "b", "c", "d"]);
        assert_eq!(parse_list("a b/c").unwrap_err().to_string(), "\"b/c\"");
    }

    #[test]
    fn tables_and_lists_of_other_programs_select_their_ids() {
        for text in [
            "tenant,spans\r\n'007,5\r\na,6\r\n",
            "\u{feff}Price;\"Tenant\"\r\n1,5;007\r\n;\r\n\"x;\ny\";\"a\"",
            "TENANT\n007\na",
            "# Orders, by date\n\norder,tenant\n#4711,007\n# paid,b\n#4712, \"a\"",
            "#;tenant\r1;007\r2;a",
            "sep=;\nprice;tenant\n1,5;007\n2;a",
            "Orders of März,\n,\norder,tenant\n1,007\n2,a",
            "item,tenant\n5\" disk,007\ndisk,a",
            "name, note, tenant\r\n# x,y,b\r\nx, \"b, c\", 007\r\n\"# 1\",,a",
            "[\"007\", \"a\"]",
            "\u{feff}- 007\n  - a",
        ] {
            let list = tenant_column(text, &Listing::default());
            let ids = parse_list(list.as_deref().unwrap_or(text)).unwrap();
            assert_eq!(Vec::from_iter(ids), ["007", "a"], "{text}");
        }
    }

    #[test]
    fn line_above_a_heading_hides_no_tenant() {
        let listing = Listing {
            tenants: [("a".to_owned(), TenantResponse::default())].into(),
            missing: Vec::new(),
        };
        for text in ["1,a\norder,tenant\n2,b", "typo\ntenant\na"] {
            assert_eq!(tenant_column(text, &listing), None, "{text}");
        }
    }

    #[test]
    fn quotation_mark_that_is_not_closed_hides_no_row() {
        let column =
            |rows: &str| tenant_column(&format!("item,tenant\n{rows}"), &Listing::default());
        assert_eq!(column("5\" disk,a\n\"x,b\ny,c"), None);
        assert_eq!(column("\"x,b\ny,c\n\"z\",a"), None);
        assert_eq!(column("\"x,b\n5\" disk,c"), None);
        assert_eq!(column("\"x,b\ny,c\n\"z,a"), None);
        assert_eq!(column("\"x\n\"\"y\"\"\" ,c").unwrap(), "c");
        assert_eq!(column("\"x\ny\",c\n5\" disk,a").unwrap(), "c\na");
    }

    #[test]
    fn higher_percentage_includes_the_lower_one() {
        let tenants = (0..2_000).map(|it| (format!("t{it}"), TenantResponse::default()));
        let listing = Listing {
            tenants: tenants.collect(),
            missing: Vec::new(),
        };
        let [few, half, all] = [10, 50, 100].map(|percent| {
            let selection = Selection {
                percent: Some(percent),
                ..Selection::default()
            };
            selection.resolve(&listing).unwrap()
        });
        assert!(few.is_subset(&half) && (140..260).contains(&few.len()));
        assert_eq!(all.len(), 2_000);
    }

    #[test]
    fn forall_patterns_matching_equals_backtracking() {
        fn model(pattern: &[u8], id: &[u8]) -> bool {
            match pattern {
                [] => id.is_empty(),
                [b'*', rest @ ..] => (0..=id.len()).any(|skip| model(rest, &id[skip..])),
                [first, rest @ ..] => id.first() == Some(first) && model(rest, &id[1..]),
            }
        }
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let [pattern, id] = [3, 2].map(|letters| {
                let length = random.random_range(0..6);
                String::from_iter(
                    (0..length).map(|_| ['a', 'b', '*'][random.random_range(0..letters)]),
                )
            });
            assert_eq!(
                matches_pattern(&pattern, &id),
                model(pattern.as_bytes(), id.as_bytes()),
                "{pattern} {id}"
            );
        }
    }
}
