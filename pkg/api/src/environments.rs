//! The names by which `separate_environments` tells the environments of a tenant apart.

/// The label of series, and the query parameter of pages and of the API.
pub const LABEL: &str = "environment";

/// The resource attribute in its current and its former spelling. The first one with text counts.
pub const ATTRIBUTES: [&str; 2] = ["deployment.environment.name", "deployment.environment"];
