//! The environment variables that select proxies and credentials.

use std::collections::HashMap;
use std::fmt;

/// The prefixes and the suffix of the names of the variables that are used.
const PREFIXES: [&str; 6] = ["AWS_", "AZURE_", "GCE_", "GOOGLE_", "HOME", "IDENTITY_"];
const SUFFIX: &str = "_PROXY";

/// A copy of environment variables. It is an argument, so that tests can set them.
#[derive(Clone, Default, PartialEq)]
pub struct Environment(HashMap<String, String>);

impl Environment {
    /// Copies the variables of this process that are used and are valid UTF-8.
    pub fn of_process() -> Self {
        let is_used = |name: &str| {
            PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || name.to_uppercase().ends_with(SUFFIX)
        };
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| is_used(name))?;
            Some((name, value.into_string().ok()?))
        });
        Self(variables.collect())
    }

    /// Returns a variable, unless it is unset or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }
}

/// Does not print values, because many are secrets.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Environment({} variables)", self.0.len())
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Environment {
    fn from(variables: [(&str, &str); N]) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Self(variables.into_iter().map(owned).collect())
    }
}
