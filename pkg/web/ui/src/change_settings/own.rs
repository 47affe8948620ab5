//! The form with which a tenant changes its own settings. It has no history, because that names operators.

use api::overrides::OverridesResponse;
use api::tenants::EffectiveSetting;
use maud::html;
use serde_json::{Map, Value};

use super::{Input, Outcome, buttons, comment, current_settings, outcome, yaml_field};
use crate::elements::name;
use crate::frame::{Frame, Page};
use crate::tenants::tenant_link;

/// The path of the page, and the target of the form.
pub const PATH: &str = "/own-settings";

const EXAMPLE: &str = "metrics_generator.processor.span_metrics.dimensions: [http.request.method]";

/// The content of the form.
#[derive(Clone, Debug)]
pub struct Form {
    /// The tenant's own settings and their version, or the reason why they cannot be read.
    pub stored: Result<(Map<String, Value>, String), String>,
    /// The settings that the tenant may change.
    pub in_force: Vec<EffectiveSetting>,
    /// The warnings about its own settings.
    pub warnings: Vec<String>,
    /// Whether the change needs a confirmation, because the operator has set the same keys.
    pub has_conflict: bool,
    /// The values of the fields.
    pub input: Input,
    /// The result of sending the form.
    pub outcome: Option<Outcome>,
}

/// Renders the form.
pub fn page(frame: &Frame, form: &Form) -> String {
    let (tenant, input) = (frame.tenant.as_deref().unwrap_or_default(), &form.input);
    let content = html! {
        p.up { a href=(tenant_link(tenant)) { (name(tenant)) } }
        h1 { "Your settings" }
        @match &form.outcome {
            // The numbers of versions count the operator's changes, too.
            Some(Outcome::Saved(_)) => { div #outcome { p.notice.fine role="status" { strong { "Saved." } " The change applies within seconds." } } }
            Some(result) => { div #outcome { (outcome(result, input)) } }
            None => {}
        }
        @for warning in &form.warnings { p.notice.wait { (warning) } }
        form.change #change method="post" action=(frame.link(PATH)) autocomplete="off" {
            @match &form.stored {
                Ok((settings, version)) => {
                    input type="hidden" name="seen" value=(version);
                    @let current = OverridesResponse { settings: settings.clone(), ..OverridesResponse::default() };
                    (current_settings("Set by you. Unset a setting to return to your operator's value.", &current, input))
                }
                Err(why) => { div.notice.wait { strong { "Your settings cannot be shown: " } (why) } }
            }
            (yaml_field("Settings to change", EXAMPLE, input))
            p.dim.help #set-help { "One setting on each line, or YAML. A list replaces the whole list, so start from its value below." }
            @if form.has_conflict || input.overrides_operator {
                p { label { input type="checkbox" name="override" checked[input.overrides_operator]; " Replace my operator's values" } }
            }
            div.fields { (comment(input)) }
            (buttons())
            h2 { "Settings that you can change" }
            @for setting in &form.in_force { div.changed { code { (setting.path) ": " strong { bdi { (setting.value) } } } } }
        }
    };
    frame.page(Page::Usage, "Your settings", None, &content)
}
