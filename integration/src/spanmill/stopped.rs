//! A spanmill that has stopped, and can start again with its data.

use std::path::Path;
use std::time::Duration;

use super::{Spanmill, Stopped};

impl Stopped {
    /// Returns the working directory. Its subdirectory `data` is the data directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.place.directory.path()
    }

    /// Returns the log of the process.
    #[must_use]
    pub fn log(&self) -> &str {
        &self.log
    }

    /// Returns the number of spans that all processes so far counted in span metrics; `None` if one
    /// was killed.
    #[must_use]
    pub fn calls(&self) -> Option<u64> {
        self.place.calls
    }

    /// Returns how long the process took to stop.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.took
    }

    /// Sets the program for the next start.
    #[must_use]
    pub fn with_program(mut self, program: &Path) -> Self {
        self.place.program = Some(program.to_owned());
        self
    }

    /// Starts it again with the same ports, settings and data.
    ///
    /// # Errors
    ///
    /// If it does not get ready.
    pub async fn start(self) -> anyhow::Result<Spanmill> {
        self.place.start().await
    }
}
