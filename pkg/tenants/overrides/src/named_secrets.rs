//! Secrets that the configuration defines, so that documents of the API need only their names.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{Problem, Secret};

/// A password, token, key or URL. Set either `value` or `file`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamedSecret {
    /// Text of the secret. Default: none.
    pub value: Secret,
    /// File with the secret. It is read again once per `per_tenant_override_period`. White space at
    /// its start and end is ignored. Default: none.
    pub file: PathBuf,
}

/// The value of each secret, or the reason why it has none.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct SecretValues {
    pub(crate) by_name: BTreeMap<String, Result<Secret, String>>,
    /// The directory with further secrets.
    pub(crate) directory: Option<PathBuf>,
    /// The warning while the directory cannot be listed.
    pub(crate) unreadable: Option<String>,
}

impl NamedSecret {
    pub(crate) fn problem(&self, name: &str) -> Option<Problem> {
        let path = format!("overrides.secrets.{name}");
        (self.value.is_empty() != self.has_file())
            .then(|| Problem::new(path, "set exactly one of value and file"))
    }

    pub(crate) fn has_file(&self) -> bool {
        !self.file.as_os_str().is_empty()
    }

    fn read(&self) -> Result<Secret, String> {
        if !self.has_file() {
            return Ok(self.value.clone());
        }
        let text = settings::read_text(&self.file).map_err(|problems| problems.summary())?;
        match text.trim_start_matches('\u{feff}').trim() {
            "" => Err(format!("{}: the file is empty", self.file.display())),
            text => Ok(Secret::new(text)),
        }
    }
}

impl SecretValues {
    /// Reads all secrets for the first time.
    pub(crate) fn read(
        secrets: &BTreeMap<String, NamedSecret>,
        directory: Option<PathBuf>,
    ) -> Self {
        Self {
            directory,
            ..Self::default()
        }
        .reread(secrets)
    }

    /// Reads all secrets. One whose file or directory has become unreadable, or whose file is empty, keeps its value.
    pub(crate) fn reread(&self, secrets: &BTreeMap<String, NamedSecret>) -> Self {
        let listed = self.directory.as_ref().map(fs::read_dir).transpose();
        let unreadable = listed
            .as_ref()
            .err()
            .map(|error| format!("cannot read overrides.secrets_directory: {error}"));
        let entries = listed.ok().flatten().into_iter().flatten();
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let files = names.filter_map(|name| self.in_directory(&name).map(|secret| (name, secret)));
        let mut all: BTreeMap<_, _> = files.collect();
        all.extend(secrets.clone());
        let values = all.iter().map(|(name, secret)| {
            let last = self.by_name.get(name).cloned().and_then(Result::ok);
            let value = secret.read().or_else(|reason| last.ok_or(reason));
            (name.clone(), value)
        });
        let mut by_name = match unreadable {
            Some(_) => self.by_name.clone(),
            None => BTreeMap::new(),
        };
        by_name.extend(values);
        Self {
            by_name,
            directory: self.directory.clone(),
            unreadable,
        }
    }

    /// Returns whether a document names a secret that differs from `before`.
    pub(crate) fn affect(&self, before: &Self, document: &Value) -> bool {
        match document {
            Value::Array(items) => items.iter().any(|it| self.affect(before, it)),
            Value::Object(fields) => {
                let name = fields.get("secret").and_then(Value::as_str);
                name.is_some_and(|name| self.by_name.get(name) != before.by_name.get(name))
                    || fields.values().any(|it| self.affect(before, it))
            }
            _ => false,
        }
    }

    /// Returns the secret in the directory that has a name. A path is no name.
    fn in_directory(&self, name: &str) -> Option<NamedSecret> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_name = !name.starts_with('.') && name.bytes().all(is_plain);
        let file = self.directory.as_ref()?.join(name);
        // Links count, because Kubernetes mounts secrets as links.
        (is_name && file.is_file()).then(|| NamedSecret {
            file,
            ..NamedSecret::default()
        })
    }

    /// Returns a secret, or a message for the setting that refers to it.
    pub(crate) fn get(&self, name: &str) -> Result<Secret, String> {
        let known = self.by_name.get(name).cloned();
        // A script writes a file and refers to it at once, before the directory is read again.
        match known.or_else(|| Some(self.in_directory(name)?.read())) {
            Some(Ok(secret)) => Ok(secret),
            Some(Err(reason)) => Err(format!("the secret {name:?} has no value: {reason}")),
            // The name is not repeated, because it may be the password itself.
            None => Err("names a secret that overrides.secrets does not define, and that is no file in overrides.secrets_directory".to_owned()),
        }
    }

    /// Returns a warning for each secret without a value, and for an unreadable directory.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.by_name
            .keys()
            .filter_map(|name| self.get(name).err())
            .chain(self.unreadable.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_file_affects_only_its_documents_and_outlasts_an_unreadable_directory() {
        let (directory, none) = (tempfile::tempdir().unwrap(), BTreeMap::new());
        fs::write(directory.path().join("old"), "1").unwrap();
        let before = SecretValues::read(&none, Some(directory.path().to_owned()));
        fs::write(directory.path().join("new"), "2").unwrap();
        let after = before.reread(&none);
        for (name, want) in [("old", false), ("new", true)] {
            let document = serde_json::json!({"list": [{"key": {"secret": name}}]});
            assert_eq!(after.affect(&before, &document), want);
        }
        directory.close().unwrap();
        let kept = after.reread(&none);
        assert_eq!(kept.by_name, after.by_name);
        assert_eq!(kept.warnings().count(), 1);
    }
}
