//! The property that the fuzz target and the corpus test check: a query is rejected, or its printed
//! form parses to the same tree.

/// Parses the bytes as a query and as a field.
pub(crate) fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    _ = spanmill_query_syntax::ast::Attribute::parse(&text);
    match spanmill_query_syntax::parse(&text) {
        Ok(query) => {
            let printed = query.to_string();
            let parsed = spanmill_query_syntax::parse(&printed);
            assert!(
                parsed.as_ref() == Ok(&query),
                "{text:?} is printed as {printed:?}"
            );
        }
        Err(error) => assert!(error.line > 0 && !error.excerpt().is_empty()),
    }
}
