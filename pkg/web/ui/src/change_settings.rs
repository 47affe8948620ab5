//! The form with which operators change a tenant's settings: a section of the tenant's page, and a page of its
//! own for results and the whole history. It needs no script.

pub(crate) mod history;
pub mod own;

use std::collections::BTreeMap;

use api::overrides::{ChangeResponse, ChangedLayer, HistoryResponse, OverridesResponse};
use maud::{Markup, html};
use serde_json::{Map, Value};

use self::history::{date, difference, value};
use crate::elements::name;
use crate::frame::{Frame, Page};
use crate::tenants::tenant_link;

/// The path of the page, and the target of the form.
pub const PATH: &str = "/change-settings";

/// The choice that leaves the plan to the runtime file.
pub const UNSET_PLAN: &str = "(unset)";

/// The choice of no plan.
pub const NO_PLAN: &str = "(none)";

/// The number of changes that the tenant's page shows.
const RECENT_CHANGES: usize = 3;

/// The content of the form.
#[derive(Clone, Debug)]
pub struct Form {
    /// The operator's settings and the history, or the reason why they cannot be read.
    pub stored: Result<(OverridesResponse, HistoryResponse), String>,
    /// The names of all plans.
    pub plans: Vec<String>,
    /// The tenant's plan.
    pub plan: Option<String>,
    /// The setting and the label of each limit that has a field.
    pub limits: Vec<(&'static str, String)>,
    /// The names of all secrets.
    pub secrets: Vec<String>,
    /// The values of the fields.
    pub input: Input,
    /// The result of sending the form.
    pub outcome: Option<Outcome>,
}

/// The fields of the form, as the viewer has sent them.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// Settings as YAML. Keys at the top may be dotted paths.
    pub set: String,
    /// New limits by their setting. Those that stay are left out.
    pub limits: BTreeMap<String, String>,
    /// The settings to remove, each a JSON list of keys.
    pub unset: Vec<String>,
    /// The new plan; empty to keep it.
    pub plan: String,
    /// The duration of the change; empty for a permanent one.
    pub expires_in: String,
    /// The reason for the change.
    pub comment: String,
    /// The version to go back to; empty for another change.
    pub version: String,
    /// The version of each layer that the page has shown; empty if the store did not respond.
    pub seen: Vec<String>,
    /// Whether to make the change, and not only preview it.
    pub applies: bool,
    /// Whether a tenant confirms that its values replace the operator's.
    pub overrides_operator: bool,
}

/// The result of sending the form.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// This version was stored.
    Saved(u64),
    /// A preview, or a change with warnings or without effect.
    Response(Box<ChangeResponse>),
    /// The request failed for these reasons, one per line.
    Failed(String),
}

/// Renders the form as a page, with the whole history.
pub fn page(frame: &Frame, form: &Form) -> String {
    let tenant = frame.tenant.as_deref().unwrap_or_default();
    let content = html! {
        p.up { a href=(frame.link(Page::Tenants.path())) { "Tenants" } " / " a href=(tenant_link(tenant)) { (name(tenant)) } }
        h1 { @if frame.is_read_only { "Changes of " } @else { "Change the settings of " } (name(tenant)) }
        @if let Some(result) = &form.outcome { div #outcome { (outcome(result, &form.input)) } }
        (fields_and_history(frame, form, usize::MAX))
    };
    frame.page(Page::Tenants, &format!("Change {tenant}"), None, &content)
}

/// Renders the form as a section of the tenant's page.
pub(crate) fn section(frame: &Frame, form: &Form) -> Markup {
    html! { section { @if !frame.is_read_only { h2 { "Change plan and limits" } } (fields_and_history(frame, form, RECENT_CHANGES)) } }
}

fn fields_and_history(frame: &Frame, form: &Form, changes: usize) -> Markup {
    if frame.is_read_only {
        return match &form.stored {
            Ok((_, history)) => {
                html! { div.change { (history::section(frame, &history.entries, changes)) } }
            }
            Err(why) => {
                html! { div.notice.wait { strong { "Earlier changes cannot be shown: " } (why) } }
            }
        };
    }
    html! {
        form.change #change method="post" action=(frame.link(PATH)) autocomplete="off" {
            @match &form.stored {
                Ok((current, history)) => {
                    (seen_versions(history))
                    // The tenant's page shows these values already.
                    @if changes > RECENT_CHANGES { (current_settings("Set by operators, above the plan and the runtime file", current, &form.input)) }
                    @else if !current.settings.is_empty() { p { a href=(frame.link(PATH)) { "Remove earlier changes, or see when they expire" } } }
                }
                Err(why) => {
                    div.notice.wait { strong { "Earlier changes cannot be shown: " } (why) }
                    @for keys in &form.input.unset { p { label { (unset_box(keys, true)) " Unset " code { (keys) } } } }
                }
            }
            (fields(form))
            @if let Ok((_, history)) = &form.stored { (history::section(frame, &history.entries, changes)) }
        }
    }
}

fn seen_versions(history: &HistoryResponse) -> Markup {
    let versions = [ChangedLayer::Operator, ChangedLayer::Api].map(|layer| {
        let newest = history.entries.iter().find(|entry| entry.layer == layer);
        newest.map_or(0, |entry| entry.version)
    });
    html! { @for version in versions { input type="hidden" name="seen" value=(version); } }
}

