//! The verdict above the map: is something broken, and where does it start?

use api::problems::{Problem, ProblemKind, State};
use api::services::{ServiceSummary, ServicesResponse};
use maud::{Markup, html};

use super::text::{MAX_NAME_WIDTH, shortened};
use crate::elements::time_of_day;
use crate::format::counted;
use crate::frame::Frame;
use crate::links::{self, Link};

/// The number of problems, and of affected services of each, that the line names.
const MAX_NAMED: usize = 4;

/// Renders the state or the current problems, and the notices. `link` returns the target of a service's name,
/// given the environment of its problem.
pub(crate) fn line(
    frame: &Frame,
    response: &ServicesResponse,
    link: impl Fn(Option<&str>, &str) -> Link,
) -> Markup {
    let verdict = &response.verdict;
    let origin = |problem: &Problem| {
        html! {
            @if problem.service.is_empty() { (name("")) }
            @else { a href=(link(problem.environment.as_deref(), node_of(problem, response))) { (name(&problem.service)) } }
            (environment(frame, problem))
        }
    };
    let named = |problem: &Problem, service: &str| {
        let target = link(problem.environment.as_deref(), service);
        html! { a href=(target) { (name(service)) } }
    };
    html! {
        @match verdict.state {
            State::Problems => {}
            State::Ok => span.good { "✓ " (verdict.sentence()) },
            State::Unclear | State::CatchingUp => span.wait { (verdict.sentence()) },
            State::Unavailable | State::Idle | State::Learning => span.dim { (verdict.sentence()) },
        }
        @for problem in verdict.problems.iter().take(MAX_NAMED) {
            span.problem.(if problem.kind == ProblemKind::Slow { "wait" } else { "bad" }) {
                strong { (title(problem.kind)) ": " }
                (origin(problem))
                " since " (time_of_day(problem.since_ms)) (why(frame, problem, response))
                span.evidence {
                    " · " bdi { (problem.evidence) }
                    @for (place, service) in problem.affected.iter().take(MAX_NAMED).enumerate() {
                        @if place == 0 { " · affects " } @else { ", " }
                        (named(problem, service))
                    }
                    (more(problem.affected.len()))
                }
            }
        }
        (more(verdict.problems.len()))
        @for notice in verdict.notices.iter().take(MAX_NAMED) {
            span.problem.minor {
                span.tag title="Users do not feel it, so it raises no alert." { "Notice" } " "
                (change(notice.kind)) " " (origin(notice)) " since " (time_of_day(notice.since_ms))
                (why(frame, notice, response)) " · " bdi { (notice.evidence) }
            }
        }
        @if let Some(more @ 1..) = verdict.notices.len().checked_sub(MAX_NAMED) {
            span.problem.minor { (counted(more as u64, "more notice")) }
        }
    }
}

/// Renders the problems of the last hour, if the line does not name them all.
pub(super) fn last_hour(frame: &Frame, response: &ServicesResponse) -> Markup {
    let verdict = &response.verdict;
    let all: Vec<&Problem> = verdict.problems.iter().chain(&verdict.ended).collect();
    html! {
        div #map-problems data-live {
            @if all.len() > verdict.problems.len().min(MAX_NAMED) {
                h2 { (counted(all.len() as u64, "problem")) " in the last hour" }
                div.scroll { table.stacked {
                    thead { tr {
                        @for head in ["Service", "Problem", "Start", "End", "Evidence"] { th scope="col" { (head) } }
                    } }
                    tbody { @for problem in all { (row(frame, problem, response)) } }
                } }
            }
        }
    }
}

fn row(frame: &Frame, problem: &Problem, response: &ServicesResponse) -> Markup {
    let service = &problem.service;
    let page = frame.link_in(problem.environment.as_deref(), "/service");
    html! {
        tr {
            th scope="row" {
                @if service.is_empty() { (name(service)) }
                @else { a href=(page.with("name", node_of(problem, response))) { (name(service)) } }
                (environment(frame, problem))
            }
            td data-head="Problem" { (problem.kind.name()) (why(frame, problem, response)) }
            td data-head="Start" { (time_of_day(problem.since_ms)) }
            td data-head="End" {
                @if let Some(until_ms) = problem.until_ms { (time_of_day(until_ms)) } @else { "ongoing" }
            }
            td.sentence data-head="Evidence" { bdi { (problem.evidence) } }
        }
    }
}

/// Renders the environment of a problem, with a link to its map.
fn environment(frame: &Frame, problem: &Problem) -> Markup {
    html! {
        @if let Some(own) = &problem.environment { " in " a href=(frame.link_in(Some(own), "/")) { (name(own)) } }
    }
}

/// Returns the node that links lead to. A database server is no node, so its worst database stands for it.
fn node_of<'a>(problem: &'a Problem, response: &'a ServicesResponse) -> &'a str {
    let harm = |node: &ServiceSummary| match problem.kind {
        ProblemKind::Slow => node.requests.mean_seconds.unwrap_or_default(),
        _ => node.requests.errors_per_second,
    };
    let nodes = response.services.iter();
    let nodes = nodes.filter(|node| problem.is_at(&node.name));
    let is_named = |node: &ServiceSummary| node.name == problem.service;
    let worst = nodes.max_by(|a, b| {
        is_named(a)
            .cmp(&is_named(b))
            .then(harm(a).total_cmp(&harm(b)))
    });
    worst.map_or(&problem.service, |node| &node.name)
}

fn why(frame: &Frame, problem: &Problem, response: &ServicesResponse) -> Markup {
    let problem = Problem {
        service: node_of(problem, response).to_owned(),
        ..problem.clone()
    };
    html! { @if let Some(link) = links::why(frame, &problem) { " · " a.why href=(link) { "Why?" } } }
}

fn title(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Failing => "✕ Failing",
        ProblemKind::Down => "✕ Down",
        ProblemKind::Slow => "◷ Slow",
        ProblemKind::Silent => "✕ Silent",
    }
}

/// Returns the words before the service of a notice. "Failing" would sound like a problem.
fn change(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Failing | ProblemKind::Down => "More errors from",
        ProblemKind::Slow => "Slower answers from",
        ProblemKind::Silent => "No spans from",
    }
}

fn name(service: &str) -> Markup {
    html! { @if service.is_empty() { "all services" } @else { bdi { (shortened(service, MAX_NAME_WIDTH)) } } }
}

fn more(all: usize) -> Markup {
    html! { @if all > MAX_NAMED { " and " (all - MAX_NAMED) " more" } }
}
