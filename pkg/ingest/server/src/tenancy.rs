//! Finds the tenant of a request, in the header `X-Scope-OrgID`.

use axum::extract::Query;
use http::{HeaderMap, StatusCode, Uri};
use model::{InvalidTenantId, TenantId};

/// The header and gRPC metadata key that names the tenant.
pub const TENANT_HEADER: &str = "x-scope-orgid";

/// Whether there are several tenants, and how requests name theirs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenancy {
    /// Whether requests have to name a tenant. If not, all belong to [`TenantId::single`], and the
    /// header is ignored, as in Tempo.
    pub multitenancy_enabled: bool,
}

/// A request does not name one valid tenant. It is never worth a retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantError {
    /// The header is missing or empty.
    #[error("no tenant: send the header X-Scope-OrgID")]
    Missing,
    /// There are several headers with different values.
    #[error("X-Scope-OrgID names more than one tenant")]
    Ambiguous,
    /// The header is not text.
    #[error("X-Scope-OrgID is not printable ASCII")]
    NotText,
    /// The header is not a valid tenant id.
    #[error("X-Scope-OrgID: {0}")]
    Invalid(#[source] InvalidTenantId),
}

impl Tenancy {
    /// Returns the tenant of a request.
    ///
    /// # Errors
    ///
    /// [`TenantError`], if the header is required and does not name one tenant.
    pub fn tenant(&self, headers: &HeaderMap) -> Result<TenantId, TenantError> {
        if !self.multitenancy_enabled {
            return Ok(TenantId::single());
        }
        let mut values = headers.get_all(TENANT_HEADER).iter();
        let value = values.next().ok_or(TenantError::Missing)?;
        if values.any(|other| other != value) {
            return Err(TenantError::Ambiguous);
        }
        if value.is_empty() {
            return Err(TenantError::Missing);
        }
        let id = value.to_str().map_err(|_| TenantError::NotText)?;
        TenantId::parse(id).map_err(TenantError::Invalid)
    }

    /// Returns the tenant that a request names in its header or in `?tenant=`; `None` if in
    /// neither.
    ///
    /// # Errors
    ///
    /// [`TenantError`], also if the request names different tenants.
    pub fn named(&self, uri: &Uri, headers: &HeaderMap) -> Result<Option<TenantId>, TenantError> {
        if !self.multitenancy_enabled {
            return Ok(Some(TenantId::single()));
        }
        let mut named = match self.tenant(headers) {
            Ok(tenant) => Some(tenant),
            Err(TenantError::Missing) if !headers.contains_key(TENANT_HEADER) => None,
            Err(error) => return Err(error),
        };
        let Ok(Query(query)) = Query::<Vec<(String, String)>>::try_from_uri(uri) else {
            // The handler of the route cannot read this query either, and rejects the request.
            return Ok(named);
        };
        // All values must agree, or a handler could read another tenant than the one that was
        // authorized.
        for (_, value) in query.iter().filter(|(key, _)| key == "tenant") {
            let tenant = TenantId::parse(value).map_err(TenantError::Invalid)?;
            if named
                .replace(tenant.clone())
                .is_some_and(|other| other != tenant)
            {
                return Err(TenantError::Ambiguous);
            }
        }
        Ok(named)
    }

    /// Returns the tenants of a request that may name several, joined by `|`, in its header or in
    /// `?tenant=`. Each is returned once.
    ///
    /// # Errors
    ///
    /// [`TenantError`], also if the request names none, or different ones in both places.
    pub fn several(&self, uri: &Uri, headers: &HeaderMap) -> Result<Vec<TenantId>, TenantError> {
        if !self.multitenancy_enabled {
            return Ok(vec![TenantId::single()]);
        }
        let mut named: Vec<String> = Vec::new();
        for value in headers.get_all(TENANT_HEADER) {
            named.push(value.to_str().map_err(|_| TenantError::NotText)?.to_owned());
        }
        if let Ok(Query(query)) = Query::<Vec<(String, String)>>::try_from_uri(uri) {
            let tenants = query.into_iter().filter(|(key, _)| key == "tenant");
            named.extend(tenants.map(|(_, value)| value));
        }
        named.dedup();
        let text = match named.as_slice() {
            [] => return Err(TenantError::Missing),
            [text] if text.is_empty() => return Err(TenantError::Missing),
            [text] => text,
            _ => return Err(TenantError::Ambiguous),
        };
        let mut tenants: Vec<TenantId> = Vec::new();
        for id in text.split('|') {
            let tenant = TenantId::parse(id).map_err(TenantError::Invalid)?;
            if !tenants.contains(&tenant) {
                tenants.push(tenant);
            }
        }
        Ok(tenants)
    }
}

