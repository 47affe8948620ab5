//! A command that a server of 0.2.0 does not know names the server's age as a cause.

use anyhow::ensure;
use serde_json::json;
use server::authentication::hash_token;
use spanmill_integration::Spanmill;
use spanmill_integration::binaries::binary;
use tokio::process::Command;

const TOKEN: &str = "token-of-operators";

#[tokio::test]
async fn new_commands_say_that_a379b0d2_is_older() -> anyhow::Result<()> {
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {"operator_api": {"enabled": true}},
        "authentication": {"credentials": [{
            "name": "operators",
            "bearer_hash": hash_token(TOKEN),
            "tenants": ["*"],
            "roles": ["write", "read", "admin"],
        }]},
    });
    let earlier = Spanmill::builder()
        .program(&super::V0_2_0.program()?)
        .token(TOKEN)
        .config(&config.to_string())
        .start()
        .await?;
    let directory = tempfile::tempdir()?;
    for url in [earlier.api(""), earlier.admin("")] {
        for command in ["backup export spanmill.backup", "usage --include-idle"] {
            let output = Command::new(binary("spanmillctl")?)
                .current_dir(directory.path())
                .envs([("SPANMILL_TOKEN", TOKEN), ("SPANMILL_TENANT", "")])
                .args(["--url", &url])
                .args(command.split(' '))
                .output()
                .await?;
            let message = String::from_utf8(output.stderr)?;
            ensure!(
                !output.status.success() && message.contains(" older"),
                "{command} at {url}: {message}"
            );
        }
    }
    earlier.stop().await.map(drop)
}
