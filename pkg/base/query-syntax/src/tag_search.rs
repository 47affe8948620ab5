//! Translates searches by `key=value`, which are older than TraceQL and have no types.

use crate::ast::Expr;
use crate::fields::constant;
use crate::value::Value;

/// Returns a condition in parentheses for the spans with a tag. The value matches text, and the number or boolean
/// that it spells. `name`, `status` and `kind` match the intrinsic as well as an attribute.
pub fn tag_condition(key: &str, value: &str) -> String {
    let quoted = |text: &str| Expr::Literal(Value::String(text.into()));
    let (attribute, text) = (format!(".{}", quoted(key)), quoted(value));
    let mut conditions = vec![format!("{attribute} = {text}")];
    if let Some(typed) = number_or_boolean(value) {
        conditions.push(format!("{attribute} = {}", Expr::Literal(typed)));
    }
    match (key, constant(value)) {
        ("name", _) => conditions.push(format!("name = {text}")),
        ("status", Some(Value::Status(_))) | ("kind", Some(Value::Kind(_))) => {
            conditions.push(format!("{key} = {value}"))
        }
        _ => {}
    }
    format!("({})", conditions.join(" || "))
}

fn number_or_boolean(text: &str) -> Option<Value> {
    let integer = text.parse().ok().map(Value::Int);
    let float = text.parse().ok().filter(|number: &f64| number.is_finite());
    let boolean = text.parse().ok().map(Value::Bool);
    integer.or(float.map(Value::Float)).or(boolean)
}
