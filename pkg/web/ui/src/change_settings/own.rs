//! The form with which a tenant changes its own settings. It has no history, because that names operators.
//!
//! It works without a script, which only adds buttons for the suggested attributes.

mod control;

use std::collections::BTreeMap;

use api::overrides::{ChangeResponse, OverridesResponse, SettingChange};
use maud::{Markup, html};
use serde_json::{Map, Value};

pub use self::control::{Choice, Control, Editor, Scope};
use self::control::{Notes, described};
use super::{Input, Outcome, comment, current_settings, is_fine, yaml_field};
use crate::elements::name;
use crate::frame::{Frame, Page};
use crate::tenants::tenant_link;

/// The path of the page, and the target of the form.
pub const PATH: &str = "/own-settings";

const EXAMPLE: &str = "metrics_generator.processor.span_metrics.dimensions: [http.request.method]";

/// The first interval at which the page fetches the suggested attributes. The script lengthens it once they are stable.
const REFRESH_SECONDS: u32 = 5;

/// The number of sections that are open even if the tenant has set nothing in them.
const OPEN_SECTIONS: usize = 2;

/// The content of the form.
#[derive(Clone, Debug)]
pub struct Form {
    /// The version of the tenant's own settings, or the reason why they cannot be read.
    pub version: Result<String, String>,
    /// The controls.
    pub sections: Vec<Section>,
    /// The tenant's own settings that have no control.
    pub others: Map<String, Value>,
    /// Whether the tenant has a plan.
    pub has_plan: bool,
    /// The number of values of each attribute that the tenant sends. Names begin with `span.` or `resource.`.
    pub attributes: BTreeMap<String, usize>,
    /// The number of values at which counting stops.
    pub max_values: usize,
    /// The warnings about its own settings, or about those of a preview. One about a setting begins with its path.
    pub warnings: Vec<String>,
    /// Whether the change needs a confirmation, because the operator has set the same keys.
    pub has_conflict: bool,
    /// The values of the fields that are no controls.
    pub input: Input,
    /// The result of sending the form.
    pub outcome: Option<Outcome>,
}

/// A group of controls.
#[derive(Clone, Debug)]
pub struct Section {
    /// Its heading.
    pub heading: &'static str,
    /// A sentence about its purpose.
    pub purpose: &'static str,
    /// Its controls.
    pub controls: Vec<Control>,
}

impl Form {
    /// Returns the control of the setting with which a line begins, and the rest of the line.
    fn locate<'a>(&'a self, line: &'a str) -> Option<(&'a Control, &'a str)> {
        let mut controls = self.sections.iter().flat_map(|it| &it.controls);
        controls.find_map(|control| Some((control, control.rest_of(line)?)))
    }

    fn errors(&self) -> Vec<&str> {
        match &self.outcome {
            Some(Outcome::Failed(why)) => why.lines().collect(),
            _ => Vec::new(),
        }
    }

    fn notes<'a>(&'a self, control: &Control) -> Notes<'a> {
        let (errors, warnings) = (self.errors().into_iter(), self.warnings.iter());
        Notes {
            errors: errors.filter_map(|it| control.rest_of(it)).collect(),
            warnings: warnings.filter_map(|it| control.rest_of(it)).collect(),
        }
    }
}

/// Renders the form.
pub fn page(frame: &Frame, form: &Form) -> String {
    let (tenant, input) = (frame.tenant.as_deref().unwrap_or_default(), &form.input);
    // Without the stored version, the one that the viewer has seen still protects a colleague's change.
    let version = form.version.as_ref().ok().or(input.seen.first());
    let content = html! { div.own-form {
        p.up { a href=(tenant_link(tenant)) { (name(tenant)) } }
        h1 { "Your settings" }
        p.dim { "Only the settings that you change become your own. The others keep following your " (if form.has_plan { "plan." } else { "operator's defaults." }) }
        @if form.outcome.is_some() || !form.warnings.is_empty() { div #outcome tabindex="-1" autofocus[form.outcome.is_some()] { (outcome(form)) } }
        @if let Err(why) = &form.version { div.notice.wait { strong { "Your settings cannot be shown: " } (why) } }
        form.change #change method="post" action=(frame.link(PATH)) autocomplete="off" {
            @if let Some(version) = version { input type="hidden" name="seen" value=(version); }
            @for (index, it) in form.sections.iter().enumerate() { (section(form, it, index < OPEN_SECTIONS)) }
            (attributes(form))
            details.group open[!input.set.is_empty() || !form.others.is_empty()] {
                (heading("YAML", "Paste settings from a guide.", 0))
                @let others = OverridesResponse { settings: form.others.clone(), ..OverridesResponse::default() };
                (current_settings("You have also set these, which your plan does not use.", &others, input))
                (yaml_field("Settings to change", EXAMPLE, input))
                p.dim.help #set-help { "One setting on each line, or YAML. A list replaces the whole list." }
            }
            div.fields { (comment(input)) }
            div.bar {
                @if form.has_conflict || input.overrides_operator {
                    label { input type="checkbox" name="override" checked[input.overrides_operator]; " Replace my operator's values" }
                }
                // The Enter key presses the first button, so that one must change nothing.
                button name="preview" value="" data-busy="Trying it on your spans…" { "Preview" }
                button.primary name="apply" value="" { "Save" }
                span.dim #busy role="status" { "A preview takes up to 10 seconds." }
            }
        }
    } };
    frame.page(
        Page::Usage,
        "Your settings",
        Some(REFRESH_SECONDS),
        &content,
    )
}

