//! The machines, their disks and their network.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::file::{Handle, Volume};
use super::runtime::{
    OUTSIDE, Simulated, change, kill, new_process, now_ms, random, spawn_in, trace, wait,
};
use crate::host::Host;
use crate::log::Shared;
use crate::node::Node;
use crate::store::{Change, Contents, Opened, SharedStorage, Storage};
use crate::{Config, Log};

#[derive(Default)]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    /// The traffic that does not get from one machine to another.
    pub(super) cuts: BTreeSet<(Traffic, usize, usize)>,
    /// The share of messages that fail or arrive seconds late, in percent.
    pub(super) loss_percent: u64,
    /// The additional delay of each message.
    pub(super) delay_ms: u64,
    pub(super) uses_redb: bool,
    /// Whether a machine without a process drops messages. Otherwise it refuses them.
    pub(super) are_dead_silent: bool,
    numbers: BTreeMap<String, usize>,
    #[cfg(test)]
    pub(super) history: super::tests::History,
}

/// The kinds of messages that can fail separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// The gossip in this crate's own tests.
    #[cfg(test)]
    Gossip,
    /// The requests of calls.
    Requests,
    /// Their responses.
    Answers,
}

/// The faults of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The duration of a transaction.
    pub flush_ms: u64,
    /// Whether it has no room for a new file.
    pub is_full: bool,
    /// Whether every operation fails.
    pub is_broken: bool,
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) process: Option<(usize, Arc<Node<SimulatedHost>>)>,
    pub(super) disk: Disk,
    /// The flushed log. This model of redb is much faster, and the tests of the store show that they behave alike.
    pub(super) stored: Option<Contents>,
    pub(super) volume: Arc<Mutex<Volume>>,
    pub(super) calls: u64,
    pub(super) bytes: u64,
    #[cfg(test)]
    pub(super) test: super::tests::Extras,
}

#[derive(Clone, Default)]
pub(crate) struct SimulatedHost {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) number: usize,
    pub(super) process: usize,
}

impl World {
    fn count(&mut self, ends: [usize; 2], calls: u64, message: &[u8]) {
        for number in ends {
            self.machines[number].calls += calls;
            self.machines[number].bytes += message.len() as u64;
        }
    }

    /// Returns the number of the machine with this name, and adds it if it is new.
    pub(super) fn number(&mut self, name: &str) -> usize {
        self.numbers.get(name).copied().unwrap_or_else(|| {
            self.numbers.insert(name.to_owned(), self.machines.len());
            self.machines.push(Machine::default());
            self.machines.len() - 1
        })
    }
}

/// Starts a node whose monotonic clock has this speed, in percent.
pub(super) fn start(world: &Arc<Mutex<World>>, config: Config, speed: u32) -> (SimulatedHost, Log) {
    let number = world.lock().number(&config.name);
    let host = SimulatedHost {
        world: world.clone(),
        number,
        process: new_process(speed),
    };
    let (process, shared) = (host.process, Shared::new(config, random(0..u64::MAX)));
    let node = Arc::new(Node::new(shared.clone(), Arc::new(host.clone())));
    host.machine(|it| it.process = Some((process, node.clone())));
    drop(spawn_in(process, async move {
        node.run().await;
        kill(process);
    }));
    (
        host,
        Log {
            shared,
            thread: None,
        },
    )
}

impl Machine {
    pub(super) fn running(&self) -> Option<(usize, Arc<Node<SimulatedHost>>)> {
        self.process
            .clone()
            .filter(|(process, _)| !change(*process, |it| it.is_dead))
    }
}

impl SimulatedHost {
    pub(super) fn machine<T>(&self, work: impl FnOnce(&mut Machine) -> T) -> T {
        work(&mut self.world.lock().machines[self.number])
    }
}

impl Storage for SimulatedHost {
    fn write(&self, changes: &[Change]) -> io::Result<()> {
        self.machine(|it| {
            let stored = it
                .stored
                .as_mut()
                .filter(|_| !it.disk.is_broken)
                .ok_or(io::ErrorKind::Other)?;
            for change in changes {
                stored.apply(change.clone());
            }
            Ok(())
        })
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

impl Host for SimulatedHost {
    type Runtime = Simulated;

    async fn call(&self, to: &str, request: Bytes) -> io::Result<Bytes> {
        let (world, from, to) = (
            self.world.clone(),
            self.number,
            self.world.lock().number(to),
        );
        world.lock().count([from, to], 1, &request);
        trace((from, to, &request));
        // The request travels on if its sender gives up or crashes.
        let call = spawn_in(OUTSIDE, async move {
            travel(&world, (Traffic::Requests, from, to)).await?;
            let (process, node) = world.lock().machines[to].running()?;
            let response = spawn_in(process, async move { node.answer(request).await }).await;
            travel(&world, (Traffic::Answers, to, from)).await?;
            response
                .ok()?
                .ok()
                .inspect(|it| world.lock().count([from, to], 0, it))
        });
        call.await
            .unwrap()
            .ok_or_else(|| io::Error::other("the call has failed"))
    }

    fn open(&self) -> io::Result<Opened> {
        if self.world.lock().uses_redb {
            let file = Handle(self.machine(|it| it.volume.clone()), self.process);
            return crate::store::Disk::open(Arc::new(file));
        }
        let contents = self.machine(|it| match it.disk {
            Disk {
                is_broken: true, ..
            } => Err(io::ErrorKind::Other),
            Disk { is_full: true, .. } if it.stored.is_none() => Err(io::ErrorKind::StorageFull),
            _ => Ok(it.stored.get_or_insert_default().clone()),
        })?;
        Ok((SharedStorage(Arc::new(self.clone())), contents))
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let started_ms = now_ms();
        wait(random(1..8)).await;
        while self
            .world
            .lock()
            .machines
            .get(self.number)
            .is_some_and(|it| now_ms() < started_ms + it.disk.flush_ms)
        {
            wait(50).await;
        }
        Ok(work())
    }
}

/// Delays a message. Like TCP, it gives no error for a cut, and retransmits for a while.
async fn travel(world: &Mutex<World>, link: (Traffic, usize, usize)) -> Option<()> {
    let is_disturbed = random(0..100) < world.lock().loss_percent;
    if is_disturbed && random(0..2) == 0 {
        return None;
    }
    let delay_ms = world.lock().delay_ms;
    wait(delay_ms + random(1..if is_disturbed { 4_000 } else { 5 })).await;
    let are_dead_silent = world.lock().are_dead_silent;
    for _ in 0..100 {
        let is_cut = world.lock().cuts.contains(&link);
        if !is_cut && (!are_dead_silent || world.lock().machines[link.2].running().is_some()) {
            return Some(());
        }
        wait(200).await;
    }
    None
}
