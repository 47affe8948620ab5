//! The names by which `separate_namespaces` tells services with one `service.name` apart.

/// The resource attribute. Only text that is not empty counts.
pub const ATTRIBUTE: &str = "service.namespace";

/// The character between a namespace and a name, as in the label `job`.
pub const SEPARATOR: char = '/';

/// Returns the name of a service in a namespace. Both can be empty.
pub fn qualified(namespace: &str, name: &str) -> String {
    match namespace.is_empty() || name.is_empty() {
        true => name.to_owned(),
        false => format!("{namespace}{SEPARATOR}{name}"),
    }
}
