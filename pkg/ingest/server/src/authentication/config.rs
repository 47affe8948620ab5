//! Settings of authentication: credentials with their tenants and roles.

use std::collections::HashSet;
use std::fmt;
use std::path::PathBuf;

use model::TenantId;
use schemars::JsonSchema;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use settings::{Problem, Secret};

use super::password;
use super::permissions::Role;

/// Stands for all tenants.
pub(super) const ALL: &str = "*";

/// The credentials that requests need. Without any credential, everyone who can reach a listener
/// has full access, and may name any tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Authentication")]
pub struct AuthenticationConfig {
    /// Credentials that cannot change while the process runs. Default: none.
    pub credentials: Vec<CredentialConfig>,
    /// File with further credentials, in a `credentials` list as here. It may change: it is checked
    /// every second. While it is invalid, the last valid credentials stay in use. Default: empty,
    /// no file.
    pub file: PathBuf,
}

/// The content of the credentials file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct CredentialsDocument {
    /// `None` if the key has no value.
    pub(super) credentials: Option<Vec<CredentialConfig>>,
}

/// One credential: one of `bearer_hash`, `basic` and `client_certificate`, with its tenants and
/// roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Credential")]
pub struct CredentialConfig {
    /// The unique name of the credential in logs and metrics.
    pub name: String,
    /// Hash of a bearer token: `sha256:` and 64 hexadecimal digits. Only for random tokens of at
    /// least 128 bits. `spanmillctl hash-credential --generate` creates a token and its hash.
    #[serde(skip_serializing_if = "Secret::is_empty")]
    pub bearer_hash: Secret,
    /// Username and password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basic: Option<BasicConfig>,
    /// Client certificate, on listeners that ask for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<ClientCertificateConfig>,
    /// The permitted tenants: a list of ids, or `"*"` for all. If there is only one, requests need
    /// not name it.
    #[serde(deserialize_with = "one_or_more")]
    pub tenants: Vec<String>,
    /// The permitted kinds of requests.
    pub roles: Vec<Role>,
    /// Makes this the credential of a proxy for single sign-on, which has no `tenants` and `roles`
    /// itself. Its requests name a person in `X-Forwarded-User`, and have the rights of the groups in
    /// `X-Forwarded-Groups`. Default: none, and these headers are ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupConfig>,
}

/// The rights of a group of people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CredentialGroup")]
pub struct GroupConfig {
    /// The name of the group, exactly as the proxy sends it. It cannot contain a comma.
    pub name: String,
    /// The permitted tenants: a list of ids, or `"*"` for all.
    #[serde(deserialize_with = "one_or_more")]
    pub tenants: Vec<String>,
    /// The permitted kinds of requests for these tenants.
    pub roles: Vec<Role>,
}

/// A username and its password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "BasicCredential")]
pub struct BasicConfig {
    /// The unique username.
    pub username: String,
    /// Hash of the password: a PHC string of Argon2, from `spanmillctl hash-credential`.
    pub password_hash: Secret,
}

/// The name that a client certificate must have. The listener checks the chain of the certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CertificateCredential")]
pub struct ClientCertificateConfig {
    /// The common name of its subject.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject_common_name: String,
    /// One of its subject alternative names: a DNS name, an e-mail address or a URI such as a
    /// SPIFFE id. If another credential has the common name of the same certificate, this one has
    /// precedence.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub san: String,
}

impl AuthenticationConfig {
    /// Whether requests need a credential.
    pub fn is_on(&self) -> bool {
        !self.credentials.is_empty() || !self.file.as_os_str().is_empty()
    }

    /// Checks the values, and returns all problems. Does not read the file. `path` is the path of
    /// this block.
    pub fn validate(&self, path: &str) -> Vec<Problem> {
        UniqueKeys::default().validate(&self.credentials, &format!("{path}.credentials"))
    }

    /// Whether any credential is a token or a password, which needs TLS against eavesdropping. A
    /// file may contain such credentials, and counts as if it did.
    pub fn has_secrets_in_transit(&self) -> bool {
        let is_named = !self.file.as_os_str().is_empty();
        is_named
            || self
                .credentials
                .iter()
                .any(|one| one.client_certificate.is_none())
    }
}

