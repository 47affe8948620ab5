//! The machines, their network and their gossip. A node's name is the number of its machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::disk::{Handle, Volume};
use super::runtime::{OUTSIDE, Simulated, change, now_ms, random, spawn_in, trace, wait};
use super::workload::History;
use crate::{Host, LogFile, Member, Node, Standing};

#[derive(Default)]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    /// The traffic that does not get from one machine to another.
    pub(super) cuts: BTreeSet<(Traffic, usize, usize)>,
    /// The share of messages that fail or arrive seconds late, in percent.
    pub(super) loss_percent: u64,
    /// The additional delay of each message.
    pub(super) delay_ms: u64,
    pub(super) history: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Gossip,
    Requests,
    Answers,
}

#[derive(Default)]
pub(super) struct Machine {
    /// The letter of its zone, in upper case for a distributor.
    pub(super) letter: char,
    pub(super) process: Option<(usize, Arc<Node<SimulatedHost>>)>,
    pub(super) volume: Arc<Mutex<Volume>>,
    /// The duration of a transaction on its disk.
    pub(super) disk_ms: u64,
    pub(super) clock_lead_ms: i64,
    /// The error in the speed of its monotonic clock, from its next start.
    pub(super) drift_percent: i32,
    pub(super) is_leaving: bool,
    /// The last gossip of each node, and its time.
    pub(super) heard: BTreeMap<usize, (u64, Member)>,
    pub(super) waiting_since_ms: Option<u64>,
    pub(super) longest_wait_ms: u64,
}

#[derive(Default)]
pub(crate) struct SimulatedHost {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) number: usize,
    pub(super) process: usize,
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

    pub(super) async fn gossip(self: Arc<Self>, node: Arc<Node<Self>>, mut own: Member) {
        loop {
            own.announcement = node.announcement();
            if self.machine(|it| it.is_leaving) {
                own.standing = Standing::Leaving;
            }
            {
                let World { machines, cuts, .. } = &mut *self.world.lock();
                for (to, machine) in machines.iter_mut().enumerate() {
                    if !cuts.contains(&(Traffic::Gossip, self.number, to)) {
                        machine.heard.insert(self.number, (now_ms(), own.clone()));
                    }
                }
            }
            wait(random(500..1_500)).await;
        }
    }
}

impl Host for SimulatedHost {
    type Runtime = Simulated;

    fn members(&self) -> Arc<[Member]> {
        let now_ms = now_ms();
        let judge = |(heard_ms, member): &(u64, Member)| Member {
            standing: if now_ms > heard_ms + 5_000 {
                Standing::Absent
            } else {
                member.standing
            },
            ..member.clone()
        };
        self.machine(|it| it.heard.values().map(judge).collect())
    }

    async fn call(&self, to: &str, request: Bytes) -> io::Result<Bytes> {
        let (world, from, to) = (
            self.world.clone(),
            self.number,
            to.parse::<usize>().unwrap(),
        );
        trace((from, to, &request));
        // The request travels on if its sender gives up or crashes.
        let call = spawn_in(OUTSIDE, async move {
            travel(&world, (Traffic::Requests, from, to)).await?;
            let (process, node) = world.lock().machines[to].running()?;
            let response = spawn_in(process, async move { node.answer(request).await }).await;
            travel(&world, (Traffic::Answers, to, from)).await?;
            response.ok()?.ok()
        });
        call.await
            .unwrap()
            .ok_or_else(|| io::Error::other("the call has failed"))
    }

    fn open_file(&self) -> io::Result<Box<dyn LogFile>> {
        Ok(Box::new(Handle(
            self.machine(|it| it.volume.clone()),
            self.process,
        )))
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
            .is_some_and(|it| now_ms() < started_ms + it.disk_ms)
        {
            wait(50).await;
        }
        Ok(work())
    }
}

/// Delays a message. Like TCP, it gives no error for a cut or a dead machine, and retransmits for a while.
async fn travel(world: &Mutex<World>, link: (Traffic, usize, usize)) -> Option<()> {
    let is_disturbed = random(0..100) < world.lock().loss_percent;
    if is_disturbed && random(0..2) == 0 {
        return None;
    }
    let delay_ms = world.lock().delay_ms;
    wait(delay_ms + random(1..if is_disturbed { 4_000 } else { 5 })).await;
    for _ in 0..40 {
        let is_cut = world.lock().cuts.contains(&link);
        if !is_cut && world.lock().machines[link.2].running().is_some() {
            return Some(());
        }
        wait(500).await;
    }
    None
}
