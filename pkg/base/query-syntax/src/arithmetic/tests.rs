use super::*;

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
        (
            "arrays",
            Value::Array([Value::Int(1)].into()),
            Add,
            Value::Int(2),
            Value::Nil,
        ),
    ];
    for (name, left, operator, right, expected) in cases {
        assert_eq!(calculate(operator, &left, &right), expected, "{name}");
    }
}

#[test]
fn value_of_a_scalar_filter_is_calculated_from_constant_numbers_only() {
    let parse = |value| crate::parse(&format!("{{ }} | avg(duration) > {value}"));
    for (name, value, want) in [
        ("product", "2 * 50ms", Some("100ms")),
        ("negated sum", "-(1 + 2)", Some("-3")),
        ("power", "2 ^ -1", Some("0.5")),
        ("division by zero", "1 + 1 / 0", None),
        ("infinite", "10 ^ 400", None),
        ("field", "0 * span.size", None),
        ("comparison", "(1 = 1)", None),
        ("negated condition", "!true", None),
        ("string", "`1`", None),
    ] {
        let want = match want {
            Some(want) => Ok(parse(want).unwrap()),
            None => Err("expected a number or a duration".to_owned()),
        };
        assert_eq!(parse(value).map_err(|error| error.message), want, "{name}");
    }
}
