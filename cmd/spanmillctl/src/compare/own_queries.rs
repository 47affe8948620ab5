//! Compares the results of the user's own queries.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{bail, ensure};

use super::Comparison;
use super::prometheus_api::Server;
use super::report::{Report, Row, series_name};

/// Reads a file of queries.
pub(super) fn read(file: &Path) -> anyhow::Result<Vec<String>> {
    let name = file.display();
    let queries = split(&settings::read_text(file)?);
    ensure!(
        !queries.is_empty(),
        "{name} has no queries: write one on each line"
    );
    Ok(queries)
}

/// Evaluates a query at the end of the range on both sides, and reports the differences.
pub(super) async fn compare(
    comparison: &Comparison,
    query: &str,
    report: &mut Report,
) -> anyhow::Result<()> {
    ensure!(
        query.contains("$selector")
            || comparison.a.selector.is_empty() && comparison.b.selector.is_empty(),
        "the query `{query}` does not use --selector-a and --selector-b: write $selector where \
         their matchers belong, as in sum(calls_total{{$selector}})"
    );
    let (a, b) = tokio::try_join!(
        evaluate(comparison, &comparison.a, query),
        evaluate(comparison, &comparison.b, query)
    )?;
    let title = query.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let names: BTreeSet<_> = a.keys().chain(b.keys()).collect();
    let rows = names.iter().map(|name| Row {
        name: (*name).clone(),
        a: a.get(*name).copied(),
        b: b.get(*name).copied(),
        ..Row::default()
    });
    let is_equal = |row: &Row| {
        row.a
            .zip(row.b)
            .is_some_and(|(a, b)| comparison.tolerance.allows(a, b))
    };
    let rows: Vec<_> = rows.filter(|row| !is_equal(row)).collect();
    if !rows.is_empty() {
        report.table(&title, names.len(), rows);
    } else if a.values().all(|value| value.is_nan()) {
        report.doubt(format!(
            "{title}: neither side returns a number. Check the query and --end."
        ));
    } else {
        report.paragraph(&format!("{title}: 0 of {} differ", names.len()));
    }
    Ok(())
}

/// Returns the values of a query by the name of their series. A native histogram has two values.
async fn evaluate(
    comparison: &Comparison,
    server: &Server,
    query: &str,
) -> anyhow::Result<BTreeMap<String, f64>> {
    // An empty matcher list would leave a comma behind, so it becomes one that selects everything.
    let matchers = match server.selector.is_empty() {
        true => r#"__any__="""#.to_owned(),
        false => server.selector.to_string(),
    };
    let range = format!("{}s", comparison.end - comparison.start);
    let expanded = query
        .replace("$range", &range)
        .replace("$selector", &matchers);
    let mut values = BTreeMap::new();
    for mut series in server.query(&expanded, comparison.end).await? {
        series
            .metric
            .retain(|name, _| !comparison.ignored_labels.contains(name));
        let name = series_name(&series.metric);
        let named = match (series.value, series.histogram) {
            (Some((_, value)), _) => vec![(name, value.0)],
            (None, Some((_, histogram))) => vec![
                (format!("count of {name}"), histogram.count.0),
                (format!("sum of {name}"), histogram.sum.0),
            ],
            (None, None) => bail!(
                "`{query}` returns a range of samples: apply a function to it, such as increase"
            ),
        };
        for (name, value) in named {
            *values.entry(name).or_default() += value;
        }
    }
    Ok(values)
}

/// Splits a text into queries. A line that is indented or closes a bracket continues a query.
fn split(text: &str) -> Vec<String> {
    let mut queries: Vec<String> = Vec::new();
    for line in text.trim_start_matches('\u{feff}').split(['\n', '\r']) {
        if line.trim().is_empty() || line.trim().starts_with('#') {
            continue;
        }
        match queries.last_mut() {
            // The line break stays, because it ends a comment.
            Some(query) if line.starts_with([' ', '\t', ')', '}']) => {
                query.push('\n');
                query.push_str(line.trim());
            }
            _ => queries.push(line.trim().to_owned()),
        }
    }
    queries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_have_a_byte_order_mark_comments_and_long_queries() {
        let text = "\u{feff}# calls\r\nup\r\n\r\nsum(\r\n  a # why\r\n)\r\n";
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into(), text.replace('\n', "").into_bytes(), utf16] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write::<_, Vec<u8>>(&file, bytes).unwrap();
            assert_eq!(read(file.path()).unwrap(), ["up", "sum(\na # why\n)"]);
        }
    }
}
