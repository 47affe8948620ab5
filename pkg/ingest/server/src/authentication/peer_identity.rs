//! The names in a client certificate.

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Decode as _, Tag, Tagged as _};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// `id-at-commonName` of <https://www.rfc-editor.org/rfc/rfc5280#appendix-A.1>.
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// The names in the client certificate of a connection. The TLS handshake has verified its chain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerIdentity {
    /// Subject alternative names: DNS names, e-mail addresses, URIs.
    pub alternative_names: Vec<String>,
    /// Common names of the subject.
    pub common_names: Vec<String>,
    /// The end of the certificate's validity, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

impl PeerIdentity {
    /// Returns the names of a certificate. If it cannot be parsed, it has none.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok(certificate) = CertificateInner::<Raw>::from_der(certificate) else {
            return Self::default();
        };
        let certificate = certificate.tbs_certificate();
        let common_names = certificate.subject().iter().filter_map(common_name);
        let common_names = common_names.collect();
        // A certificate without the extension, or with two of them, has no such names.
        let extension = certificate.get_extension::<SubjectAltName>().ok().flatten();
        let names = extension.map(|(_critical, SubjectAltName(names))| names);
        let alternative_names = names.unwrap_or_default().into_iter();
        let alternative_names = alternative_names
            .filter_map(|name| match name {
                GeneralName::DnsName(name)
                | GeneralName::Rfc822Name(name)
                | GeneralName::UniformResourceIdentifier(name) => Some(name.to_string()),
                _ => None,
            })
            .collect();
        let end = certificate.validity().not_after.to_unix_duration();
        Self {
            alternative_names,
            common_names,
            expires_ms: i64::try_from(end.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

/// Returns the value of a common name, unless its encoding is an obsolete one.
fn common_name(attribute: &AttributeTypeAndValue) -> Option<String> {
    let is_text = matches!(
        attribute.value.tag(),
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String
    );
    let text = str::from_utf8(attribute.value.value()).ok();
    text.filter(|_| attribute.oid == COMMON_NAME && is_text)
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_ends_with_its_certificate() {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let certificate = parameters
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap();
        assert_eq!(
            PeerIdentity::of(certificate.der()).expires_ms,
            1_893_456_000_000
        );
    }
}
