//! Reads the credentials file when it has changed.

use std::path::PathBuf;
use std::time::Duration;

use settings::{Problem, Problems};

use super::config::{AuthenticationConfig, CredentialConfig, CredentialsDocument, UniqueKeys};
use super::password::{Digest, digest};

/// The interval at which the file is checked for changes.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The credentials of the settings, and the file with further ones.
#[derive(Debug)]
pub(super) struct CredentialsFile {
    fixed: Vec<CredentialConfig>,
    file: Option<PathBuf>,
    /// The digest of the last content, or the last error of reading it. Neither is handled twice.
    last: Option<Result<Digest, String>>,
}

impl CredentialsFile {
    pub(super) fn new(config: &AuthenticationConfig) -> Self {
        let is_named = !config.file.as_os_str().is_empty();
        Self {
            fixed: config.credentials.clone(),
            file: is_named.then(|| config.file.clone()),
            last: None,
        }
    }

    pub(super) fn is_named(&self) -> bool {
        self.file.is_some()
    }

    /// Returns all credentials; `None` if the file has not changed since the last call.
    ///
    /// # Errors
    ///
    /// All problems of the file, once for each of its versions.
    pub(super) fn read(&mut self) -> Result<Option<Vec<CredentialConfig>>, Problems> {
        let Some(file) = &self.file else {
            return Ok(Some(self.fixed.clone()));
        };
        let text = match settings::read_text(file) {
            Ok(text) => text,
            Err(problems) => {
                return match self.is_new(Err(problems.to_string())) {
                    true => Err(problems),
                    false => Ok(None),
                };
            }
        };
        let name = file.display().to_string();
        if !self.is_new(Ok(digest(&text))) {
            return Ok(None);
        }
        let root = settings::read_str(name, text)?;
        let document: CredentialsDocument = settings::decode(&root)?;
        let mut keys = UniqueKeys::default();
        // This only records the keys of the settings, so that duplicates of them in the file are found.
        keys.validate(&self.fixed, "");
        let mut problems = Problems::new();
        let credentials = document.credentials.as_deref().unwrap_or_default();
        let found = keys.validate(credentials, "credentials");
        problems.add_further(found.into_iter().map(|problem| {
            let place = root.locate(&problem.path).clone();
            problem.at(place)
        }));
        let is_unwritten = root.get("credentials").is_none();
        if is_unwritten || credentials.is_empty() && self.fixed.is_empty() {
            // The file may be written at this moment. With an empty list, all requests would be
            // rejected until it is complete.
            problems.add_further([Problem::new("credentials", "may not be empty")]);
        }
        let all = [self.fixed.as_slice(), credentials].concat();
        problems.or(Some(all))
    }

    /// Remembers the result of reading the file; returns whether it differs from the last one.
    fn is_new(&mut self, now: Result<Digest, String>) -> bool {
        let is_new = self.last.as_ref() != Some(&now);
        self.last = Some(now);
        is_new
    }
}
