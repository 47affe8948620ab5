//! The reader of a tenant's settings that people write in YAML, in files and in arguments. It gives them the meaning
//! that they would have in the runtime file.

use serde_json::Value;
use settings::Node;

/// Converts settings to JSON for the API, which loses how values were written.
pub(super) fn to_json(mut settings: Node) -> anyhow::Result<Value> {
    app::fill_blank_blocks(&mut settings);
    overrides::user_document::prepare_typed(&mut settings, &[]).map_err(anyhow::Error::msg)?;
    Ok(settings.to_json())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_stays_as_it_is_written_and_other_values_keep_their_types() {
        for written in [
            "1.10",
            "12e3",
            "1.000",
            "0x1F",
            "+1",
            "True",
            ".inf",
            "123456789012345678901234",
        ] {
            let settings = |text: Value| {
                json!({"plan": text, "metrics_generator": {
                    "max_active_series": 5,
                    "disable_collection": true,
                    "registry": {"external_labels": {"a.b": text}},
                    "remote_write": [{"headers": {"a": text}, "basic_auth": {"username": text}}],
                    "processor": {"requests": {
                        "dimensions": [text],
                        "dimension_defaults": {"release": text},
                        "relabel_configs": [{"replacement": text}],
                        "histogram_buckets": [0.5],
                        "filter_policies": [{"exclude": {"attributes": [{"key": text, "value": 404}]}}],
                    }},
                }})
            };
            let yaml = settings(json!("X")).to_string().replace("\"X\"", written);
            let read = to_json(settings::read_str("f", yaml).unwrap()).unwrap();
            assert_eq!(read, settings(json!(written)));
        }
    }
}
