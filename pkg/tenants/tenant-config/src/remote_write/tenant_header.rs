//! The header in which a destination gets the tenant's id.

use http::{HeaderName, header};

use super::{EndpointConfig, headers};

/// Header that selects the tenant at the destination, as in Cortex, Mimir and Tempo.
pub const ORG_ID: HeaderName = HeaderName::from_static("x-scope-orgid");

impl EndpointConfig {
    /// Returns the header that gets the tenant's id, unless a setting gives it another value.
    /// `adds_org_id` is whether destinations without `tenant_header` get [`ORG_ID`].
    pub fn header_for_tenant(&self, adds_org_id: bool) -> Option<HeaderName> {
        let named = self.parsed_tenant_header().ok().flatten();
        named.or_else(|| (adds_org_id && !self.is_amazon_workspace()).then_some(ORG_ID))
    }

    /// Returns `tenant_header`, if it is set.
    ///
    /// # Errors
    ///
    /// The reason why it cannot be used.
    pub fn parsed_tenant_header(&self) -> Result<Option<HeaderName>, String> {
        const ADVICE: &str =
            "name the header from which the destination takes the tenant, such as X-Scope-OrgID";
        let text = self.tenant_header.trim();
        if text.is_empty() {
            return Ok(None);
        }
        let (name, _) = headers::parse(text, "").map_err(|why| format!("{why}; {ADVICE}"))?;
        // As the name of a header, such a word would replace X-Scope-OrgID and end the warning.
        if ["true", "false", "yes", "no", "on", "off", "none"].contains(&name.as_str()) {
            return Err(format!("is not a switch; remove it, or {ADVICE}"));
        }
        if name == header::AUTHORIZATION {
            return Err(format!("would replace the credentials; {ADVICE}"));
        }
        Ok(Some(name))
    }

    /// Returns whether this is a workspace of Amazon Managed Service for Prometheus, which rejects
    /// [`ORG_ID`] (<https://github.com/grafana/tempo/issues/2973>).
    ///
    /// `sigv4` alone does not show that, because gateways in front of Mimir use it too. The host is
    /// not checked, because private endpoints have other names.
    fn is_amazon_workspace(&self) -> bool {
        let service = self.sigv4.as_ref().map(|it| it.service_name.as_str());
        matches!(service, Some("" | "aps"))
            && self.parsed_url().is_ok_and(|url| {
                let path = Vec::from_iter(url.path().split('/').filter(|part| !part.is_empty()));
                matches!(*path, ["workspaces", _, "api", "v1", "remote_write"])
            })
    }
}
