//! Profiles in the shared credentials and config files of AWS.
//!
//! Source: <https://docs.aws.amazon.com/sdkref/latest/guide/file-format.html>.

use std::path::{Path, PathBuf};

use object_store::aws::AwsCredential;
use tenant_config::remote_write::cloud::SigV4Config;

use crate::authentication::error::CredentialsError;
use crate::environment::Environment;

/// A profile, and the files that may define it.
#[derive(Debug)]
pub(super) struct Profile {
    name: String,
    credentials: PathBuf,
    config: PathBuf,
}

impl Profile {
    /// Selects the profile of the settings, or else of the environment.
    pub(super) fn select(config: &SigV4Config, environment: &Environment) -> Self {
        let name = Some(config.profile.as_str()).filter(|name| !name.is_empty());
        let name = name.or(environment.get("AWS_PROFILE"));
        let home = Path::new(environment.get("HOME").unwrap_or("/")).join(".aws");
        let file = |variable, name| match environment.get(variable) {
            Some(path) => PathBuf::from(path),
            None => home.join(name),
        };
        Self {
            name: name.unwrap_or("default").to_owned(),
            credentials: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            config: file("AWS_CONFIG_FILE", "config"),
        }
    }

    /// Reads the profile's region.
    pub(super) fn region(&self) -> Option<String> {
        let mut sections = self.sections();
        sections.find_map(|(text, section)| value(&text, &section, "region"))
    }

    /// Reads the profile's keys.
    ///
    /// # Errors
    ///
    /// A profile without keys.
    pub(super) fn keys(&self) -> Result<AwsCredential, CredentialsError> {
        // All keys come from a single read of one file: it may be replaced at any time.
        let keys = self.sections().find_map(|(text, section)| {
            let value = |key| value(&text, &section, key);
            Some(AwsCredential {
                key_id: value("aws_access_key_id")?,
                secret_key: value("aws_secret_access_key")?,
                token: value("aws_session_token"),
            })
        });
        keys.ok_or_else(|| CredentialsError::File {
            path: self.credentials.clone(),
            problem: format!(
                "has no aws_access_key_id and aws_secret_access_key of the profile {:?}",
                self.name
            ),
        })
    }

    /// Reads the files that exist. Returns their texts, each with the name of the profile's
    /// section. The credentials file takes precedence.
    fn sections(&self) -> impl Iterator<Item = (String, String)> {
        let in_config = match self.name.as_str() {
            "default" => "default".to_owned(),
            name => format!("profile {name}"),
        };
        let files = [
            (&self.credentials, self.name.clone()),
            (&self.config, in_config),
        ];
        files.into_iter().filter_map(|(path, section)| {
            let text = std::fs::read_to_string(path).ok()?;
            Some((text, section))
        })
    }
}

/// Finds a value in a section of an INI file.
fn value(text: &str, section: &str, key: &str) -> Option<String> {
    let mut is_in_section = false;
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[') {
            let name = name.split(']').next().unwrap_or_default();
            is_in_section = name.split_whitespace().eq(section.split_whitespace());
        } else if is_in_section
            && let Some((name, value)) = line.split_once('=')
            && name.trim().eq_ignore_ascii_case(key)
        {
            return Some(value.trim().to_owned()).filter(|value| !value.is_empty());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_in_their_section() {
        let text = "# comment\n[default]\nregion = eu-west-1\n\n[ profile  b ] ; comment\r\n\
                    aws_access_key_id=AK=\r\nregion =\n[c]\n  Region = us-east-2 \n";
        for (section, key, want) in [
            ("default", "region", Some("eu-west-1")),
            ("profile b", "aws_access_key_id", Some("AK=")),
            ("profile b", "region", None),
            ("c", "region", Some("us-east-2")),
            ("c", "aws_access_key_id", None),
            ("d", "region", None),
        ] {
            assert_eq!(
                value(text, section, key).as_deref(),
                want,
                "{section}.{key}"
            );
        }
    }

    #[test]
    fn keys_are_all_from_one_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let profile = Profile {
            name: "p".to_owned(),
            credentials: file(
                "credentials",
                "[p]\naws_access_key_id=A\naws_session_token=AT",
            ),
            config: file(
                "config",
                "[profile p]\naws_access_key_id=B\naws_secret_access_key=BS",
            ),
        };
        let keys = profile.keys().unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key), ("B", "BS"));
        assert_eq!(keys.token, None);
    }
}
