//! Selects the part of the graph that a URL asks for, and says which part it is.

use api::services::ServicesResponse;
use maud::{Markup, html};

use super::graph::Graph;
use super::groups::Group;
use super::{MapOptions, fold};
use crate::elements::name;
use crate::format::counted;
use crate::frame::Frame;

/// The content of the map.
pub(super) struct View<'a> {
    pub(super) graph: Graph<'a>,
    pub(super) part: Part<'a>,
    /// The number of edges of folded groups that are not drawn.
    left_out: usize,
    has_problems: bool,
}

/// The kinds of views.
#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    All,
    Problems,
    Groups,
    Group(&'a Group<'a>),
    Neighbors(&'a str),
}

impl<'a> View<'a> {
    pub(super) fn select(
        whole: &Graph<'a>,
        groups: &'a [Group<'a>],
        response: &ServicesResponse,
        options: &'a MapOptions,
    ) -> Self {
        let paths = fold::problem_paths(whole, &response.verdict.problems);
        let has_problems = !paths.nodes.is_empty();
        let focus = options.focus.as_deref().filter(|focus| !focus.is_empty());
        let member = options.group.as_deref().and_then(|name| whole.find(name));
        let open =
            member.and_then(|member| groups.iter().find(|group| group.members.contains(&member)));
        let view = options.view.as_deref();
        let (part, (graph, left_out)) = if let Some(focus) = focus {
            let mut graph = whole.clone();
            graph.focus(focus);
            (Part::Neighbors(focus), (graph, 0))
        } else if groups.is_empty() || view == Some("all") {
            (Part::All, (whole.clone(), 0))
        } else if has_problems && open.is_none() && view != Some("groups") {
            (Part::Problems, (paths, 0))
        } else {
            let folded = fold::folded(whole, groups, open, response.period_seconds);
            (open.map_or(Part::Groups, Part::Group), folded)
        };
        Self {
            graph,
            part,
            left_out,
            has_problems,
        }
    }

    pub(super) fn title(&self) -> Markup {
        html! {
            @match self.part {
                Part::Neighbors(focus) => { (name(focus)) " and its neighbors" }
                Part::Group(group) => { "Service map: " (name(&group.title)) }
                Part::All | Part::Problems | Part::Groups => "Service map",
            }
        }
    }

    /// Renders the links between the views of a large map.
    pub(super) fn switch(&self, frame: &Frame, services: usize, groups: usize) -> Markup {
        let link = |view: Option<&str>, is_current: bool, text: &str| {
            html! {
                a href=(frame.link("/").with_some("view", view)) aria-current=[is_current.then_some("page")] { (text) }
            }
        };
        html! {
            nav.map-views aria-label="Parts of the map" {
                @if self.has_problems { (link(None, matches!(self.part, Part::Problems), "Problems and their paths")) }
                (link(Some("groups"), matches!(self.part, Part::Groups), &counted(groups as u64, "group")))
                (link(Some("all"), matches!(self.part, Part::All), &format!("All {}", counted(services as u64, "service"))))
                span.dim {
                    @if matches!(self.part, Part::Groups) { "Select a group to unfold it. " }
                    @if self.left_out > 0 { "Not drawn: " (counted(self.left_out as u64, "more connection")) " between groups." }
                }
            }
        }
    }
}