impl CredentialConfig {
    /// Checks the credential by itself. Returns the setting that is wrong, and a message.
    fn problem(&self) -> Option<(&'static str, String)> {
        let methods = [
            !self.bearer_hash.is_empty(),
            self.basic.is_some(),
            self.client_certificate.is_some(),
        ];
        if self.name.is_empty() {
            return Some(("name", "may not be empty".into()));
        }
        if methods.into_iter().filter(|is_set| *is_set).count() != 1 {
            let message = "needs exactly one of bearer_hash, basic and client_certificate";
            return Some(("", message.into()));
        }
        if !self.bearer_hash.is_empty() && password::token_digest(&self.bearer_hash).is_none() {
            let message = "is not sha256: and 64 hexadecimal digits; spanmillctl hash-credential \
                           --token creates one";
            return Some(("bearer_hash", message.into()));
        }
        if let Some(basic) = &self.basic {
            if basic.username.is_empty() || basic.username.contains(':') {
                let message = "may not be empty or contain a colon";
                return Some(("basic.username", message.into()));
            }
            if !password::is_password_hash(&basic.password_hash) {
                let message = "is not a PHC string of Argon2 with at most 256 MiB of memory; \
                               spanmillctl hash-credential creates one";
                return Some(("basic.password_hash", message.into()));
            }
        }
        if let Some(certificate) = &self.client_certificate
            && certificate.san.is_empty() == certificate.subject_common_name.is_empty()
        {
            let message = "needs one of subject_common_name and san";
            return Some(("client_certificate", message.into()));
        }
        if self.groups.is_empty() {
            return problem_of_rights(&self.tenants, &self.roles);
        }
        if !self.tenants.is_empty() || !self.roles.is_empty() {
            return Some((
                "groups",
                "a credential with groups has no tenants and roles of its own".into(),
            ));
        }
        self.groups.iter().find_map(|group| {
            let name = group.name.as_str();
            let (key, message) = if name.is_empty() || name.contains(',') || name.trim() != name {
                (
                    "name",
                    "may not be empty, contain a comma, or begin or end with a space".to_owned(),
                )
            } else {
                problem_of_rights(&group.tenants, &group.roles)?
            };
            Some(("groups", format!("{key} of the group {name:?}: {message}")))
        })
    }

    /// Returns the keys that must be unique, with the settings that have them.
    fn unique_keys(&self) -> [(&'static str, String); 2] {
        let secret = if let Some(basic) = &self.basic {
            ("basic.username", format!("user {}", basic.username))
        } else if let Some(certificate) = &self.client_certificate {
            let key = format!(
                "certificate {} {}",
                certificate.san, certificate.subject_common_name
            );
            ("client_certificate", key)
        } else {
            let digest = self.bearer_hash.expose().to_ascii_lowercase();
            ("bearer_hash", format!("token {digest}"))
        };
        [("name", format!("name {}", self.name)), secret]
    }
}

/// The keys of the credentials so far. No two credentials may have the same key.
#[derive(Debug, Default)]
pub(super) struct UniqueKeys(HashSet<String>);

impl UniqueKeys {
    /// Checks the credentials of a list at `path`, also against each other and the earlier ones.
    pub(super) fn validate(
        &mut self,
        credentials: &[CredentialConfig],
        path: &str,
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (index, credential) in credentials.iter().enumerate() {
            let at = |key: &str| match key {
                "" => format!("{path}[{index}]"),
                key => format!("{path}[{index}].{key}"),
            };
            if let Some((key, message)) = credential.problem() {
                problems.push(Problem::new(at(key), message));
                continue;
            }
            for (key, value) in credential.unique_keys() {
                if !self.0.insert(value) {
                    problems.push(Problem::new(
                        at(key),
                        "another credential has the same value",
                    ));
                }
            }
        }
        problems
    }
}

/// Checks the rights of a credential or a group. Returns the setting that is wrong, and a message.
fn problem_of_rights(tenants: &[String], roles: &[Role]) -> Option<(&'static str, String)> {
    if tenants.is_empty() {
        return Some((
            "tenants",
            "may not be empty; \"*\" means all tenants".into(),
        ));
    }
    for tenant in tenants.iter().filter(|tenant| *tenant != ALL) {
        if let Err(error) = TenantId::parse(tenant) {
            return Some(("tenants", error.to_string()));
        }
    }
    if roles.is_empty() {
        let message = "may not be empty; expected some of write, read, admin, spans, support";
        return Some(("roles", message.into()));
    }
    if roles.contains(&Role::Support) && tenants.iter().all(|tenant| tenant != ALL) {
        return Some((
            "roles",
            "support shows all tenants, so it needs the tenants \"*\"".into(),
        ));
    }
    None
}

/// Deserializes a list of texts, or a single text as a list of one.
fn one_or_more<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    struct OneOrMore;

    impl<'de> Visitor<'de> for OneOrMore {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of tenants, or \"*\"")
        }

        fn visit_str<E>(self, one: &str) -> Result<Vec<String>, E> {
            Ok(vec![one.to_owned()])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<String>, A::Error> {
            let mut all = Vec::new();
            while let Some(one) = list.next_element()? {
                all.push(one);
            }
            Ok(all)
        }
    }

    deserializer.deserialize_any(OneOrMore)
}
