//! The packages work in a clean system with systemd, and the image on a read-only root file system.

use std::process::Command;

use anyhow::{Context as _, ensure};
use spanmill_integration::binaries::binary;
use spanmill_integration::{needs, python};
use tempfile::TempDir;

#[tokio::test]
async fn versions_agree_and_fixtures_of_releases_are_unchanged() -> anyhow::Result<()> {
    python::run("check_release.py", &[]).await.map(drop)
}

#[tokio::test]
async fn hash_credential_hides_what_is_typed() -> anyhow::Result<()> {
    let program = binary("spanmillctl")?.display().to_string();
    python::run("type_secret.py", &[&program]).await?;
    Ok(())
}

async fn upgrade_release(kind: &str, commit: &str) -> anyhow::Result<()> {
    needs::tool_file(
        &format!("releases/{commit}/spanmill"),
        &format!("the release {commit}, which `make test-full` builds from git's history"),
    )?;
    run("install_package.py", &[kind, &format!("upgrade-{commit}")]).await
}

/// Runs a script with the directory of the programs and an empty one after its arguments.
async fn run(script: &str, arguments: &[&str]) -> anyhow::Result<()> {
    needs::tool_file(
        "debian-root",
        "a Debian system for tests, which `make test-full` creates as root on Debian",
    )?;
    for name in ["rpm", "skopeo", "umoci"] {
        needs::program(name)?;
    }
    python::run_isolated(script, arguments).await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn deb_is_installed_upgraded_and_removed() -> anyhow::Result<()> {
        run("install_package.py", &["deb", "life-cycle"]).await
    }

    #[test]
    fn deb_has_no_lintian_error() -> anyhow::Result<()> {
        let lintian = needs::program("lintian")?;
        let program = binary("spanmill")?;
        let work = TempDir::new()?;
        let built = Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../operations/packages/build.sh"
        ))
        .arg("deb")
        .args([program.parent().context("no directory")?, work.path()])
        .env("COMPRESSION", "1")
        .output()?;
        ensure!(built.status.success(), "{built:?}");
        let package = String::from_utf8(built.stdout)?;
        let checked = Command::new(lintian)
            .args(["--fail-on=error", package.trim()])
            .output()?;
        ensure!(checked.status.success(), "{checked:?}");
        Ok(())
    }

    #[tokio::test]
    async fn rpm_is_installed_upgraded_and_removed() -> anyhow::Result<()> {
        run("install_package.py", &["rpm", "life-cycle"]).await
    }

    #[tokio::test]
    async fn deb_of_ce549916_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("deb", "ce549916").await
    }

    #[tokio::test]
    async fn rpm_of_ce549916_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("rpm", "ce549916").await
    }

    #[tokio::test]
    async fn deb_of_a379b0d2_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("deb", "a379b0d2").await
    }

    #[tokio::test]
    async fn rpm_of_a379b0d2_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("rpm", "a379b0d2").await
    }

    #[tokio::test]
    async fn deb_of_c51a6e06_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("deb", "c51a6e06").await
    }

    #[tokio::test]
    async fn rpm_of_c51a6e06_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("rpm", "c51a6e06").await
    }

    #[tokio::test]
    async fn deb_of_e949c565_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("deb", "e949c565").await
    }

    #[tokio::test]
    async fn rpm_of_e949c565_is_upgraded() -> anyhow::Result<()> {
        upgrade_release("rpm", "e949c565").await
    }

    #[tokio::test]
    async fn package_takes_over_a_service_from_the_archive() -> anyhow::Result<()> {
        run("install_package.py", &["deb", "replace-archive"]).await
    }

    #[tokio::test]
    async fn image_runs_without_privileges_on_a_read_only_root() -> anyhow::Result<()> {
        run("run_image.py", &[]).await
    }
}
