//! An operator's view of a node: `spanmillctl`, and the fields of `/ring`.

use anyhow::ensure;
use serde_json::Value;
use tokio::process::Command;

use super::Node;
use crate::binaries::binary;
use crate::polling::eventually;

impl Node {
    /// Runs `spanmillctl` at the admin listener, with arguments that are separated by spaces. Returns its output.
    ///
    /// # Errors
    ///
    /// If it fails. The error has its message.
    pub async fn control(&self, arguments: &str) -> anyhow::Result<String> {
        let mut command = Command::new(binary("spanmillctl")?);
        command
            .args(arguments.split(' '))
            .args(["--url", &self.admin("")]);
        let output = command.output().await?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{arguments}: {message}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Repeats a command of `spanmillctl` until its output has this text.
    ///
    /// # Errors
    ///
    /// If that does not happen in time.
    pub async fn wait_for_output(&self, arguments: &str, text: &str) -> anyhow::Result<()> {
        eventually(&format!("`{text}` from `{arguments}`"), || async {
            let output = self.control(arguments).await?;
            ensure!(output.contains(text), "{output}");
            Ok(())
        })
        .await
    }

    /// Waits until a field of `/ring` has this value.
    ///
    /// # Errors
    ///
    /// If that does not happen in time.
    pub async fn wait_for_ring(&self, field: &str, want: impl Into<Value>) -> anyhow::Result<()> {
        let want = want.into();
        eventually(&format!("{field} to be {want}"), || async {
            let ring = self.ring().await?;
            ensure!(ring.get(field) == Some(&want), "{ring:#}");
            Ok(())
        })
        .await
    }
}
