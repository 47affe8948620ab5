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
    let is_integer = name.parse::<i64>().is_ok_and(|it| it.to_string() == name);
    let [current, former] = ATTRIBUTES.map(|key| match is_integer {
        true => format!("(resource.{key} =~ {pattern} || resource.{key} = {name})"),
        false => format!("resource.{key} =~ {pattern}"),
    });
    // As in series, the former spelling counts only if the current one names no environment.
    let key = ATTRIBUTES[0];
    format!(r#"({current} || ((resource.{key} = nil || resource.{key} =~ "\\s*") && {former}))"#)
}

/// Renders links to a page in each environment, and hints if environments or services are judged together.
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
    let shorten = |text: String, name: &String| text.replace(name, &shortened(name));
    let unknown = unknown.map(|text| verdict.environments.iter().fold(text, shorten));
    html! {
        div #environments data-live {
            @if selected.is_some() || !verdict.environments.is_empty() {
                nav.map-views aria-label="Environments" {
                    (link(None))
                    @for name in &verdict.environments { (link(Some(name))) }
                }
            }
            @for text in unknown.into_iter().chain(verdict.hints()) { p.notice { (text) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_covers_padded_text_and_integers_and_prefers_the_current_spelling() {
        let short = |name| {
            let text = condition(name).replace("resource.deployment.environment.name", "NEW");
            text.replace("resource.deployment.environment", "OLD")
        };
        assert_eq!(
            short("eu.1"),
            r#"(NEW =~ "\\s*eu\\.1\\s*" || ((NEW = nil || NEW =~ "\\s*") && OLD =~ "\\s*eu\\.1\\s*"))"#
        );
        assert_eq!(
            short("42"),
            r#"((NEW =~ "\\s*42\\s*" || NEW = 42) || ((NEW = nil || NEW =~ "\\s*") && (OLD =~ "\\s*42\\s*" || OLD = 42)))"#
        );
    }

    #[test]
    fn long_names_are_whole_only_in_links_and_for_commands() {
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
        let message = verdict.unknown_environment("other").unwrap();
        assert!(message.contains(&"ü".repeat(200)), "{message}");
    }
}