fn section(form: &Form, section: &Section, is_open: bool) -> Markup {
    let controls = Vec::from_iter(section.controls.iter().map(|it| (it, form.notes(it))));
    let own = section.controls.iter().filter(|it| it.is_own).count();
    let has_news = controls
        .iter()
        .any(|(it, notes)| it.is_edited() || !notes.errors.is_empty());
    html! {
        details.group open[is_open || own > 0 || has_news] {
            (heading(section.heading, section.purpose, own))
            @for (it, notes) in &controls { (control::render(it, notes, form.has_plan)) }
        }
    }
}

fn heading(text: &str, purpose: &str, own: usize) -> Markup {
    html! { summary { h2 { (text) } " " span.dim { (purpose) } @if own > 0 { " " span.tag.mine { (own) " set by you" } } } }
}

/// Renders the table from which the script takes its suggestions.
fn attributes(form: &Form) -> Markup {
    html! {
        details.group {
            (heading("Your attributes", "What your spans have sent since you opened this page.", 0))
            div #attributes data-live {
                @if form.attributes.is_empty() {
                    p.dim { "No spans have arrived yet." noscript { " Reload the page in a few seconds." } }
                } @else {
                    p.dim { "Filters need the whole name. For labels, leave out " code { "span." } " or " code { "resource." } " The numbers are from a sample." }
                    table {
                        thead { tr { th scope="col" { "Attribute" } th.number scope="col" { "Values" } } }
                        tbody { @for (key, values) in &form.attributes {
                            @let is_many = *values >= form.max_values;
                            tr data-attribute=(key) data-values=(values) data-many[is_many] {
                                td { code { bdi { (key) } } }
                                td.number { (values) @if is_many { " or more" } }
                            }
                        } }
                    }
                }
            }
        }
    }
}

fn outcome(form: &Form) -> Markup {
    let warnings = list(form, form.warnings.iter().map(String::as_str));
    html! {
        @match &form.outcome {
            // The numbers of versions count the operator's changes, too.
            Some(Outcome::Saved(_)) => { p.notice.fine role="status" { strong { "Saved." } " The change applies within seconds." } }
            Some(Outcome::Response(response)) => { (preview(form, response)) }
            Some(Outcome::Failed(_)) => { div.notice.bad role="alert" { strong { "The request failed." } (list(form, form.errors().into_iter())) } }
            None => {}
        }
        @if !form.warnings.is_empty() && !matches!(form.outcome, Some(Outcome::Response(_))) {
            div.notice.wait { strong { "Check this:" } (warnings) }
        }
    }
}

/// Renders lines, in which a link to the control replaces the path of a setting.
fn list<'a>(form: &'a Form, lines: impl Iterator<Item = &'a str>) -> Markup {
    html! { ul { @for line in lines { li { @match form.locate(line) {
        Some((control, rest)) => { (control.link()) ": " (rest) }
        None => (line),
    } } } } }
}

/// Returns whether a processor's value only follows the one for all processors, which the preview lists already.
fn is_repetition(response: &ChangeResponse, change: &SettingChange) -> bool {
    let mut keys = Vec::from_iter(change.path.split('.'));
    if keys.len() < 2 || response.changes.iter().any(|it| it.path == change.path) {
        return false;
    }
    keys.remove(keys.len() - 2);
    let shared = SettingChange {
        path: keys.join("."),
        ..change.clone()
    };
    response.in_force.contains(&shared)
}

fn preview(form: &Form, response: &ChangeResponse) -> Markup {
    let sentences = response.preview.iter().flat_map(|it| &it.summary);
    html! {
        div.notice.wait[!is_fine(response) || !form.warnings.is_empty()] role="status" {
            strong { "Preview. Nothing changes until you press Save." }
            (list(form, form.warnings.iter().map(String::as_str)))
            @if response.in_force.is_empty() { p { "No value that you can see changes." } } @else {
                table.stacked {
                    caption { "Values in force" }
                    thead { tr { @for head in ["Setting", "Now", "After saving"] { th scope="col" { (head) } } } }
                    tbody { @for change in response.in_force.iter().filter(|it| !is_repetition(response, it)) { tr {
                        th scope="row" { @match form.locate(&change.path) {
                            Some((control, rest)) => { (control.link()) " " (rest) }
                            None => code { (change.path) },
                        } }
                        td data-head="Now" { (described(change.before.as_ref().unwrap_or(&Value::Null))) }
                        td data-head="After saving" { (described(change.after.as_ref().unwrap_or(&Value::Null))) }
                    } } }
                }
            }
            ul { @for sentence in sentences { li { (sentence) } } }
        }
    }
}