fn fields(form: &Form) -> Markup {
    let input = &form.input;
    let choice = |value: &str, text: &str| html! { option value=(value) selected[input.plan == value] { (text) } };
    html! {
        div.fields {
            label.field { "Plan" select name="plan" {
                (choice("", &format!("Keep: {}", form.plan.as_deref().unwrap_or("no plan"))))
                @for plan in &form.plans { (choice(plan, plan)) }
                (choice(NO_PLAN, "No plan"))
                (choice(UNSET_PLAN, "As in the runtime file"))
            } }
            @for (setting, label) in &form.limits {
                label.field { (label) input name={ "limit." (setting) } value=[input.limits.get(*setting)] inputmode="numeric" size="12" placeholder="unchanged"; }
            }
        }
        (yaml_field("Other settings", "metrics_generator.collection_interval: 30s", input))
        p.dim.help #set-help {
            "YAML as in the runtime file, or one dotted path on each line. A list replaces the whole list."
            @if !form.secrets.is_empty() {
                " Write a secret as " code { "{secret: NAME}" } ", with a name from " code { "overrides.secrets" } " or " code { "secrets_directory" } "."
            }
        }
        div.fields {
            label.field { "Expires after" input name="expires_in" value=(input.expires_in) size="14" placeholder="never, or 24h"; }
            (comment(input))
        }
        (buttons())
    }
}

fn yaml_field(label: &str, example: &str, input: &Input) -> Markup {
    html! {
        label.field for="set" { (label) }
        // HTML drops the first line break of a text area.
        textarea #set name="set" rows="3" spellcheck="false" autocapitalize="none" aria-describedby="set-help"
            placeholder=(example) { "\n" (input.set) }
    }
}

fn comment(input: &Input) -> Markup {
    html! { label.field.wide { "Comment" input name="comment" value=(input.comment) maxlength="1024" placeholder="The reason, for the history"; } }
}

fn buttons() -> Markup {
    html! {
        // The Enter key presses the first button, so that one must change nothing.
        p.buttons {
            button name="preview" value="" { "Preview" }
            button.primary name="apply" value="" { "Apply" }
            span.dim { "A preview can take 10 seconds, because it tries the settings on the tenant's spans." }
        }
    }
}

fn current_settings(title: &str, current: &OverridesResponse, input: &Input) -> Markup {
    let mut settings = Vec::new();
    collect_settings(&current.settings, &[], &mut settings);
    html! {
        @if !settings.is_empty() {
            p.dim { (title) }
            table.stacked {
                thead { tr { @for head in ["Setting", "Value", "Expires", "Action"] { th scope="col" { (head) } } } }
                tbody { @for (keys, setting) in settings {
                    @let path = keys.join(".");
                    @let keys = Value::from(keys).to_string();
                    tr {
                        th scope="row" { code { (path) } }
                        td { (value(Some(setting))) }
                        td data-head="Expires" { @match current.expiring.iter().find(|expiring| expiring.path == path) {
                            Some(expiring) => (date(&expiring.expires_at)),
                            None => span.dim { "never" },
                        } }
                        td.actions { label { (unset_box(&keys, input.unset.contains(&keys))) " Unset" span.hidden { " " (path) } } }
                    }
                } }
            }
        }
    }
}

fn unset_box(keys: &str, is_checked: bool) -> Markup {
    html! { input type="checkbox" name="unset" value=(keys) checked[is_checked]; }
}

fn collect_settings<'a>(
    block: &'a Map<String, Value>,
    above: &[&'a str],
    found: &mut Vec<(Vec<&'a str>, &'a Value)>,
) {
    for (key, setting) in block {
        let keys = [above, &[key.as_str()]].concat();
        match setting {
            Value::Object(inner) => collect_settings(inner, &keys, found),
            _ => found.push((keys, setting)),
        }
    }
}

fn outcome(outcome: &Outcome, input: &Input) -> Markup {
    html! {
        @match outcome {
            Outcome::Saved(version) => div.notice.fine role="status" { strong { "Saved as version " (version) "." } },
            Outcome::Response(response) => (result(response, input)),
            Outcome::Failed(why) => div.notice.bad role="alert" {
                strong { "The request failed." }
                ul { @for line in why.lines() { li { (line) } } }
            },
        }
    }
}

/// Returns whether a preview has an estimate within the limits, or there is no preview.
fn is_fine(response: &ChangeResponse) -> bool {
    response.preview.as_ref().is_none_or(|preview| {
        preview
            .estimate
            .as_ref()
            .is_some_and(|estimate| !estimate.exceeds_limit && estimate.ending_at_limit == 0)
    })
}

fn result(response: &ChangeResponse, input: &Input) -> Markup {
    let preview = response.preview.as_ref();
    let sentences = response
        .warnings
        .iter()
        .chain(preview.into_iter().flat_map(|preview| &preview.summary));
    html! {
        div.notice.wait[!is_fine(response) || !response.warnings.is_empty()] role="status" {
            strong {
                @if response.stored { "Saved as version " (response.version) "." }
                @else if preview.is_none() { "The settings were so already." }
                @else if input.version.is_empty() { "Preview. Nothing has changed yet." }
                @else { "Preview of going back to version " (input.version) ". To do it, press Go back in the history." }
            }
            (difference(&response.changes))
            @if !response.in_force.is_empty() && response.in_force != response.changes {
                div.dim { "Values in force, with those of the plan and the defaults:" }
                (difference(&response.in_force))
            }
            ul {
                @if let Some(time) = &response.expires_at { li { "The change expires at " (date(time)) "." } }
                @for sentence in sentences { li { (sentence) } }
            }
        }
    }
}
