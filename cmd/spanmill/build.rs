//! The build script of all three programs. It sets two environment variables for the compiler.
//! `SPANMILL_COMMIT` keeps its current value, or else is the commit that is checked out.
//! `SPANMILL_OPT_LEVEL` is the optimization level of the program's own crate.

use std::env;
use std::path::PathBuf;

use checkout::checkout;

#[path = "build/checkout.rs"]
mod checkout;

fn main() {
    println!("cargo::rerun-if-env-changed=SPANMILL_COMMIT");
    let given = env::var("SPANMILL_COMMIT").ok();
    let commit = given.filter(|commit| !commit.is_empty()).or_else(|| {
        // Only this directory, not its parents: the sources may be unpacked inside another repository.
        let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?).join("../..");
        let checkout = checkout(&root)?;
        for file in &checkout.watched_files {
            println!("cargo::rerun-if-changed={}", file.display());
        }
        Some(checkout.commit)
    });
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=SPANMILL_COMMIT={commit}");
    let level = env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo::rustc-env=SPANMILL_OPT_LEVEL={level}");
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if is_linux && env::var_os("CARGO_FEATURE_KAFKA").is_some() {
        // See docs/internals/adr/0054-librdkafka.md. Only the final program can pass arguments to the linker.
        for function in ["rd_slice_narrow_relative", "rd_gz_decompress"] {
            println!("cargo::rustc-link-arg-bins=-Wl,--wrap={function}");
        }
    }
}
