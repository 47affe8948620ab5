//! Commands of an operator that must survive a restart, such as `prepare-downscale`. Each is stored
//! as an empty file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use lifecycle::durable_files;

/// The commands that a generator in a cluster understands.
#[derive(Clone, Debug)]
pub struct OperatorCommands {
    /// The next shutdown is permanent.
    pub downscale: PersistedFlag,
    /// The generator accepts no new spans.
    pub read_only: PersistedFlag,
}

/// A flag that is set if its file exists.
#[derive(Clone, Debug)]
pub struct PersistedFlag {
    directory: PathBuf,
    file: &'static str,
}

impl OperatorCommands {
    /// Returns the flags in a data directory.
    pub fn new(storage: &Path) -> Self {
        let flag = |file| PersistedFlag {
            directory: storage.to_owned(),
            file,
        };
        Self {
            downscale: flag("prepared-for-downscale"),
            read_only: flag("read-only"),
        }
    }
}

impl PersistedFlag {
    /// Returns whether the flag is set.
    ///
    /// # Errors
    ///
    /// I/O errors.
    pub fn is_set(&self) -> io::Result<bool> {
        self.path().try_exists()
    }

    /// Sets the flag. It is durable when this returns. Blocks.
    ///
    /// # Errors
    ///
    /// I/O errors. The flag may be set or not then.
    pub fn set(&self) -> io::Result<()> {
        File::create(self.path())?.sync_all()?;
        durable_files::sync_directory(&self.directory)
    }

    /// Clears the flag. This is durable when it returns. Blocks.
    ///
    /// # Errors
    ///
    /// I/O errors. The flag may be set or not then.
    pub fn clear(&self) -> io::Result<()> {
        durable_files::remove_file(&self.path())
    }

    fn path(&self) -> PathBuf {
        self.directory.join(self.file)
    }
}
