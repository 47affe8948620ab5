use proptest::prelude::*;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::any_value::Value as Any;

use super::*;
use crate::test_fixtures::{by_attribute, resource_with};

fn text(value: &str) -> Any {
    Any::StringValue(value.into())
}

fn attributes() -> TenantAttributes {
    let mut config = by_attribute();
    config.id = "rest".into();
    TenantAttributes::new(&config).unwrap()
}

#[test]
fn first_attribute_of_the_settings_names_the_tenant() {
    let long = "x".repeat(151);
    let shown = format!("\"{}\"", "x".repeat(40));
    for (name, pairs, want) in [
        ("none", vec![("other", text("a"))], Ok(("rest", None))),
        ("second", vec![("ns", text("a"))], Ok(("a", Some("ns")))),
        (
            "both",
            vec![("ns", text("a")), ("team", text("b"))],
            Ok(("b", Some("team"))),
        ),
        (
            "both, in order",
            vec![("team", text("b")), ("ns", text("a"))],
            Ok(("b", Some("team"))),
        ),
        (
            "empty",
            vec![("team", text("")), ("ns", text("a"))],
            Ok(("a", Some("ns"))),
        ),
        (
            "integer",
            vec![("ns", Any::IntValue(7))],
            Ok(("7", Some("ns"))),
        ),
        (
            "repeated",
            vec![("ns", text("a")), ("ns", text("a"))],
            Ok(("a", Some("ns"))),
        ),
        (
            "conflict",
            vec![("ns", text("a")), ("ns", text("b")), ("ns", text("a"))],
            Err("set twice"),
        ),
        (
            "invalid first",
            vec![("team", text("a\nb")), ("ns", text("a"))],
            Err("\"a\\nb\""),
        ),
        (
            "boolean",
            vec![("ns", Any::BoolValue(true))],
            Err("neither text nor an integer"),
        ),
        (
            "reserved",
            vec![("ns", text("(shared)1"))],
            Err("\"(shared)1\""),
        ),
        ("long", vec![("ns", text(&long))], Err(shown.as_str())),
    ] {
        let encoded = resource_with(pairs, 1).encode_to_vec();
        let found = attributes().tenant_of(ResourceSpans::new(&encoded));
        let found = match &found {
            Ok(it) => Ok((it.tenant.as_str(), it.attribute.as_deref())),
            Err(ResourceTenantError::Invalid { value, .. }) => Err(value.as_str()),
            Err(ResourceTenantError::Missing) => panic!("{name}"),
        };
        assert_eq!(found, want, "{name}");
    }
}

#[test]
fn each_tenant_has_one_part_however_it_is_named() {
    let resource_spans = vec![
        resource_with(vec![("ns", text("7"))], 1),
        resource_with(vec![], 2),
        resource_with(vec![("team", Any::IntValue(7))], 4),
        resource_with(vec![("ns", text("rest"))], 8),
    ];
    let request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    let parts = attributes().split(&request).unwrap();
    let describe = |part: &Part<'_>| (part.tenant.clone().unwrap().to_string(), part.count_spans());
    let parts = Vec::from_iter(parts.iter().map(describe));
    assert_eq!(parts, [("7".into(), 5), ("rest".into(), 10)]);
}

proptest! {
    #[test]
    fn forall_damaged_requests_parts_have_each_resource_once(
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
    ) {
        let resource = |name| resource_with(vec![("ns", text(name))], 1);
        let resource_spans = ["a", "b", "a"].map(resource).into();
        let mut request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        for (index, byte) in changes {
            *index.get_mut(&mut request) = byte;
        }
        let count = |request: &[u8]| Request::new(request).resource_spans().count();
        if let Ok(parts) = attributes().split(&request) {
            if let Ok(checked) = otlp::validate::check(&request) {
                prop_assert_eq!(parts.iter().map(Part::count_spans).sum::<u64>(), checked.spans);
            }
            let copied: usize = parts.iter().map(|part| count(&part.to_request())).sum();
            prop_assert_eq!(copied, count(&request));
        }
    }
}
