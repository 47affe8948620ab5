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

#[test]
fn calculations_keep_integers_and_never_fail() {
    use BinaryOperator::*;
    let cases = [
        (
            "integer division",
            Value::Int(500),
            Divide,
            Value::Int(3),
            Value::Int(166),
        ),
        (
            "float division",
            Value::Int(250),
            Divide,
            Value::Float(100.0),
            Value::Float(2.5),
        ),
        (
            "division by zero",
            Value::Int(10),
            Divide,
            Value::Int(0),
            Value::Nil,
        ),
        (
            "remainder by zero",
            Value::Float(10.0),
            Modulo,
            Value::Float(0.0),
            Value::Nil,
        ),
        (
            "the smallest integer by -1",
            Value::Int(i64::MIN),
            Divide,
            Value::Int(-1),
            Value::Float(i64::MAX as f64),
        ),
        (
            "overflow becomes a float",
            Value::Int(i64::MAX),
            Add,
            Value::Int(1),
            Value::Float(i64::MAX as f64),
        ),
        (
            "a duration stays one",
            Value::Duration(7),
            Divide,
            Value::Int(2),
            Value::Duration(3),
        ),
        (
            "power",
            Value::Int(3),
            Power,
            Value::Int(2),
            Value::Float(9.0),
        ),
        (
            "huge power",
            Value::Int(1 << 53),
            Power,
            Value::Int(2),
            Value::Float(8.112963841460668e31),
        ),
        (
            "strings",
            Value::String("a".into()),
            Add,
            Value::Int(2),
            Value::Nil,
        ),
        ("arrays", array(&[1]), Add, Value::Int(2), Value::Nil),
    ];
    for (name, left, operator, right, expected) in cases {
        assert_eq!(calculate(operator, &left, &right), expected, "{name}");
    }
}
