//! One setting in a tenant's form: its name and explanation, its fields, the plan's value and the reset.

use maud::{Markup, html};
use serde_json::Value;

use crate::yaml;

/// The most lines that a text area shows without scrolling.
const MAX_ROWS: usize = 16;

/// The control of a setting.
#[derive(Clone, Debug)]
pub struct Control {
    /// The dotted path of the setting.
    pub path: String,
    /// Its name for people.
    pub name: String,
    /// Its explanation, with code between backticks.
    pub explanation: String,
    /// An example in YAML; may be empty.
    pub example: String,
    /// The kind of its fields.
    pub editor: Editor,
    /// The attributes to suggest.
    pub suggests: Option<Scope>,
    /// The text of the fields. That of checkboxes has one line for each checked one.
    pub text: String,
    /// The text before the viewer's edits.
    pub was: String,
    /// The value without the tenant's own settings; `None` if the tenant may not see it.
    pub of_plan: Option<Value>,
    /// The value that someone else has given it while the viewer edited it.
    pub changed_to: Option<Value>,
    /// Sentences about its effect for this tenant.
    pub remarks: Vec<String>,
    /// Whether the tenant has set it.
    pub is_own: bool,
    /// Whether the viewer has marked it for a reset.
    pub is_reset: bool,
}

/// The attributes that a setting reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Attributes of spans and resources.
    Any,
    /// Only attributes of resources.
    Resource,
}

/// The fields of a control.
#[derive(Clone, Debug)]
pub enum Editor {
    /// A checkbox.
    Switch,
    /// Radio buttons.
    OneOf(Vec<Choice>),
    /// Checkboxes.
    SomeOf(Vec<Choice>),
    /// One line of text.
    Line,
    /// One item on each line.
    Lines,
    /// Numbers with commas between them.
    Numbers,
    /// YAML.
    Yaml,
    /// YAML, because the usual fields cannot hold the value.
    YamlInstead,
}

/// A value to choose.
#[derive(Clone, Debug)]
pub struct Choice {
    /// The value.
    pub name: String,
    /// Its explanation.
    pub explanation: String,
    /// Whether the operator has chosen it, so that the tenant cannot remove it.
    pub is_fixed: bool,
}

/// The messages about a control.
#[derive(Clone, Debug)]
pub(super) struct Notes<'a> {
    pub(super) errors: Vec<&'a str>,
    pub(super) warnings: Vec<&'a str>,
}

impl Control {
    /// Returns what follows its path in a line; `None` if the line is about something else.
    pub(super) fn rest_of<'a>(&self, line: &'a str) -> Option<&'a str> {
        let rest = line.strip_prefix(&self.path)?;
        let is_about_it = rest.is_empty() || rest.starts_with([':', '.', '[']);
        is_about_it.then(|| rest.trim_start_matches([':', '.', ' ']))
    }

    pub(super) fn is_edited(&self) -> bool {
        self.is_reset || self.text != self.was
    }

    pub(super) fn link(&self) -> Markup {
        html! { a href={ "#" (self.path) } { (self.name) } }
    }

    fn id(&self, part: &str) -> String {
        format!("{part}.{}", self.path)
    }
}

pub(super) fn render(control: &Control, notes: &Notes<'_>, has_plan: bool) -> Markup {
    let keys = Value::from_iter(control.path.split('.')).to_string();
    let is_group = matches!(control.editor, Editor::OneOf(_) | Editor::SomeOf(_));
    html! {
        div.control.invalid[!notes.errors.is_empty()].full[matches!(control.editor, Editor::SomeOf(_))] id=(control.path) {
            div.about {
                @if is_group { span.control-name id=(control.id("name")) { (control.name) } }
                @else { label.control-name for=(control.id("value")) { (control.name) } }
                @if control.is_own { " " span.tag.mine { "set by you" } }
                @if control.is_edited() { " " span.tag.unsaved { "not saved" } }
                p id=(control.id("about")) { (with_code(&control.explanation)) }
                code.key { (control.path) }
            }
            div {
                input type="hidden" name=(control.id("was")) value=(control.was);
                div.editor { (editor(control, !notes.errors.is_empty())) }
                div id=(control.id("notes")) {
                    @for error in &notes.errors { p.note.bad { (error) } }
                    @for warning in &notes.warnings { p.note.wait { (warning) } }
                    @if let Some(value) = &control.changed_to {
                        div.note.wait { "Someone has changed this meanwhile. Saving replaces: " (described(value)) }
                    }
                    @for remark in &control.remarks { p.note.dim { (remark) } }
                }
                @if !control.example.is_empty() { details.note { summary { "Example" } pre { (control.example) } } }
                div.inherited {
                    @if let Some(value) = &control.of_plan { div.dim { (if has_plan { "Your plan: " } else { "Default: " }) (described(value)) } }
                    @if control.is_own || control.is_reset { label.reset {
                        input type="checkbox" name="unset" value=(keys) checked[control.is_reset];
                        " Reset" span.hidden { " " (control.name) }
                    } }
                }
            }
        }
    }
}

