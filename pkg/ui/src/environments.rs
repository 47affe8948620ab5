//! The choice between the environments of a tenant.

use api::environments::{ATTRIBUTES, shortened};
use api::problems::Verdict;
use maud::{Markup, html};

use crate::frame::{Frame, Page};
use crate::prepared_queries::quoted;

/// Returns the TraceQL condition for the spans of an environment. Their attribute can be padded, or an integer.
pub fn condition(name: &str) -> String {
    let mut escaped = String::new();
    for char in name.chars() {
        if r"\.+*?()|[]{}^$".contains(char) {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    let pattern = quoted(&format!(r"\s*{escaped}\s*"));
    let mut cases = Vec::from(ATTRIBUTES.map(|key| format!("resource.{key} =~ {pattern}")));
    if name.parse::<i64>().is_ok_and(|it| it.to_string() == name) {
        cases.extend(ATTRIBUTES.map(|key| format!("resource.{key} = {name}")));
    }
    format!("({})", cases.join(" || "))
}

/// Renders links to a page in each environment, and the hint if some are judged together.
pub(crate) fn choice(frame: &Frame, page: Page, verdict: &Verdict) -> Markup {
    let selected = frame.environment.as_deref();
    let link = |name: Option<&str>| {
        html! {
            a href=(frame.link_in(name, page.path())) aria-current=[(name == selected).then_some("page")] {
                bdi { (shortened(name.unwrap_or("All environments"))) }
            }
        }
    };
    let unknown = selected.and_then(|name| verdict.unknown_environment(name));
    html! {
        div #environments data-live {
            @if selected.is_some() || !verdict.environments.is_empty() {
                nav.map-views aria-label="Environments" {
                    (link(None))
                    @for name in &verdict.environments { (link(Some(name))) }
                }
            }
            @for text in unknown.into_iter().chain(verdict.environment_hint()) { p.notice { (text) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_covers_padded_text_and_integers() {
        assert!(condition("eu.1").ends_with(r#".environment =~ "\\s*eu\\.1\\s*")"#));
        assert!(condition("42").ends_with(".environment = 42)"));
    }

    #[test]
    fn long_names_are_whole_only_in_links() {
        let frame = Frame {
            environment: Some("ü".repeat(100)),
            ..Frame::default()
        };
        let verdict = Verdict {
            state: api::problems::State::Ok,
            environments: vec!["ü".repeat(200)],
            mixed_environments: vec!["ü".repeat(300)],
            ..Verdict::default()
        };
        let html = choice(&frame, Page::Map, &verdict).into_string();
        assert!(html.contains(&"%C3%BC".repeat(200)), "{html}");
        assert!(!html.contains(&"ü".repeat(33)), "{html}");
    }
}
