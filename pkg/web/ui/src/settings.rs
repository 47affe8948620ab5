//! The settings of a tenant with their sources, the last reload, rejected settings and warnings.

use api::settings::SettingsStatus;
use api::tenants::EffectiveSetting;
use maud::{Markup, html};

use crate::change_settings::history::date;
use crate::frame::Frame;

/// Renders the problems of settings, and folded below them the settings. A customer gets only those that it has set
/// itself, because the others name components.
pub(crate) fn section(
    frame: &Frame,
    settings: &[&EffectiveSetting],
    status: &SettingsStatus,
) -> Markup {
    let (built_in, set): (Vec<&EffectiveSetting>, Vec<&EffectiveSetting>) = settings
        .iter()
        .copied()
        .filter(|setting| !frame.is_customer() || setting.layer == "api")
        .partition(|setting| setting.layer == "built-in" && setting.place.is_none());
    let reload = status.last_reload.as_ref().filter(|_| !frame.is_customer());
    html! {
        h2 { "Details" }
        div #settings-in-force data-live {
            @for problem in status.problems() { div.notice.bad { (problem) } }
            @for warning in status.warning_lines() { div.notice.wait { (warning) } }
            details #other-settings {
                summary { @if frame.is_customer() { "Your own settings" } @else { "Other settings in force" } " (" (set.len()) ")" }
                @if let Some(reload) = reload { p.dim {
                    "Last reload" @if let Some(file) = &reload.file { " of " code { (file) } }
                    " at " (date(&reload.time)) ": " (reload.result.replace('_', " ")) "."
                    @if !reload.version.is_empty() { " Version " (reload.version) " is in force." }
                } }
                @if set.is_empty() { p.dim { "None." } } @else { (table(frame, &set)) }
            }
        }
        @if !built_in.is_empty() {
            details { summary { "Defaults (" (built_in.len()) ")" } (table(frame, &built_in)) }
        }
    }
}

/// Renders where the value of a setting comes from. The file is in a tooltip, because paths are long.
pub(crate) fn source(frame: &Frame, setting: &EffectiveSetting) -> Markup {
    if frame.is_customer() {
        let source = match setting.layer.as_str() {
            "plan" => "Your plan",
            "api" => "Set by you",
            "tenant" | "operator" => "Set for you",
            _ => "Default",
        };
        return html! { (source) };
    }
    html! {
        span.source title=[setting.place.as_deref()] {
            (layer(&setting.layer))
            @if let Some(plan) = &setting.plan { " " code { (plan) } }
        }
        @if setting.last_valid { br; strong { "Last valid version" } }
    }
}

fn table(frame: &Frame, settings: &[&EffectiveSetting]) -> Markup {
    html! {
        div.scroll { table.settings.stacked {
            thead { tr {
                th scope="col" { "Setting" } th scope="col" { "Value" } th scope="col" { "From" }
            } }
            tbody { @for setting in settings { tr {
                th scope="row" { code { (setting.path) } }
                td { code { (setting.written.as_ref().unwrap_or(&setting.value)) } }
                td {
                    (source(frame, setting))
                    @if let Some(path) = &setting.follows { br; "Follows " code { (path) } }
                    @if let Some(place) = setting.place.as_ref().filter(|_| !frame.is_customer()) { br; code.dim { (place) } }
                }
            } } }
        } }
    }
}

/// Returns the name of a layer of settings.
fn layer(layer: &str) -> &str {
    match layer {
        "built-in" => "Default",
        "metrics_generator" => "metrics_generator block",
        "*" => "All tenants (\"*\")",
        "plan" => "Plan",
        "tenant" => "This tenant's overrides",
        "operator" => "Set by an operator",
        "api" => "Set by the tenant itself",
        other => other,
    }
}
