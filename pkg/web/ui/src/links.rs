//! Links between pages. Text from users is percent-encoded.

use std::fmt::Write as _;

use api::problems::Problem;

use crate::frame::{Frame, SpanAccess};

/// A path with query parameters.
#[derive(Clone, Debug)]
pub struct Link(String);

impl Link {
    /// A link to a path of this server, without parameters.
    pub fn to(path: &str) -> Self {
        Self(path.to_owned())
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.0.push(if self.0.contains('?') { '&' } else { '?' });
        self.0.push_str(key);
        self.0.push('=');
        self.0.push_str(&percent_encoded(value));
        self
    }

    /// Adds a query parameter if there is a value.
    #[must_use]
    pub fn with_some(self, key: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    /// The URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns the link to the causes of a problem; `None` if the viewer may not read spans.
pub(crate) fn why(frame: &Frame, problem: &Problem) -> Option<Link> {
    let until_ms = problem.until_ms.map(|until_ms| until_ms.to_string());
    let link = frame
        .link_in(problem.environment.as_deref(), "/why")
        .with("service", &problem.service)
        .with("kind", problem.kind.name())
        .with("since_ms", &problem.since_ms.to_string())
        .with_some("until_ms", until_ms.as_deref());
    (frame.spans != SpanAccess::Denied).then_some(link)
}

/// Percent-encodes every byte that has a meaning in a URL or a shell.
pub(crate) fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                encoded.push(char::from(byte));
            }
            // Writing to a string does not fail.
            other => drop(write!(encoded, "%{other:02X}")),
        }
    }
    encoded
}

impl maud::Render for Link {
    fn render_to(&self, buffer: &mut String) {
        self.0.as_str().render_to(buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_users_stays_one_parameter() {
        let link = Link::to("/service")
            .with("name", "a b/<c>&d=ü")
            .with_some("tenant", None);
        assert_eq!(link.as_str(), "/service?name=a%20b%2F%3Cc%3E%26d%3D%C3%BC");
        assert_eq!(
            link.with_some("tenant", Some("x"))
                .as_str()
                .matches('&')
                .count(),
            1
        );
    }
}
