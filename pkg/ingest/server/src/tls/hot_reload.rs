//! Hot reload: a value that is built from files, and built again when they change.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lifecycle::{Shutdown, TaskGroup};
use parking_lot::Mutex;
use telemetry::error_chain;
use tokio::time::sleep;

/// Settings that name files, and how to build a value from them.
pub trait LoadFromFiles: Send + Sync + 'static {
    /// The contents of the files.
    type Files: PartialEq + Send;
    /// The value that is built from them.
    type Output: Send + Sync;
    /// The error of reading or building.
    type Error: Error + Send;

    /// Reads the files.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    fn read(&self) -> Result<Self::Files, Self::Error>;

    /// Builds the value.
    ///
    /// # Errors
    ///
    /// The contents are invalid.
    fn build(&self, files: &Self::Files) -> Result<Self::Output, Self::Error>;
}

/// The value that was built from the files that were last read.
pub struct HotReloaded<S: LoadFromFiles> {
    source: S,
    files: Mutex<S::Files>,
    current: ArcSwap<S::Output>,
}

impl<S: LoadFromFiles> HotReloaded<S> {
    /// Reads the files and builds the value.
    ///
    /// # Errors
    ///
    /// Those of [`LoadFromFiles`].
    pub fn load(source: S) -> Result<Self, S::Error> {
        let files = source.read()?;
        let value = source.build(&files)?;
        Ok(Self {
            source,
            files: files.into(),
            current: ArcSwap::from_pointee(value),
        })
    }

    /// Returns the settings.
    pub fn source(&self) -> &S {
        &self.source
    }

    /// Returns the current value.
    pub fn current(&self) -> Arc<S::Output> {
        self.current.load_full()
    }

    /// Reads the files again; returns whether they had changed.
    ///
    /// # Errors
    ///
    /// Those of [`LoadFromFiles`]; then the value stays as it was.
    pub fn reload(&self) -> Result<bool, S::Error> {
        let files = self.source.read()?;
        let mut last = self.files.lock();
        if *last == files {
            return Ok(false);
        }
        self.current.store(Arc::new(self.source.build(&files)?));
        // The files are recorded only after a successful build, so that each check reports invalid ones
        // again.
        *last = files;
        Ok(true)
    }

    /// Checks the files for changes at an interval, until shutdown. Log lines name `file`.
    pub fn reload_in_background(
        self: &Arc<Self>,
        interval: Duration,
        file: &Path,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) {
        let (reloaded, shutdown) = (self.clone(), shutdown.clone());
        let file = file.display().to_string();
        tasks.spawn("tls-reload", async move {
            loop {
                tokio::select! {
                    () = sleep(interval) => {}
                    () = shutdown.requested() => return,
                }
                match reloaded.reload() {
                    Ok(true) => tracing::info!(file, "certificate reloaded"),
                    Ok(false) => {}
                    Err(error) => tracing::warn!(
                        file,
                        error = %error_chain(&error),
                        "cannot reload certificate, keeping the old one"
                    ),
                }
            }
        });
    }
}
