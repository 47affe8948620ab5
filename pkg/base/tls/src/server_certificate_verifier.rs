//! Verification of server certificates by our clients, with the rules of Go's `crypto/x509`.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::pkix::{ExtendedKeyUsage, SubjectAltName};

/// `id-kp-serverAuth` and `anyExtendedKeyUsage` of
/// <https://www.rfc-editor.org/rfc/rfc5280#section-4.2.1.12>.
const FOR_SERVERS: [ObjectIdentifier; 2] = [
    ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1"),
    ObjectIdentifier::new_unwrap("2.5.29.37.0"),
];

/// A TLS client's verifier that also accepts a server certificate which is itself trusted.
///
/// Such a certificate needs no issuer, even if it is marked as an authority. This is what Go's
/// `crypto/x509` does. webpki alone rejects it, and with it the usual self-signed certificate,
/// because `openssl req -x509` marks that as an authority.
#[derive(Debug)]
pub struct ServerCertificateVerifier {
    chain_verifier: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    /// The name that the certificate must have, in place of the host's.
    expected_name: Option<ServerName<'static>>,
}

impl ServerCertificateVerifier {
    /// Accepts the `trusted` certificates and those that they issued, if they are for the host's
    /// name.
    ///
    /// Certificates that cannot be parsed are no authorities, as in other clients. Returns `None`
    /// if that leaves none.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let authorities = crate::usable_authorities(&trusted);
        let provider = Arc::new(crate::provider());
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(authorities), provider);
        Some(Self {
            // Without revocation lists, this fails only if there is no authority.
            chain_verifier: builder.build().ok()?,
            // Certificates of public authorities have no host names. No server can present
            // them as its own, so they need not stay in memory.
            trusted: trusted.into_iter().filter(has_host_names).collect(),
            expected_name: None,
        })
    }

    /// Requires certificates to be for this name, in place of the host's.
    pub fn expect_name(&mut self, name: ServerName<'static>) {
        self.expected_name = Some(name);
    }
}

fn has_host_names(certificate: &CertificateDer<'_>) -> bool {
    CertificateInner::<Raw>::from_der(certificate).is_ok_and(|parsed| {
        let names = parsed.tbs_certificate().get_extension::<SubjectAltName>();
        matches!(names, Ok(Some(_)))
    })
}

impl ServerCertVerifier for ServerCertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let name = self.expected_name.as_ref().unwrap_or(server_name);
        if !self.trusted.contains(end_entity) {
            return self.chain_verifier.verify_server_cert(
                end_entity,
                intermediates,
                name,
                ocsp_response,
                now,
            );
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        rustls::client::verify_server_name(&parsed, name)?;
        verify_time_and_usage(end_entity, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain_verifier
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain_verifier
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.chain_verifier.root_hint_subjects()
    }
}

/// Checks that a certificate is valid now and may be used by servers, as webpki does for a chain.
fn verify_time_and_usage(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let certificate = CertificateInner::<Raw>::from_der(certificate)
        .map_err(|_| CertificateError::BadEncoding)?;
    let certificate = certificate.tbs_certificate();
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after]
        .map(|time| UnixTime::since_unix_epoch(time.to_unix_duration()));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext {
            time: now,
            not_before,
        });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext {
            time: now,
            not_after,
        });
    }
    let usage = certificate
        .get_extension::<ExtendedKeyUsage>()
        .map_err(|_| CertificateError::BadEncoding)?;
    match usage {
        Some((_critical, ExtendedKeyUsage(purposes)))
            if !purposes.iter().any(|of| FOR_SERVERS.contains(of)) =>
        {
            Err(CertificateError::InvalidPurpose)
        }
        _ => Ok(()),
    }
}
