//! The choice between the environments of a tenant.

use api::environments::ATTRIBUTES;
use api::problems::Verdict;
use maud::{Markup, html};

use crate::frame::{Frame, Page};
use crate::prepared_queries::quoted;

/// Returns the TraceQL condition for the spans of an environment.
pub fn condition(name: &str) -> String {
    let ([current, former], name) = (ATTRIBUTES, quoted(name));
    format!("(resource.{current} = {name} || resource.{former} = {name})")
}

/// Renders links to a page in each environment, and the hint if some are judged together.
pub(crate) fn choice(frame: &Frame, page: Page, verdict: &Verdict) -> Markup {
    let selected = frame.environment.as_deref();
    let link = |name: Option<&str>| {
        html! {
            a href=(frame.link_in(name, page.path())) aria-current=[(name == selected).then_some("page")] {
                bdi { (name.unwrap_or("All environments")) }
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
