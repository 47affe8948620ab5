//! Converts between the value of a setting and the text of its control.

use overrides::key_paths::keys;
use overrides::user_document::prepare_typed;
use serde_json::{Number, Value};
use settings::Problems;
use tenant_config::form::Kind;

/// Returns the text for a control of this kind; `None` if that control would alter the value.
pub(super) fn text(kind: &Kind, path: &str, value: &Value) -> Option<String> {
    let scalar = |value: &Value| match value {
        // Browsers remove or replace control characters.
        Value::String(text) => (!text.contains(char::is_control)).then(|| text.clone()),
        other => Some(other.to_string()),
    };
    let joined = |separator| {
        let items: Option<Vec<_>> = value.as_array()?.iter().map(scalar).collect();
        Some(items?.join(separator))
    };
    let text = match kind {
        Kind::Map | Kind::Yaml => return Some(ui::yaml::document(value)),
        Kind::Switch => String::from(if value.as_bool()? { "true" } else { "" }),
        Kind::Choice(_) | Kind::Text if value == "" => return Some(String::new()),
        Kind::Choice(_) | Kind::Text | Kind::Number => scalar(value)?,
        Kind::Processors(_) | Kind::Texts => joined("\n")?,
        Kind::Numbers => joined(", ")?,
    };
    (parse(kind, path, &text).as_ref() == Ok(value)).then_some(text)
}

/// Returns the value that a control's text stands for. Null removes the tenant's own value.
pub(super) fn parse(kind: &Kind, path: &str, text: &str) -> Result<Value, String> {
    let trimmed = text.trim();
    Ok(match kind {
        Kind::Switch => (!trimmed.is_empty()).into(),
        Kind::Choice(_) | Kind::Text | Kind::Number if trimmed.is_empty() => Value::Null,
        Kind::Choice(_) | Kind::Text => trimmed.into(),
        Kind::Number => number(trimmed)?,
        Kind::Processors(_) | Kind::Texts => lines(text).collect(),
        Kind::Numbers => {
            let words = text.split(|it: char| it == ',' || it.is_whitespace());
            let numbers = words.filter(|it| !it.is_empty()).map(number);
            numbers.collect::<Result<_, _>>()?
        }
        Kind::Map | Kind::Yaml => {
            let mut node = settings::read_str("YAML", text).map_err(|it| describe(&it))?;
            prepare_typed(&mut node, &keys(path))?;
            node.to_json()
        }
    })
}

/// Returns the lines that are not blank, without the spaces around them.
pub(super) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|it| !it.is_empty())
}

fn describe(problems: &Problems) -> String {
    let sentences = problems.iter().map(|problem| match &problem.place {
        Some(place) => format!("Line {}: {}.", place.line(), problem.message),
        None => problem.summary(),
    });
    Vec::from_iter(sentences).join(" ")
}

fn number(text: &str) -> Result<Value, String> {
    let whole = text.parse::<u64>().ok().map(Number::from);
    let number = whole.or_else(|| Number::from_f64(text.parse().ok()?));
    let number = number.ok_or_else(|| format!("{text:?} is not a number, such as 5 or 0.25."));
    number.map(Value::from)
}

#[cfg(test)]
mod tests {
    use overrides::UserDocument;
    use serde_json::json;
    use tenant_config::form::controls;

    use super::*;

    #[test]
    fn control_is_used_only_if_it_keeps_the_value() {
        for (name, kind, value, want) in [
            ("names", Kind::Texts, json!(["a", "1.10"]), Some("a\n1.10")),
            ("a line break", Kind::Texts, json!(["a\nb"]), None),
            ("a space at the end", Kind::Texts, json!(["a "]), None),
            ("an empty item", Kind::Texts, json!([""]), None),
            ("a tab", Kind::Text, json!("a\tb"), None),
            (
                "bounds",
                Kind::Numbers,
                json!([0.1, 1, 2.0]),
                Some("0.1, 1, 2.0"),
            ),
        ] {
            assert_eq!(text(&kind, "", &value).as_deref(), want, "{name}");
            let yaml = text(&Kind::Yaml, "", &value).unwrap();
            assert_eq!(parse(&Kind::Yaml, "", &yaml), Ok(value), "{name}");
        }
    }

    #[test]
    fn examples_are_valid_and_survive_their_control() {
        for control in controls().iter().filter(|it| !it.example.is_empty()) {
            let (kind, path) = (&control.kind, control.path.as_str());
            let value = parse(kind, path, &control.example).unwrap();
            let shown = text(kind, path, &value).unwrap();
            assert_eq!(parse(kind, path, &shown).unwrap(), value, "{shown}");
            let document = path.rsplit('.').fold(value, |it, key| json!({key: it}));
            UserDocument::from_request(document.to_string().as_bytes()).unwrap();
        }
    }
}
