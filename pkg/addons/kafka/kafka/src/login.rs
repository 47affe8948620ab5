//! The login at brokers: addresses, TLS and SASL as properties of librdkafka, and bearer tokens.
//!
//! Source: <https://github.com/confluentinc/librdkafka/blob/master/CONFIGURATION.md>.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::{BearerTokenError, BearerTokens, SetupError};
use distributor::config::receivers::kafka::{
    KafkaConfig, KafkaSaslConfig, KafkaTlsConfig, SaslMechanism,
};
use model::Clock;
use settings::Secret;

/// The time after which a token without a known lifetime is replaced.
const DEFAULT_TOKEN_LIFETIME: Duration = Duration::from_secs(60);

/// The credentials for the brokers.
#[derive(Debug)]
pub struct Login {
    config: KafkaConfig,
    tokens: Option<BearerTokens>,
    clock: Clock,
}

/// Credentials that cannot be read or fetched.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// A setting, or the file that it names, cannot be used.
    #[error("{key}: {problem}")]
    Setting {
        /// The path of the setting below the receiver.
        key: String,
        /// The cause.
        problem: String,
    },
    /// The issuer has not given a token.
    #[error("cannot get a token for the login")]
    Token(#[from] BearerTokenError),
}

type Properties = Vec<(&'static str, Secret)>;

impl Login {
    /// Checks the settings and reads their files. Does not connect.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub fn new(config: &KafkaConfig, clock: Clock) -> Result<Self, LoginError> {
        let tokens = config.auth.sasl.as_ref().and_then(token_issuer).transpose();
        let tokens = tokens.map_err(|error| {
            let problem = telemetry::error_chain(&error).to_string();
            // The message names the block as remote write does.
            unusable("auth.sasl", problem.replace("sigv4", "aws_msk"))
        })?;
        let login = Self {
            config: config.clone(),
            tokens,
            clock,
        };
        login.properties()?;
        Ok(login)
    }

    /// Returns the properties for a client. Reads the files again, so that the result changes when
    /// a certificate or password is replaced. Blocks.
    ///
    /// # Errors
    ///
    /// A file that cannot be used.
    pub fn properties(&self) -> Result<Properties, LoginError> {
        let config = &self.config;
        let sasl = config.auth.sasl.as_ref();
        let is_msk = sasl.is_some_and(|sasl| sasl.mechanism == SaslMechanism::AwsMskIam);
        let tls = config.tls.clone().filter(KafkaTlsConfig::is_enabled);
        let tls = tls.or_else(|| is_msk.then(KafkaTlsConfig::default));
        let protocol = match (sasl, &tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        let mut properties = vec![
            (
                "bootstrap.servers",
                Secret::new(config.brokers.join(",").replace(' ', "")),
            ),
            ("client.id", Secret::new(&config.client_id)),
            ("client.rack", Secret::new(&config.rack_id)),
            ("security.protocol", Secret::new(protocol)),
        ];
        if let Some(tls) = &tls {
            properties.extend(tls_properties(tls)?);
        }
        if let Some(sasl) = sasl {
            properties.extend(sasl_properties(sasl)?);
        }
        properties.retain(|(_, value)| !value.is_empty());
        Ok(properties)
    }

    /// Returns a new bearer token and its expiry, as the time since the Unix epoch. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The reason why there is no token.
    pub async fn token(&self) -> Result<(Secret, Duration), LoginError> {
        let now = Duration::from_nanos(self.clock.unix_nanos());
        if let Some(tokens) = &self.tokens {
            let token = tokens.fetch(UNIX_EPOCH + now).await?;
            let lifetime = token.lifetime.unwrap_or(DEFAULT_TOKEN_LIFETIME);
            // librdkafka calculates in microseconds, which a huge lifetime would overflow.
            return Ok((token.value, now + lifetime.min(Duration::from_hours(24))));
        }
        let sasl = self.config.auth.sasl.as_ref();
        let token = read(
            "auth.sasl.token_file",
            sasl.map_or("", |sasl| &sasl.token_file),
        )?;
        Ok((token, now + DEFAULT_TOKEN_LIFETIME))
    }

    /// Returns a token for [`rdkafka::ClientContext::generate_oauth_token`]. Blocks, so it must not
    /// be called in a task.
    ///
    /// # Errors
    ///
    /// The reason why there is no token, with all causes in its text.
    #[cfg(all(feature = "client", target_os = "linux"))]
    pub fn oauth_token(
        &self,
        runtime: &tokio::runtime::Handle,
    ) -> Result<rdkafka::client::OAuthToken, Box<dyn std::error::Error>> {
        let fetched = runtime.block_on(self.token());
        let (token, expiry) =
            fetched.map_err(|error| telemetry::error_chain(&error).to_string())?;
        Ok(rdkafka::client::OAuthToken {
            token: token.expose().to_owned(),
            // Brokers take the principal from the token. librdkafka only logs this name.
            principal_name: "spanmill".to_owned(),
            lifetime_ms: expiry.as_millis().try_into()?,
        })
    }
}

fn token_issuer(sasl: &KafkaSaslConfig) -> Option<Result<BearerTokens, SetupError>> {
    match sasl.mechanism {
        SaslMechanism::OAuthBearer => sasl.oauth2.as_ref().map(BearerTokens::oauth2),
        SaslMechanism::AwsMskIam => Some(BearerTokens::amazon_msk(
            &sasl.aws_msk.clone().unwrap_or_default(),
        )),
        SaslMechanism::Plain | SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => None,
    }
}

fn sasl_properties(sasl: &KafkaSaslConfig) -> Result<Properties, LoginError> {
    let mechanism = match sasl.mechanism {
        SaslMechanism::Plain => "PLAIN",
        SaslMechanism::ScramSha256 => "SCRAM-SHA-256",
        SaslMechanism::ScramSha512 => "SCRAM-SHA-512",
        SaslMechanism::OAuthBearer | SaslMechanism::AwsMskIam => {
            return Ok(vec![("sasl.mechanism", Secret::new("OAUTHBEARER"))]);
        }
    };
    let password = match sasl.password_file.as_str() {
        "" => sasl.password.clone(),
        file => read("auth.sasl.password_file", file)?,
    };
    Ok(vec![
        ("sasl.mechanism", Secret::new(mechanism)),
        ("sasl.username", Secret::new(&sasl.username)),
        ("sasl.password", password),
    ])
}

fn tls_properties(tls: &KafkaTlsConfig) -> Result<Properties, LoginError> {
    let mut properties = vec![
        (
            "ssl.certificate.pem",
            pem("cert", &tls.cert_file, &tls.cert_pem, "CERTIFICATE")?,
        ),
        (
            "ssl.key.pem",
            pem("key", &tls.key_file, &tls.key_pem, "PRIVATE KEY")?,
        ),
    ];
    if tls.insecure_skip_verify {
        properties.push(("enable.ssl.certificate.verification", Secret::new("false")));
        properties.push(("ssl.endpoint.identification.algorithm", Secret::new("none")));
        return Ok(properties);
    }
    let mut roots = pem("ca", &tls.ca_file, &tls.ca_pem, "CERTIFICATE")?
        .expose()
        .to_owned();
    if roots.is_empty() || tls.include_system_ca_certs_pool {
        roots += &system_roots();
    }
    if roots.is_empty() {
        return Err(unusable(
            "tls.ca_file",
            "is required, because the system has no CA certificates",
        ));
    }
    properties.push(("ssl.ca.pem", Secret::new(roots)));
    Ok(properties)
}

/// Returns the system's CA certificates in PEM. A static OpenSSL does not know their directory.
fn system_roots() -> String {
    let mut pem = String::new();
    for certificate in rustls_native_certs::load_native_certs().certs {
        pem += "\n-----BEGIN CERTIFICATE-----\n";
        // 48 bytes make the 64 characters of a line: https://www.rfc-editor.org/rfc/rfc7468#section-2.
        for line in certificate.chunks(48) {
            STANDARD.encode_string(line, &mut pem);
            pem.push('\n');
        }
        pem += "-----END CERTIFICATE-----";
    }
    pem
}

/// Returns the text of the setting `<name>_file` or `<name>_pem`, which is empty if neither is set.
fn pem(name: &str, file: &str, text: &Secret, label: &str) -> Result<Secret, LoginError> {
    let (key, text) = if file.is_empty() {
        (format!("tls.{name}_pem"), text.clone())
    } else {
        let key = format!("tls.{name}_file");
        let text = read(&key, file)?;
        (key, text)
    };
    // librdkafka fails on any text after the last certificate.
    let end = format!("{label}-----");
    match text.expose().rsplit_once(&end) {
        Some((blocks, _)) => Ok(Secret::new(format!("{blocks}{end}"))),
        None if text.is_empty() => Ok(text),
        None => Err(unusable(
            &key,
            format!("has no {} in PEM format", label.to_lowercase()),
        )),
    }
}

fn read(key: &str, file: &str) -> Result<Secret, LoginError> {
    let text =
        settings::read_text(Path::new(file)).map_err(|problem| unusable(key, problem.summary()))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(unusable(key, format!("{file} is empty"))),
        text => Ok(Secret::new(text)),
    }
}

fn unusable(key: &str, problem: impl Into<String>) -> LoginError {
    LoginError::Setting {
        key: key.to_owned(),
        problem: problem.into(),
    }
}
