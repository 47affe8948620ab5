//! Finds the tenant of a resource in its attributes, and splits a request by tenant.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use encoding::protobuf::put_field;
use model::TenantId;
use otlp::fields::request::RESOURCE_SPANS;
use otlp::{AnyValue, Request, ResourceSpans, WireError};

use crate::config::TenantSourceConfig;

/// The start of the ids under which shared clients use memory and CPU. No attribute can name such a tenant.
pub(crate) const SHARED_CLIENT_PREFIX: &str = "(shared)";

/// The bytes of an invalid value that messages show.
const MAX_SHOWN_BYTES: usize = 40;

/// The most bytes of the tag and the length of a field.
const FIELD_HEADER_BYTES: usize = 6;

/// The resource attributes that name tenants. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct TenantAttributes {
    names: Arc<[String]>,
    fallback: Option<TenantId>,
}

/// The tenant of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceTenant {
    /// The tenant.
    pub tenant: TenantId,
    /// The attribute that names it; `None` if it is the tenant of resources without one.
    pub attribute: Option<String>,
}

/// A resource does not name a valid tenant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceTenantError {
    /// It has none of the attributes, and there is no tenant for such resources.
    #[error(
        "the resource has none of distributor.tenant.attributes; add one, or set distributor.tenant.id"
    )]
    Missing,
    /// The first attribute that it has is not a tenant id.
    #[error(
        "{attribute} is {value}; a tenant id is one value of at most 150 letters, digits and !-_.*'()"
    )]
    Invalid {
        /// The name of the attribute.
        attribute: String,
        /// The start of its value in quotes, or a description of it.
        value: String,
    },
}

/// The resources of a request that have the same value.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    pub(crate) tenant: Result<TenantId, ResourceTenantError>,
    resources: Vec<ResourceSpans<'a>>,
}

/// The attribute that decides for a resource: its position in the settings, and its value.
type Found<'a> = Option<(usize, Value<'a>)>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Value<'a> {
    Text(Cow<'a, [u8]>),
    /// Holds a description for the client.
    Unusable(&'static str),
}

impl TenantAttributes {
    /// Returns the attributes of validated settings; `None` if only headers name tenants.
    pub fn new(config: &TenantSourceConfig) -> Option<Self> {
        config.is_by_attribute().then(|| Self {
            names: config.attributes.as_slice().into(),
            fallback: TenantId::parse(&config.id).ok(),
        })
    }

    /// Returns the names of the attributes, in their order of precedence.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the tenant of resources without these attributes.
    pub fn fallback(&self) -> Option<&TenantId> {
        self.fallback.as_ref()
    }

    /// Returns the tenant of a resource. Text and integers name one, and an empty value counts as absent.
    ///
    /// # Errors
    ///
    /// [`ResourceTenantError`].
    pub fn tenant_of(
        &self,
        resource: ResourceSpans<'_>,
    ) -> Result<ResourceTenant, ResourceTenantError> {
        let found = self.find(resource);
        Ok(ResourceTenant {
            tenant: self.resolve(&found)?,
            attribute: found.and_then(|(position, _)| self.names.get(position).cloned()),
        })
    }

    /// Groups the resources of a request, with one part for each tenant, in the order of their first resources. It
    /// reads no span.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the request is not a list of resources.
    pub(crate) fn split<'a>(&self, request: &'a [u8]) -> Result<Vec<Part<'a>>, WireError> {
        let (mut parts, mut index_of) = (Vec::new(), HashMap::new());
        let fallback = self.fallback.as_ref().map(|id| id.as_str().as_bytes());
        for resource in Request::new(request).resource_spans() {
            let resource = resource?;
            let found = self.find(resource);
            let key = match &found {
                Some((_, value)) => Some(value.clone()),
                None => fallback.map(|id| Value::Text(id.into())),
            };
            let index = *index_of.entry(key).or_insert_with(|| {
                parts.push(Part {
                    tenant: self.resolve(&found),
                    resources: Vec::new(),
                });
                parts.len() - 1
            });
            if let Some(part) = parts.get_mut(index) {
                part.resources.push(resource);
            }
        }
        Ok(parts)
    }

    fn find<'a>(&self, resource: ResourceSpans<'a>) -> Found<'a> {
        let mut found: Found<'a> = None;
        for attribute in resource.attributes() {
            // The unreadable attribute may be the one that counts.
            let Ok(attribute) = attribute else {
                return Some((0, Value::Unusable("unreadable")));
            };
            let is_it = |name: &String| name.as_bytes() == attribute.key;
            let Some(position) = self.names.iter().position(is_it) else {
                continue;
            };
            let value = match attribute.value {
                AnyValue::Empty | AnyValue::String([]) => continue,
                AnyValue::String(text) => Value::Text(text.into()),
                AnyValue::Int(number) => Value::Text(number.to_string().into_bytes().into()),
                _ => Value::Unusable("neither text nor an integer"),
            };
            match &mut found {
                Some((first, _)) if *first < position => {}
                // A Collector overwrites only one of equal keys. An application must not choose its tenant by another.
                Some((first, known)) if *first == position => {
                    if *known != value {
                        *known = Value::Unusable("set twice");
                    }
                }
                _ => found = Some((position, value)),
            }
        }
        found
    }

    fn resolve(&self, found: &Found<'_>) -> Result<TenantId, ResourceTenantError> {
        let Some((position, value)) = found else {
            return self.fallback.clone().ok_or(ResourceTenantError::Missing);
        };
        let value = match value {
            Value::Unusable(description) => (*description).to_owned(),
            Value::Text(bytes) => {
                let text = str::from_utf8(bytes).unwrap_or_default();
                if !text.starts_with(SHARED_CLIENT_PREFIX)
                    && let Ok(tenant) = TenantId::parse(text)
                {
                    return Ok(tenant);
                }
                let shown = bytes.get(..MAX_SHOWN_BYTES).unwrap_or(bytes);
                format!("{:?}", String::from_utf8_lossy(shown))
            }
        };
        let attribute = self.names.get(*position).cloned().unwrap_or_default();
        Err(ResourceTenantError::Invalid { attribute, value })
    }
}

impl Part<'_> {
    /// Returns the request that a client would send with only these resources. It is a copy, so that a queue of one
    /// tenant does not keep the spans of all in memory.
    pub(crate) fn to_request(&self) -> Bytes {
        let lengths = self.resources.iter().map(|it| it.as_bytes().len());
        let mut request = Vec::with_capacity(lengths.map(|it| it + FIELD_HEADER_BYTES).sum());
        for resource in &self.resources {
            put_field(&mut request, RESOURCE_SPANS, resource.as_bytes());
        }
        request.into()
    }

    /// Counts the spans, as far as they can be found.
    pub(crate) fn count_spans(&self) -> u64 {
        let scopes = self.resources.iter();
        let scopes = scopes.flat_map(|it| it.scope_spans().map_while(Result::ok));
        let spans = scopes.flat_map(|it| it.spans().map_while(Result::ok));
        spans.count() as u64
    }
}

#[cfg(test)]
mod tests;
