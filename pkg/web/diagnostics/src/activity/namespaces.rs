//! The namespace of each service, by which the map groups them.
//!
//! By default no series has it as a label. So it is read from the resources of the few pushes in
//! which a lane meets a new key. Lanes start empty, so nothing has to be saved or handed over.

use std::collections::{HashMap, HashSet};

use api::namespaces::{ATTRIBUTE, qualified};
use otlp::{AnyValue, Request, ResourceSpans};
use parking_lot::Mutex;

use super::registry_reader::MAX_SERVICES;
use super::report::ServiceActivity;

/// The length of the longest name of a service or a namespace that is kept, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The namespaces of a tenant, by the name of the service.
#[derive(Debug, Default)]
pub struct Namespaces(Mutex<HashMap<Box<str>, Box<str>>>);

impl Namespaces {
    /// Notes the namespaces in an OTLP request. The latest one of a service counts.
    pub fn learn(&self, request: &[u8], are_separate: bool) {
        let resources = Request::new(request).resource_spans().map_while(Result::ok);
        for (service, namespace) in resources.filter_map(|it| names(it, are_separate)) {
            let mut known = self.0.lock();
            let is_new = match known.get(service.as_str()) {
                Some(before) => **before != *namespace,
                None => known.len() < MAX_SERVICES,
            };
            if is_new {
                known.insert(service.into(), namespace.into());
            }
        }
    }

    /// Sets the namespaces of all current services. At the limit, it forgets those of other services.
    pub fn assign(&self, services: &mut [ServiceActivity]) {
        let mut known = self.0.lock();
        for service in &mut *services {
            if let Some(namespace) = known.get(service.name.as_str()) {
                service.namespace = namespace.to_string();
            }
        }
        if known.len() >= MAX_SERVICES {
            let current: HashSet<&str> = services.iter().map(|service| &*service.name).collect();
            known.retain(|service, _| current.contains(&**service));
        }
    }
}

/// Returns the service of a resource as series name it, and its namespace.
fn names(resource: ResourceSpans<'_>, are_separate: bool) -> Option<(String, &str)> {
    let own = text_in(resource, ATTRIBUTE);
    let namespace = own.or_else(|| text_in(resource, "k8s.namespace.name"))?;
    let prefix = own.filter(|_| are_separate).unwrap_or_default();
    Some((
        qualified(prefix, text_in(resource, "service.name")?),
        namespace,
    ))
}

/// Returns an attribute of a resource, if it is text that is neither empty nor too long.
pub(super) fn text_in<'a>(resource: ResourceSpans<'a>, key: &str) -> Option<&'a str> {
    let mut attributes = resource.attributes().map_while(Result::ok);
    match attributes.find(|it| it.key == key.as_bytes())?.value {
        AnyValue::String(text) if (1..=MAX_NAME_BYTES).contains(&text.len()) => {
            std::str::from_utf8(text).ok()
        }
        _ => None,
    }
}
