//! Splits a push into the spans of one service and those of all others.

use std::collections::BTreeSet;

use api::namespaces::{ATTRIBUTE, qualified};
use encoding::protobuf::put_field;
use otlp::fields::request;
use otlp::{AnyValue, Request, ResourceSpans};

/// Names of other services that are longer than this are not kept, in bytes.
const MAX_NAME_BYTES: usize = 2_000;

/// A push as two requests.
#[derive(Debug, Default)]
pub struct Split {
    /// The resources of the service.
    pub of_service: Vec<u8>,
    /// The number of spans of the service.
    pub service_spans: u64,
    /// All other resources.
    pub others: Vec<u8>,
    /// The number of spans without `service.name`.
    pub unnamed_spans: u64,
    /// The names of the other services.
    pub services: BTreeSet<String>,
}

impl Split {
    /// Splits a push that has been parsed successfully before. `has_namespaces` is the setting `separate_namespaces`.
    pub fn of(request: &[u8], service: &str, has_namespaces: bool) -> Self {
        let mut split = Self::default();
        let mut name = String::new();
        for resource in Request::new(request).resource_spans().map_while(Result::ok) {
            name.clear();
            read_name(resource, &mut name);
            if has_namespaces && let Some(namespace) = namespace_of(resource) {
                name = qualified(namespace, &name);
            }
            let is_own = name == service;
            let request = match is_own {
                true => &mut split.of_service,
                false => &mut split.others,
            };
            put_field(request, request::RESOURCE_SPANS, resource.as_bytes());
            match is_own {
                true => split.service_spans += spans(resource),
                false if name.is_empty() => split.unnamed_spans += spans(resource),
                false if name.len() > MAX_NAME_BYTES || split.services.contains(&name) => {}
                false => drop(split.services.insert(name.clone())),
            }
        }
        split
    }
}

/// Reads the service name as it becomes a label: the first attribute counts if there are several.
fn read_name(resource: ResourceSpans<'_>, name: &mut String) {
    let mut attributes = resource.attributes().map_while(Result::ok);
    if let Some(attribute) = attributes.find(|attribute| attribute.key == b"service.name")
        && attribute.value.write_text(name, MAX_NAME_BYTES).is_err()
    {
        name.clear();
    }
}

fn namespace_of(resource: ResourceSpans<'_>) -> Option<&str> {
    let mut attributes = resource.attributes().map_while(Result::ok);
    match attributes.find(|it| it.key == ATTRIBUTE.as_bytes())?.value {
        AnyValue::String(text) => str::from_utf8(text).ok(),
        _ => None,
    }
}

fn spans(resource: ResourceSpans<'_>) -> u64 {
    let scopes = resource.scope_spans().map_while(Result::ok);
    scopes.map(|scope| scope.spans().count() as u64).sum()
}
