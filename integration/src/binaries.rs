//! Finds or builds the programs that the tests start.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};

/// Returns the path of a program of this repository.
///
/// `make test` sets `SPANMILL_BIN_DIR`. Without it, cargo builds the programs first, so that a test
/// never runs an old one. Test processes do not build at the same time, because cargo has a lock.
///
/// # Errors
///
/// If the build fails or the program does not exist.
pub fn binary(name: &str) -> anyhow::Result<PathBuf> {
    static DIRECTORY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let directory = DIRECTORY
        .get_or_init(|| match std::env::var_os("SPANMILL_BIN_DIR") {
            Some(directory) => Ok(directory.into()),
            None => build().map_err(|error| format!("{error:#}")),
        })
        .clone()
        .map_err(anyhow::Error::msg)?;
    let binary = directory.join(name);
    ensure!(binary.exists(), "{} does not exist", binary.display());
    Ok(binary)
}

/// Builds the programs in the target directory and profile of the running test.
fn build() -> anyhow::Result<PathBuf> {
    // <target>/<profile>/deps/<test>
    let test = std::env::current_exe()?;
    let profile = test.ancestors().nth(2).context("test lies too high")?;
    let target = profile.parent().context("test lies too high")?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // The directory of the profile `dev` is `debug`.
    let name = profile.file_name().and_then(OsStr::to_str);
    let name = name.filter(|name| *name != "debug").unwrap_or("dev");
    let output = Command::new(cargo)
        // As `make test` builds them.
        .args(["build", "--quiet", "--bins", "--examples"])
        .args(["--config", "../.cargo/optimized.toml"])
        .args(["-p", "spanmill", "-p", "spanmillctl", "-p", "spangen"])
        .args(["-p", "rw-sender-harness"])
        .arg("--target-dir")
        .arg(target)
        .args(["--profile", name])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")))
        .output()
        .context("cannot run cargo build")?;
    ensure!(
        output.status.success(),
        "cargo build failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(profile.to_owned())
}
