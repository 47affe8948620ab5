//! Changes of files that survive a power failure.
//!
//! Syncing a file does not sync its entry in the directory, so the directory is synced as well:
//! <https://man7.org/linux/man-pages/man2/fsync.2.html>.
//!
//! All functions block, and return the errors of the file system. After an error, the change may or
//! may not have happened.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// An atomic replacement of a file: the content goes to an unfinished file in the same directory, which is then
/// renamed. Only one writer at a time may use that file. [`replace`] covers the usual case.
#[derive(Debug)]
#[must_use]
pub struct Replacement<'a> {
    path: &'a Path,
    unfinished: PathBuf,
    syncs: bool,
    is_private: bool,
}

impl<'a> Replacement<'a> {
    /// Prepares to replace `path`, by way of a file with the added extension `new`.
    pub fn of(path: &'a Path) -> Self {
        Self {
            path,
            unfinished: path.with_added_extension("new"),
            syncs: true,
            is_private: false,
        }
    }

    /// Sets the path of the unfinished file.
    pub fn via(mut self, unfinished: impl Into<PathBuf>) -> Self {
        self.unfinished = unfinished.into();
        self
    }

    /// Sets whether the new content survives a power failure. Default: true.
    pub fn syncs(mut self, syncs: bool) -> Self {
        self.syncs = syncs;
        self
    }

    /// Lets only the owner read the new file, and removes it if the replacement is not finished.
    pub fn private(mut self) -> Self {
        self.is_private = true;
        self
    }

    /// Replaces the file by `content`.
    pub fn write(self, content: &[u8]) -> io::Result<()> {
        self.prepare(|file| file.write_all(content))?;
        self.finish()
    }

    /// Creates the unfinished file, lets `fill` write it, and syncs it.
    pub fn prepare(&self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true);
        if self.is_private {
            // An existing file would keep its permissions, or could be a link.
            if_found(fs::remove_file(&self.unfinished))?;
            options.create_new(true).mode(0o600);
        }
        let mut file = options.open(&self.unfinished)?;
        fill(&mut file)?;
        if self.syncs { file.sync_all() } else { Ok(()) }
    }

    /// Renames the unfinished file, which must be written and synced, and syncs the directory.
    pub fn finish(self) -> io::Result<()> {
        fs::rename(&self.unfinished, self.path)?;
        if self.syncs {
            sync_parent(self.path)
        } else {
            Ok(())
        }
    }
}

impl Drop for Replacement<'_> {
    fn drop(&mut self) {
        if self.is_private {
            // The file is gone if the replacement was finished.
            let _ = fs::remove_file(&self.unfinished);
        }
    }
}

/// Replaces a file atomically, by way of a file with the added extension `new`. Creates the
/// directory if it is missing.
pub fn replace(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    Replacement::of(&directory.join(name)).write(content)
}

/// Removes a file, if it exists.
pub fn remove_file(path: &Path) -> io::Result<()> {
    if_found(fs::remove_file(path))?.map_or(Ok(()), |()| sync_parent(path))
}

/// Removes a directory with everything in it, if it exists.
pub fn remove_directory(path: &Path) -> io::Result<()> {
    if_found(fs::remove_dir_all(path))?.map_or(Ok(()), |()| sync_parent(path))
}

/// Makes the new, renamed and removed entries of a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Syncs the directory that contains `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync_directory)
}

/// Turns the error for a missing file or directory into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn a_private_file_is_for_its_owner_and_follows_no_link() {
        let root = tempfile::tempdir().unwrap();
        let [path, other] = ["a.json", "other"].map(|name| root.path().join(name));
        symlink(&other, root.path().join("a.json.new")).unwrap();
        Replacement::of(&path).private().write(b"secret").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"secret");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert!(!other.exists());
    }

    #[test]
    fn an_abandoned_private_file_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let [path, next] = ["a.json", "next"].map(|name| root.path().join(name));
        let replacement = Replacement::of(&path).via(&next).private();
        replacement.prepare(|file| file.write_all(b"new")).unwrap();
        assert_eq!(fs::read(&next).unwrap(), b"new");
        drop(replacement);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn replacing_leaves_one_file_with_the_last_content() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("missing");
        replace(&directory, "a.json", b"the first").unwrap();
        replace(&directory, "a.json", b"second").unwrap();
        assert_eq!(fs::read(directory.join("a.json")).unwrap(), b"second");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn a_failed_write_keeps_the_old_content() {
        let root = tempfile::tempdir().unwrap();
        replace(root.path(), "a.json", b"old").unwrap();
        fs::create_dir(root.path().join("a.json.new")).unwrap();
        let error = replace(root.path(), "a.json", b"new").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IsADirectory);
        assert_eq!(fs::read(root.path().join("a.json")).unwrap(), b"old");
    }

    #[test]
    fn removing_can_be_repeated_but_reports_other_errors() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("tenant");
        replace(&directory, "a", b"").unwrap();
        replace(&directory, "b", b"").unwrap();
        assert!(remove_file(&directory).is_err());
        for _ in 0..2 {
            remove_file(&directory.join("a")).unwrap();
            assert!(!directory.join("a").exists());
        }
        for _ in 0..2 {
            remove_directory(&directory).unwrap();
            assert!(!directory.exists());
        }
    }
}
