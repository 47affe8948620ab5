//! TLS for connections to generators. Certificates are reloaded when their files change.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lifecycle::{Shutdown, TaskGroup};
use rustls::ClientConfig;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use server::tls::{HotReloaded, LoadFromFiles};
use tls::{ClientError, ClientSettings, PemError, PemFile, ServerCertificateVerifier, Trust};
use tokio_rustls::TlsConnector;

use crate::config::GrpcClientConfig;

/// The interval at which the files are checked for changes, as on the listeners.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// TLS settings for connections to generators that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClientTlsError {
    /// A file cannot be used.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// `tls_ca_path` is empty, and the system trusts no certificates.
    #[error("the system has no certificates to trust; name them in tls_ca_path")]
    NoRoots,
    /// The certificate, its key or a CA certificate cannot be used.
    #[error(transparent)]
    Unusable(#[from] ClientError),
}

/// The loaded TLS settings. Clones share the certificates.
#[derive(Clone)]
pub(crate) struct ClientTls(Arc<HotReloaded<GrpcClientConfig>>);

/// The files as they were last read; `None` for those that are not set.
#[derive(PartialEq, Eq)]
pub struct ClientFiles {
    ca: Option<PemFile>,
    certificate: Option<PemFile>,
    key: Option<PemFile>,
}

impl ClientTls {
    /// Reads the files. Returns `None` if TLS is disabled.
    ///
    /// # Errors
    ///
    /// [`ClientTlsError`].
    pub(crate) fn load(config: &GrpcClientConfig) -> Result<Option<Self>, ClientTlsError> {
        let load = || HotReloaded::load(config.clone());
        let loaded = config.tls_enabled.then(load).transpose()?;
        Ok(loaded.map(|loaded| Self(Arc::new(loaded))))
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.0.current().into()
    }

    /// Returns the name that the certificate of a generator must have.
    ///
    /// # Errors
    ///
    /// [`InvalidDnsNameError`] if `tls_server_name` is not a host name.
    pub(crate) fn server_name(
        &self,
        address: IpAddr,
    ) -> Result<ServerName<'static>, InvalidDnsNameError> {
        let name = &self.0.source().tls_server_name;
        if name.is_empty() {
            return Ok(ServerName::from(address));
        }
        ServerName::try_from(name.clone())
    }

    /// Reloads changed files until shutdown. Open connections keep their certificates.
    pub(crate) fn reload_in_background(&self, tasks: &TaskGroup, shutdown: &Shutdown) {
        let file = &self.0.source().tls_cert_path;
        self.0
            .reload_in_background(RELOAD_INTERVAL, file, tasks, shutdown);
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientTls").field(self.0.source()).finish()
    }
}

impl LoadFromFiles for GrpcClientConfig {
    type Files = ClientFiles;
    type Output = ClientConfig;
    type Error = ClientTlsError;

    fn read(&self) -> Result<ClientFiles, ClientTlsError> {
        Ok(ClientFiles {
            ca: PemFile::read_if_set("tls_ca_path", &self.tls_ca_path)?,
            certificate: PemFile::read_if_set("tls_cert_path", &self.tls_cert_path)?,
            key: PemFile::read_if_set("tls_key_path", &self.tls_key_path)?,
        })
    }

    fn build(&self, files: &ClientFiles) -> Result<ClientConfig, ClientTlsError> {
        let verifier = server_verifier(files.ca.as_ref())?;
        let settings = ClientSettings {
            identity: files.certificate.as_ref().zip(files.key.as_ref()),
            protocols: &[tls::HTTP_2],
            ..ClientSettings::new(Trust::Verified(verifier))
        };
        Ok(settings.build()?)
    }
}

/// Makes the verifier of generators' certificates, which trusts the certificates in `ca_file`,
/// or the system's if that is `None`.
fn server_verifier(ca_file: Option<&PemFile>) -> Result<ServerCertificateVerifier, ClientTlsError> {
    let trusted = match ca_file {
        Some(file) => {
            let trusted = file.certificates()?;
            // The verifier would skip a certificate that it cannot use. In this file it is an error.
            tls::authorities(trusted.clone()).map_err(ClientError::Unusable)?;
            trusted
        }
        None => tls::system_certificates(),
    };
    ServerCertificateVerifier::new(trusted).ok_or(ClientTlsError::NoRoots)
}

#[cfg(test)]
mod tests;
