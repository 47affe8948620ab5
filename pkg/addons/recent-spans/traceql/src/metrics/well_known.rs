//! Attributes that always have a label.

use query_syntax::ast::{Field, Scope};

/// Attributes that appear with the value "nil" if a span does not have them.
pub(crate) const WELL_KNOWN: [(Scope, &str); 11] = [
    (Scope::Resource, "cluster"),
    (Scope::Resource, "container"),
    (Scope::Resource, "k8s.cluster.name"),
    (Scope::Resource, "k8s.container.name"),
    (Scope::Resource, "k8s.namespace.name"),
    (Scope::Resource, "k8s.pod.name"),
    (Scope::Resource, "namespace"),
    (Scope::Resource, "pod"),
    (Scope::Span, "http.method"),
    (Scope::Span, "http.status_code"),
    (Scope::Span, "http.url"),
];

/// Returns whether a missing value of the field has the label "nil".
pub(crate) fn is_well_known(field: &Field) -> bool {
    WELL_KNOWN.iter().any(|(scope, key)| match field {
        Field::AnyScope(name) => name == key,
        Field::Scoped(of, name) => of == scope && name == key,
        Field::Intrinsic(_) => false,
    })
}
