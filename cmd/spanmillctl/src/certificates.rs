//! TLS for HTTP clients, with the certificates that environment variables name, and the redirects that they follow.

use anyhow::{Context as _, bail, ensure};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Identity};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Environment variables with paths of PEM files: the CA certificates to use instead of the
/// system's, the client certificate, and its key.
pub(crate) const CA_FILE: &str = "SPANMILL_CA_FILE";
const CERT_FILE: &str = "SPANMILL_CERT_FILE";
const KEY_FILE: &str = "SPANMILL_KEY_FILE";

/// The maximum number of redirects for a request.
const MAX_REDIRECTS: usize = 10;

const CERTIFICATE: Expected = ("a certificate", |pem| {
    CertificateDer::from_pem_slice(pem).is_ok()
});
const KEY: Expected = ("a private key without a passphrase", |pem| {
    PrivateKeyDer::from_pem_slice(pem).is_ok()
});

/// The name of what a PEM file must have, and the test for it.
type Expected = (&'static str, fn(&[u8]) -> bool);

/// Prepares an HTTP client with the certificates that environment variables name.
pub(crate) fn client_builder(
    has_tls: bool,
    of_environment: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<ClientBuilder> {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let read = |name: &str, expected: Expected| {
        let file = of_environment(name).filter(|file| !file.is_empty());
        file.map(|file| read_pem(name, &file, expected)).transpose()
    };
    let mut builder = Client::builder().no_proxy().redirect(safe_redirects());
    if let Some(roots) = read(CA_FILE, CERTIFICATE)? {
        let roots = Certificate::from_pem_bundle(&roots).context(CA_FILE)?;
        builder = builder.tls_certs_only(roots);
    } else if !has_tls {
        // Without this, building the client fails on systems that have no CA certificates.
        builder = builder.tls_certs_only([]);
    }
    match (read(CERT_FILE, CERTIFICATE)?, read(KEY_FILE, KEY)?) {
        (None, None) => {}
        (Some(mut pair), Some(key)) => {
            pair.push(b'\n');
            pair.extend(key);
            builder = builder.identity(Identity::from_pem(&pair).context(CERT_FILE)?);
        }
        _ => bail!("{CERT_FILE} and {KEY_FILE} belong together: set both or neither"),
    }
    Ok(builder)
}

/// Reads the PEM file of a variable. Without the test, an empty list of authorities would fail only with the connection.
fn read_pem(variable: &str, file: &str, (item, is_in): Expected) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::read(file).with_context(|| format!("{variable}: cannot read {file}"))?;
    // PEM is ASCII. This drops byte-order marks, also those inside of joined files, and the zero bytes of UTF-16.
    let pem = Vec::from_iter(bytes.into_iter().filter(|it| it.is_ascii() && *it != 0));
    ensure!(
        is_in(&pem),
        "{variable}: {file} does not hold {item} in PEM; name a file with a line \"-----BEGIN ...\""
    );
    Ok(pem)
}

/// Rejects the redirects that would take credentials to a server that the user has not named.
fn safe_redirects() -> Policy {
    Policy::custom(|attempt| {
        let (Some(named), Some(last)) = (attempt.previous().first(), attempt.previous().last())
        else {
            return attempt.stop();
        };
        let origin = attempt.url().origin();
        let problem = if attempt.url().host_str() != named.host_str() {
            // It would get the client certificate and the body.
            "is another host"
        } else if origin != named.origin() && origin == last.origin() {
            // reqwest leaves `Authorization` out only for the step that changes the scheme or port, and adds it
            // again for the next one.
            "is another server, and redirects again"
        } else {
            return Policy::limited(MAX_REDIRECTS).redirect(attempt);
        };
        let target = origin.ascii_serialization();
        attempt.error(format!("{target} {problem}: use its URL if you trust it"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_or_unreadable_certificates_are_rejected() {
        let rejected = |variables: &[(&str, &str)]| {
            let made = client_builder(true, |name| {
                let found = variables.iter().find(|(variable, _)| *variable == name);
                found.map(|(_, value)| (*value).to_owned())
            });
            made.err().map(|error| error.to_string())
        };
        assert_eq!(rejected(&[]), None);
        assert_eq!(rejected(&[(CA_FILE, "")]), None);
        let missing = "/nowhere/ca.pem";
        let want = format!("SPANMILL_CA_FILE: cannot read {missing}");
        assert_eq!(rejected(&[(CA_FILE, missing)]), Some(want));
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, content: &[u8]| {
            std::fs::write(directory.path().join(name), content).unwrap();
            directory.path().join(name).display().to_string()
        };
        let pem = |kind: &str| format!("-----BEGIN {kind}-----\nAAAA\n-----END {kind}-----\n");
        let certificate = file("certificate", pem("CERTIFICATE").as_bytes());
        let key = file("key", pem("PRIVATE KEY").as_bytes());
        let want = "SPANMILL_CERT_FILE and SPANMILL_KEY_FILE belong together: set both or neither";
        assert_eq!(
            rejected(&[(CERT_FILE, &certificate)]).as_deref(),
            Some(want)
        );
        assert_eq!(rejected(&[(KEY_FILE, &key)]).as_deref(), Some(want));
        for (variable, wrong, item) in [
            (CA_FILE, file("empty", b""), "a certificate"),
            (CA_FILE, file("der", b"\x30\x82\x01"), "a certificate"),
            (CERT_FILE, key, "a certificate"),
            (
                KEY_FILE,
                file("encrypted", pem("ENCRYPTED PRIVATE KEY").as_bytes()),
                "a private key",
            ),
        ] {
            let error = rejected(&[(variable, &wrong)]).unwrap();
            assert!(
                error.starts_with(&format!("{variable}: {wrong} does not hold {item}")),
                "{error}"
            );
        }
        let marked = format!("\u{feff}{}", pem("CERTIFICATE"));
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for saved in [marked.as_bytes(), &utf16] {
            let read = read_pem(CA_FILE, &file("saved", saved), CERTIFICATE);
            assert_eq!(read.unwrap(), pem("CERTIFICATE").as_bytes());
        }
    }
}
