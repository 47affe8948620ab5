//! Generates the table in `docs/tenants/own-settings.md`, which lists the settings that tenants may change.

use std::collections::BTreeMap;
use std::fmt::Write;

use anyhow::Context;
use tenant_config::marks::settable_by_tenants;

/// The lines before the rows of the table.
const HEAD: &str = "\
<!-- `make reference` makes this table from the types of the settings; do not edit it. -->

| Block | Settings that you can change |
|---|---|
";

/// Returns the page with the current rows in its table.
///
/// # Errors
///
/// If the page lacks the table.
pub(crate) fn own_settings_page(page: &str) -> anyhow::Result<String> {
    let (before, rest) = page
        .split_once(HEAD)
        .with_context(|| format!("the page lacks these lines:\n{HEAD}"))?;
    let mut keys_by_block = BTreeMap::<_, Vec<_>>::new();
    for path in settable_by_tenants() {
        let (block, key) = path.rsplit_once('.').unwrap_or(("", path));
        let keys = keys_by_block.entry(block).or_default();
        keys.push(format!("`{key}`"));
    }
    let mut text = format!("{before}{HEAD}");
    for (block, keys) in keys_by_block {
        let block = match block {
            "" => "top level".to_owned(),
            block => format!("`{block}`"),
        };
        writeln!(text, "| {block} | {} |", keys.join(", "))?;
    }
    let lines = rest.split_inclusive('\n');
    text.extend(lines.skip_while(|line| line.starts_with('|')));
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rows_of_the_table_are_replaced() {
        let page = own_settings_page(&format!("Before.\n{HEAD}| old |\n\n| other |\n")).unwrap();
        assert!(page.starts_with(&format!("Before.\n{HEAD}| top level | `forwarders`")));
        assert!(page.ends_with("` |\n\n| other |\n"), "{page}");
        assert!(!page.contains("| old |"), "{page}");
        assert_eq!(own_settings_page(&page).unwrap(), page);
        assert!(own_settings_page("No table.\n").is_err());
    }
}