impl TenantError {
    /// Returns the HTTP status for the client.
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::Missing | Self::Ambiguous | Self::NotText | Self::Invalid(_) => {
                StatusCode::UNAUTHORIZED
            }
        }
    }

    /// Returns the gRPC status for the client: `UNAUTHENTICATED`, which OTLP clients do not retry.
    pub fn grpc_status(&self) -> tonic::Status {
        match self {
            Self::Missing | Self::Ambiguous | Self::NotText | Self::Invalid(_) => {
                tonic::Status::unauthenticated(self.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn tenant(values: &[&[u8]]) -> Result<String, TenantError> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append("X-Scope-OrgID", HeaderValue::from_bytes(value).unwrap());
        }
        let tenancy = Tenancy {
            multitenancy_enabled: true,
        };
        tenancy.tenant(&headers).map(|tenant| tenant.to_string())
    }

    #[test]
    fn header_names_the_tenant_only_with_multitenancy() {
        assert_eq!(tenant(&[b"acme"]), Ok("acme".to_owned()));
        assert_eq!(tenant(&[b"acme", b"acme"]), Ok("acme".to_owned()));
        let mut headers = HeaderMap::new();
        headers.insert("x-scope-orgid", HeaderValue::from_static("../x"));
        assert_eq!(Tenancy::default().tenant(&headers), Ok(TenantId::single()));
    }

    #[test]
    fn several_tenants_are_joined_by_bars() {
        let tenancy = Tenancy {
            multitenancy_enabled: true,
        };
        let several = |header: Option<&'static str>, uri: &'static str| {
            let mut headers = HeaderMap::new();
            if let Some(value) = header {
                headers.insert("x-scope-orgid", HeaderValue::from_static(value));
            }
            let tenants = tenancy.several(&Uri::from_static(uri), &headers)?;
            let names: Vec<_> = tenants.iter().map(TenantId::as_str).collect();
            Ok(names.join(","))
        };
        for (header, uri, want) in [
            (Some("a|b"), "/", Ok("a,b")),
            (Some("a|b|a"), "/", Ok("a,b")),
            (Some("a"), "/?tenant=a", Ok("a")),
            (None, "/?q=x&tenant=a%7Cb", Ok("a,b")),
            (None, "/", Err(TenantError::Missing)),
            (Some(""), "/", Err(TenantError::Missing)),
            (Some("a"), "/?tenant=b", Err(TenantError::Ambiguous)),
        ] {
            assert_eq!(
                several(header, uri),
                want.map(str::to_owned),
                "{header:?} {uri}"
            );
        }
        assert!(matches!(
            several(Some("a|"), "/"),
            Err(TenantError::Invalid(_))
        ));
    }

    #[test]
    fn invalid_headers_are_unauthenticated() {
        for (values, want) in [
            (&[] as &[&[u8]], TenantError::Missing),
            (&[b""], TenantError::Missing),
            (&[b"a", b"b"], TenantError::Ambiguous),
            (&[b"team", b"Team"], TenantError::Ambiguous),
            (&[b"\xff"], TenantError::NotText),
            (
                &[b"a,b"],
                TenantError::Invalid(InvalidTenantId::Character { character: ',' }),
            ),
            (
                &[b"a|b"],
                TenantError::Invalid(InvalidTenantId::Character { character: '|' }),
            ),
            (&[b".."], TenantError::Invalid(InvalidTenantId::DotOrDotDot)),
        ] {
            let error = tenant(values).unwrap_err();
            assert_eq!(error, want);
            assert_eq!(error.http_status(), StatusCode::UNAUTHORIZED);
            assert_eq!(error.grpc_status().code(), tonic::Code::Unauthenticated);
        }
    }
}
