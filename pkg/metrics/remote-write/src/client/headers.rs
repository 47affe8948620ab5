//! The headers of requests: those of the protocol, of the endpoint and of the tenant.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use settings::Secret;
use telemetry::Expected as _;
pub(crate) use tenant_config::remote_write::headers::parse;

use crate::protocol::Protocol;

/// Returns the headers that all protocols have.
pub(crate) fn common() -> HeaderMap {
    let agent = HeaderValue::from_static(credentials::headers::USER_AGENT);
    HeaderMap::from_iter([(header::USER_AGENT, agent)])
}

/// Sets the headers of a protocol.
pub(crate) fn set_protocol(headers: &mut HeaderMap, protocol: Protocol) {
    for (name, value) in protocol.codec().headers() {
        headers.insert(*name, HeaderValue::from_static(value));
    }
}

/// Adds headers and replaces those of the same name. Returns the headers that cannot be sent, with
/// the reason.
pub(crate) fn overlay<'a>(
    base: &mut HeaderMap,
    headers: &'a BTreeMap<String, Secret>,
) -> Vec<(&'a str, String)> {
    let mut rejected = Vec::new();
    for (name, value) in headers {
        match parse(name, value.expose()) {
            Ok((name, value)) => {
                base.insert(name, value);
            }
            Err(problem) => rejected.push((name.as_str(), problem)),
        }
    }
    rejected
}

/// Adds the header with the tenant's id, unless it is set.
pub(crate) fn add_tenant(headers: &mut HeaderMap, name: HeaderName, tenant: &str) {
    // The characters of a tenant id are all allowed in a header.
    if let Some(tenant) = HeaderValue::from_str(tenant).ok().expected() {
        headers.entry(name).or_insert(tenant);
    }
}

#[cfg(test)]
mod tests {
    use tenant_config::remote_write::tenant_header::ORG_ID;

    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> BTreeMap<String, Secret> {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), Secret::new(*value)))
            .collect()
    }

    #[test]
    fn reserved_and_malformed_headers_are_left_out() {
        let mut base = common();
        let before = base.clone();
        let given = headers(&[
            ("CONTENT-TYPE", "text/plain"),
            ("Host", "h"),
            ("Transfer-Encoding", "chunked"),
            ("X-Prometheus-Remote-Write-Version", "9"),
            ("bad name", "x"),
            ("x-bad-value", "a\r\nInjected: 1"),
        ]);
        let rejected = overlay(&mut base, &given);
        assert_eq!(base, before);
        assert_eq!(rejected.len(), 6);
        assert!(
            !format!("{rejected:?}").contains("Injected"),
            "{rejected:?}"
        );
    }

    #[test]
    fn tenant_is_added_unless_a_header_of_any_case_names_one() {
        let mut base = common();
        overlay(&mut base, &headers(&[("X-A", "endpoint")]));
        overlay(&mut base, &headers(&[("x-a", "tenant")]));
        add_tenant(&mut base, ORG_ID, "acme");
        assert_eq!(base["x-a"], "tenant");
        assert_eq!(base["x-scope-orgid"], "acme");
        let mut fixed = common();
        overlay(&mut fixed, &headers(&[("X-SCOPE-ORGID", "fixed")]));
        add_tenant(&mut fixed, ORG_ID, "acme");
        assert_eq!(fixed["x-scope-orgid"], "fixed");
    }
}
