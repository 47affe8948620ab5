//! `spanmillctl overrides`: lists the settings of a tenant and the layer that each comes from.

use model::TenantId;
use serde::Deserialize;
use serde_json::Value;

use crate::admin_api::ApiArgs;
use crate::text_table::Table;

/// Lists the settings of a tenant with their values and sources
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The tenant. It may have no settings of its own
    #[arg(value_parser = TenantId::parse)]
    tenant: TenantId,

    #[command(flatten)]
    api: ApiArgs,
}

#[derive(Debug, Deserialize)]
struct Response {
    settings: Vec<Setting>,
}

#[derive(Debug, Deserialize)]
struct Setting {
    path: String,
    value: Value,
    layer: String,
    place: Option<String>,
}

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args) -> anyhow::Result<String> {
    let path = format!("/status/overrides/{}?format=json", args.tenant);
    args.api.get(&path, text).await
}

fn text(response: &Response) -> String {
    Table::of(&response.settings)
        .left("SETTING", |it| &it.path)
        .left("LAYER", |it| &it.layer)
        .left("AT", |it| it.place.as_deref().unwrap_or_default())
        // The last column, because some values are long.
        .left("VALUE", |it| &it.value)
        .text()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_setting_has_its_value_and_layer() {
        let body = json!({"tenant": "acme", "settings": [
            {"path": "metrics_generator.max_active_series", "value": 20, "layer": "tenant", "place": "r.yaml:3"},
            {"path": "metrics_generator.processors", "value": ["span-metrics"], "layer": "built-in"},
        ]});
        let want = "\
SETTING                              LAYER     AT        VALUE
metrics_generator.max_active_series  tenant    r.yaml:3  20
metrics_generator.processors         built-in            [\"span-metrics\"]
";
        assert_eq!(text(&serde_json::from_value(body).unwrap()), want);
        assert!(serde_json::from_str::<Response>("{}").is_err());
    }
}