fn editor(control: &Control, is_invalid: bool) -> Markup {
    let (id, text) = (control.id("value"), &control.text);
    let described_by = format!("{} {}", control.id("about"), control.id("notes"));
    let invalid = is_invalid.then_some("true");
    let area = |placeholder: &str| {
        let rows = (text.lines().count() + 1).clamp(2, MAX_ROWS);
        // HTML drops the first line break of a text area.
        html! { textarea id=(id) name=(id) rows=(rows) spellcheck="false" autocapitalize="none" placeholder=(placeholder)
        aria-describedby=(described_by) aria-invalid=[invalid] { "\n" (text) } }
    };
    let choices = |kind: &str, role: &str, choices: &[Choice]| {
        html! { div.options role=(role) aria-labelledby=(control.id("name")) aria-describedby=(described_by) {
            @for choice in choices { label {
                input type=(kind) name=(id) value=(choice.name) disabled[choice.is_fixed]
                    checked[choice.is_fixed || text.lines().any(|it| it == choice.name)];
                span { (choice.name) @if choice.is_fixed { " " span.tag { "always on" } } small.dim { (with_code(&choice.explanation)) } }
            } }
        } }
    };
    html! {
        @match &control.editor {
            Editor::Switch => { label.switch {
                input type="checkbox" id=(id) name=(id) value="true" checked[!text.is_empty()] aria-describedby=(described_by);
                span aria-hidden="true" {}
            } }
            Editor::OneOf(all) => (choices("radio", "radiogroup", all)),
            Editor::SomeOf(all) => (choices("checkbox", "group", all)),
            Editor::Line => { input id=(id) name=(id) value=(text) spellcheck="false" autocapitalize="none" aria-describedby=(described_by) aria-invalid=[invalid]; }
            Editor::Lines => (area("None. Write one on each line.")),
            Editor::Numbers => (area("0.01, 0.1, 1")),
            Editor::Yaml => (area("None. Write YAML, as in the example.")),
            Editor::YamlInstead => {
                input type="hidden" name=(control.id("yaml")) value="true";
                (area("YAML"))
                p.note.dim { "This is YAML, because the value has special characters." }
            }
        }
        @if control.suggests.is_some() && !matches!(control.editor, Editor::YamlInstead) {
            div.suggestions.needs-script data-suggest=(id) data-scope=[(control.suggests == Some(Scope::Resource)).then_some("resource.")]
                role="group" aria-label="Attributes that you send" {}
        }
    }
}

/// Renders a value for people.
pub(super) fn described(value: &Value) -> Markup {
    let scalar = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
    let text = match value {
        Value::Null => String::new(),
        Value::Bool(is_on) => return html! { (if *is_on { "on" } else { "off" }) },
        // A text can contain a comma, so each has its own line, as in its field.
        Value::Array(items) if !items.is_empty() && items.iter().all(Value::is_string) => {
            let shown = |item: &Value| match scalar(item) {
                text if text.is_empty()
                    || text != text.trim()
                    || text.contains(char::is_control) =>
                {
                    item.to_string()
                }
                text => text,
            };
            return html! { @for (index, item) in items.iter().enumerate() { @if index > 0 { br; } code { bdi { (shown(item)) } } } };
        }
        Value::Array(items) if !items.iter().any(Value::is_object) => {
            Vec::from_iter(items.iter().map(scalar)).join(", ")
        }
        Value::Array(_) | Value::Object(_) => yaml::document(value),
        other => scalar(other),
    };
    html! { @if text.is_empty() { "none" } @else if text.contains('\n') { pre { (text) } } @else { code { bdi { (text) } } } }
}

fn with_code(text: &str) -> Markup {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn different_lists_read_differently() {
        let lists = [json!([]), json!([""]), json!(["a, b"]), json!(["a", "b"])];
        let shown = BTreeSet::from_iter(lists.iter().map(|it| described(it).into_string()));
        assert_eq!(shown.len(), lists.len(), "{shown:?}");
    }
}
