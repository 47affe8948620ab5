use super::*;

fn array(elements: &[i64]) -> Value {
    Value::Array(
        elements
            .iter()
            .map(|element| Value::Int(*element))
            .collect(),
    )
}

#[test]
fn values_compare_by_type_and_numbers_by_value() {
    use BinaryOperator::*;
    let text = |text: &str| Value::String(text.into());
    let cases = [
        (
            "integer and float",
            Value::Int(2),
            Less,
            Value::Float(2.5),
            true,
        ),
        (
            "duration and integer",
            Value::Duration(5),
            Equal,
            Value::Int(5),
            true,
        ),
        (
            "large integers are exact",
            Value::Int(9_007_199_254_740_993),
            Equal,
            Value::Int(9_007_199_254_740_992),
            false,
        ),
        (
            "large integer and float",
            Value::Int((1 << 53) + 1),
            Greater,
            Value::Float(2f64.powi(53)),
            true,
        ),
        (
            "float above all integers",
            Value::Float(2f64.powi(63)),
            Greater,
            Value::Int(i64::MAX),
            true,
        ),
        ("string and integer", text("5"), Equal, Value::Int(5), false),
        (
            "string and integer differ in type",
            text("5"),
            NotEqual,
            Value::Int(5),
            false,
        ),
        ("missing", Value::Nil, NotEqual, Value::Int(5), false),
        (
            "strings are ordered by bytes",
            text("Z"),
            Less,
            text("a"),
            true,
        ),
        (
            "any element is equal",
            array(&[1, 500]),
            Equal,
            Value::Int(500),
            true,
        ),
        (
            "any element is different",
            array(&[1, 500]),
            NotEqual,
            Value::Int(500),
            true,
        ),
        ("no element", array(&[]), NotEqual, Value::Int(500), false),
        (
            "booleans have no order",
            Value::Bool(false),
            Less,
            Value::Bool(true),
            false,
        ),
        (
            "NaN differs from everything",
            Value::Float(f64::NAN),
            NotEqual,
            Value::Float(f64::NAN),
            true,
        ),
    ];
    for (name, left, operator, right, expected) in cases {
        assert_eq!(compare(operator, &left, &right), expected, "{name}");
    }
}
