//! The names by which `separate_environments` tells the environments of a tenant apart.

/// The label of series, and the query parameter of pages and of the API.
pub const LABEL: &str = "environment";

/// The resource attribute in its current and its former spelling. The first one with text or an integer counts.
pub const ATTRIBUTES: [&str; 2] = ["deployment.environment.name", "deployment.environment"];

/// The number of characters that each end of a shortened name keeps.
const KEPT_CHARS: usize = 32;

/// Replaces the middle of a long name by `…`, for pages and messages.
pub fn shortened(name: &str) -> String {
    let length = name.chars().count();
    if length <= 2 * KEPT_CHARS {
        return name.to_owned();
    }
    let (head, tail) = (
        name.chars().take(KEPT_CHARS),
        name.chars().skip(length - KEPT_CHARS),
    );
    head.chain(['…']).chain(tail).collect()
}

/// Joins shortened names with commas.
pub(crate) fn listed(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|name| shortened(name))).join(", ")
}
