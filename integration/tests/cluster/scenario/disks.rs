//! Full disks and lost volumes.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::process::Command;

use anyhow::ensure;
use spanmill_integration::{Node, Target};

use super::{Id, Scenario};

/// The size of a small disk.
const DISK_BYTES: u64 = 32 << 20;

impl Scenario {
    /// Takes all free space of a small disk.
    pub(in crate::cluster) fn fill_disk(&self, id: Id) -> anyhow::Result<()> {
        let mut filler = File::create(self.nodes[id].directory().join("data/filler"))?;
        let filled = io::copy(&mut io::repeat(1).take(DISK_BYTES), &mut filler);
        ensure!(filled.is_err_and(|error| error.kind() == ErrorKind::StorageFull));
        Ok(())
    }

    /// Gives that space back.
    pub(in crate::cluster) fn free_disk(&self, id: Id) -> anyhow::Result<()> {
        shell(&self.nodes[id], "rm data/filler")
    }

    /// Unmounts the small disks of a stopped cluster, so that its directories can be removed.
    pub(in crate::cluster) fn unmount_disks(&self) -> anyhow::Result<()> {
        let nodes = self.nodes.values();
        nodes
            .filter(|node| node.target() == Target::Generator)
            .try_for_each(|node| shell(node, "umount data"))
    }

    /// Starts a generator that is down with an empty volume.
    pub(in crate::cluster) async fn restart_empty(&mut self, id: Id) -> anyhow::Result<()> {
        fs::remove_dir_all(self.nodes[id].directory().join("data"))?;
        self.restart_with(id, "{}").await
    }
}

/// Gives a node a small disk, before its first start.
pub(super) fn mount(node: &Node) -> anyhow::Result<()> {
    shell(
        node,
        &format!("mkdir data && mount -t tmpfs -o size={DISK_BYTES},mode=700 none data"),
    )
}

/// Runs a command in the directory of a node.
fn shell(node: &Node, command: &str) -> anyhow::Result<()> {
    let status = Command::new("sh")
        .args(["-c", command])
        .current_dir(node.directory())
        .status()?;
    ensure!(status.success(), "{command}: {status}");
    Ok(())
}
