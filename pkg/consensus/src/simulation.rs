//! A deterministic simulation of whole nodes, with the real openraft, in virtual time.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "only tests run it"
)]

pub(crate) mod file;
pub(crate) mod runtime;
#[cfg(test)]
mod tests;
pub(crate) mod world;

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use self::runtime::{Runtime, change, kill, wait, wake};
pub use self::world::{Disk, Traffic};
use self::world::{Machine, World};
use crate::{Config, Log};

/// Nodes with a network and disks, which a synchronous test steps. The test also passes on their gossip.
pub struct Simulation {
    runtime: Runtime,
    world: Arc<Mutex<World>>,
}

impl Simulation {
    /// Returns a simulation without nodes, at the time 0.
    pub fn new(seed: u64) -> Self {
        Self {
            runtime: Runtime::new(seed),
            world: Arc::default(),
        }
    }

    /// Returns a slower simulation with the real store, on disks that lose random unflushed sectors.
    pub fn with_redb(seed: u64) -> Self {
        let simulation = Self::new(seed);
        simulation.world.lock().uses_redb = true;
        simulation
    }

    /// Starts a process on the volume with its name. An earlier process crashes.
    pub fn start(&mut self, config: Config) -> Log {
        self.crash(&config.name);
        self.runtime
            .enter(|| world::start(&self.world, config, 100).1)
    }

    /// Runs all nodes until this time.
    pub fn advance_to(&mut self, now_ms: u64) {
        self.runtime
            .block_on(async { wait(now_ms.saturating_sub(runtime::now_ms())).await });
    }

    /// Ends a process, if there is one. Its unflushed writes are lost.
    pub fn crash(&mut self, name: &str) {
        if let Some((process, _)) = self.machine(name, |it| it.process.take()) {
            let volume = self.machine(name, |it| it.volume.clone());
            self.runtime.enter(|| {
                kill(process);
                volume.lock().lose_power();
            });
        }
    }

    /// Stops or continues a process, like `SIGSTOP` and `SIGCONT`.
    pub fn set_paused(&mut self, name: &str, is_paused: bool) {
        self.process(name, |process| {
            if change(process, |it| {
                std::mem::replace(&mut it.is_paused, is_paused)
            }) && !is_paused
            {
                wake(process);
            }
        });
    }

    /// Gives a process no CPU until this time.
    pub fn stall_until(&mut self, name: &str, until_ms: u64) {
        self.process(name, |process| {
            change(process, |it| it.frozen_until_ms = until_ms)
        });
    }

    /// Sets the faults of a disk, also for later processes.
    pub fn set_disk(&mut self, name: &str, disk: Disk) {
        self.machine(name, |it| {
            let mut volume = it.volume.lock();
            (it.disk, volume.is_full, volume.is_broken) = (disk, disk.is_full, disk.is_broken);
        });
    }

    /// Crashes a node, and empties its volume.
    pub fn lose_volume(&mut self, name: &str) {
        self.crash(name);
        self.machine(name, |it| (it.stored, it.volume) = Default::default());
        self.set_disk(name, self.machine(name, |it| it.disk));
    }

    /// Replaces the list of traffic that does not get from the first node to the second.
    pub fn set_cuts(&mut self, cuts: impl IntoIterator<Item = (Traffic, String, String)>) {
        let mut world = self.world.lock();
        let cuts = cuts
            .into_iter()
            .map(|(traffic, from, to)| (traffic, world.number(&from), world.number(&to)));
        world.cuts = cuts.collect();
    }

    /// Sets the delay of each message, and the share of those that fail or arrive seconds late.
    pub fn set_network(&mut self, delay_ms: u64, loss_percent: u64) {
        let mut world = self.world.lock();
        (world.delay_ms, world.loss_percent) = (delay_ms, loss_percent);
    }

    /// Returns the number of calls from and to a node.
    pub fn calls(&self, name: &str) -> u64 {
        self.machine(name, |it| it.calls)
    }

    /// Returns the size of these calls and of their answers.
    pub fn bytes(&self, name: &str) -> u64 {
        self.machine(name, |it| it.bytes)
    }

    fn machine<T>(&self, name: &str, work: impl FnOnce(&mut Machine) -> T) -> T {
        let mut world = self.world.lock();
        let number = world.number(name);
        work(&mut world.machines[number])
    }

    fn process(&mut self, name: &str, work: impl FnOnce(usize)) {
        if let Some(process) = self.machine(name, |it| Some(it.process.as_ref()?.0)) {
            self.runtime.enter(|| work(process));
        }
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Simulation").finish_non_exhaustive()
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // The nodes and the world refer to each other.
        self.runtime.enter(|| self.world.lock().machines.clear());
    }
}
