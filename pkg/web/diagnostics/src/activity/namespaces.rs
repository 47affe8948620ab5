//! The namespace of each service, by which the map groups them.
//!
//! By default no series has it as a label. So it is read from the resources of the few pushes in
//! which a lane meets a new key. Lanes start empty, so nothing has to be saved or handed over.

use std::collections::{HashMap, HashSet};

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
    pub fn learn(&self, request: &[u8]) {
        let resources = Request::new(request).resource_spans().map_while(Result::ok);
        for (service, namespace) in resources.filter_map(names) {
            let mut known = self.0.lock();
            let is_new = match known.get(service) {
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

/// Returns the service and the namespace of a resource.
fn names(resource: ResourceSpans<'_>) -> Option<(&str, &str)> {
    let text = |key: &str| {
        let mut attributes = resource.attributes().map_while(Result::ok);
        match attributes
            .find(|attribute| attribute.key == key.as_bytes())?
            .value
        {
            AnyValue::String(text) if (1..=MAX_NAME_BYTES).contains(&text.len()) => {
                std::str::from_utf8(text).ok()
            }
            _ => None,
        }
    };
    let namespace = text("service.namespace").or_else(|| text("k8s.namespace.name"))?;
    Some((text("service.name")?, namespace))
}
