//! The controls of a simulated cluster.

use std::sync::Arc;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::workload::generate;
use crate::simulation::runtime::{Process, change, kill, now_ms, random, spawn_in, wait};
use crate::simulation::world::{self, Machine, SimulatedHost, Traffic, World};
use crate::{Config, Log, Member, Role, Standing, Status};

/// The limit of the log in bytes. It is so small that a snapshot is due every few seconds.
pub(super) const LOG_BYTES: usize = 8 << 10;
pub(super) const ALL_TRAFFIC: &[Traffic] = &[Traffic::Gossip, Traffic::Requests, Traffic::Answers];

pub(super) struct Cluster {
    pub(super) world: Arc<Mutex<World>>,
    /// Whether it has the limits of production, and the test makes all proposals.
    pub(super) has_default_limits: bool,
}

impl Cluster {
    /// Returns stopped machines. Each letter is the zone of a generator, or in upper case of a distributor.
    pub(super) fn new(layout: &str) -> Self {
        let mut world = World::default();
        (world.uses_redb, world.are_dead_silent) = (true, true);
        for (name, letter) in layout.chars().enumerate() {
            let number = world.number(&name.to_string());
            world.machines[number].test.letter = letter;
        }
        Self {
            world: Arc::new(Mutex::new(world)),
            has_default_limits: false,
        }
    }

    pub(super) fn found(&self, number: usize, now_ms: i64) {
        self.node(number)
            .adopt(&self.node(number).plan(now_ms).unwrap());
    }

    /// Lets the first node found the log alone, so that it leads. Then starts the others, and waits for their seats.
    pub(super) async fn form(&self) {
        self.start(0);
        wait(300).await;
        self.found(0, 0);
        self.start_all();
        wait(7_000).await;
        self.reset_waits();
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.world.lock().machines.len()).collect()
    }

    pub(super) fn all_but(&self, numbers: &[usize]) -> Vec<usize> {
        self.all()
            .into_iter()
            .filter(|it| !numbers.contains(it))
            .collect()
    }

    pub(super) fn machine(&self, number: usize) -> MappedMutexGuard<'_, Machine> {
        MutexGuard::map(self.world.lock(), |it| &mut it.machines[number])
    }

    pub(super) fn each(&self, work: impl FnMut(&mut Machine)) {
        self.world.lock().machines.iter_mut().for_each(work);
    }

    pub(super) fn node(&self, number: usize) -> Log {
        Log {
            shared: self.machine(number).running().unwrap().1.shared.clone(),
            thread: None,
        }
    }

    pub(super) fn process(&self, number: usize, work: impl FnOnce(&mut Process)) {
        if let Some((process, _)) = self.machine(number).running() {
            change(process, work);
        }
    }

    /// Starts a node, unless it runs.
    pub(super) fn start(&self, number: usize) {
        let mut machine = self.machine(number);
        if machine.running().is_some() {
            return;
        }
        let speed = (100 + machine.test.drift_percent) as u32;
        let role = if machine.test.letter.is_lowercase() {
            Role::Generator
        } else {
            Role::Witness
        };
        let mut config = Config::new(number.to_string(), role);
        if !self.has_default_limits {
            config.log_bytes = LOG_BYTES;
        }
        (
            machine.test.heard,
            machine.test.is_leaving,
            machine.test.waiting_since_ms,
        ) = Default::default();
        drop(machine);
        let (host, node) = world::start(&self.world, config, speed);
        drop(spawn_in(host.process, gossip(host.clone(), node.clone())));
        if role == Role::Generator && !self.has_default_limits {
            drop(spawn_in(host.process, generate(host, node)));
        }
    }

    pub(super) fn start_all(&self) {
        self.all().into_iter().for_each(|it| self.start(it));
    }

    /// Cuts the power of machines, in the middle of a flush if one begins soon.
    pub(super) async fn crash(&self, numbers: &[usize]) {
        for number in numbers {
            self.machine(*number).volume.lock().flushes_left = Some(0);
        }
        wait(300).await;
        for number in numbers {
            let mut machine = self.machine(*number);
            if let Some((process, _)) = machine.process.take() {
                kill(process);
            }
            machine.volume.lock().lose_power();
        }
    }

    pub(super) async fn lose_volumes(&self, numbers: &[usize]) {
        self.crash(numbers).await;
        for number in numbers {
            self.machine(*number).volume = Arc::default();
        }
    }

    /// Stops a node as planned.
    pub(super) async fn stop(&self, number: usize) {
        let Some((_, node)) = self.machine(number).running() else {
            return;
        };
        self.machine(number).test.is_leaving = true;
        for _ in 0..25 {
            wait(200).await;
            if node.shared.discovery.lock().has_handed_over() {
                break;
            }
        }
        node.shared.stop();
        wait(500).await;
        self.crash(&[number]).await;
    }

    pub(super) fn cut(&self, kinds: &[Traffic], from: &[usize], to: &[usize]) {
        for (from, to) in from
            .iter()
            .flat_map(|from| to.iter().map(move |to| (*from, *to)))
        {
            self.world.lock().cuts.extend(
                kinds
                    .iter()
                    .filter(|_| from != to)
                    .map(|kind| (*kind, from, to)),
            );
        }
    }

    pub(super) fn isolate(&self, numbers: &[usize]) {
        self.cut(ALL_TRAFFIC, numbers, &self.all_but(numbers));
        self.cut(ALL_TRAFFIC, &self.all_but(numbers), numbers);
    }

    /// Ends all faults, except freezes and wrong clocks.
    pub(super) fn heal(&self) {
        self.world.lock().cuts.clear();
        self.world.lock().loss_percent = 0;
        self.each(|it| (it.disk.flush_ms, it.volume.lock().is_broken) = (0, false));
        self.all()
            .into_iter()
            .for_each(|number| self.process(number, |it| it.period_ms = 0));
        self.start_all();
    }

    pub(super) fn statuses(&self) -> Vec<(usize, Arc<Status>)> {
        let status = |number| Some((number, self.machine(number).running()?.1.status()));
        self.all().into_iter().filter_map(status).collect()
    }

    pub(super) fn try_leader(&self) -> Option<usize> {
        let leaders = self
            .statuses()
            .into_iter()
            .filter(|(number, it)| it.leader == Some(number.to_string()));
        leaders.max_by_key(|(_, it)| it.term).map(|it| it.0)
    }

    #[track_caller]
    pub(super) fn leader(&self) -> usize {
        self.try_leader().expect("there is no leader")
    }

    pub(super) fn term(&self) -> u64 {
        self.statuses().iter().map(|it| it.1.term).max().unwrap()
    }

    pub(super) fn voters(&self) -> Vec<usize> {
        let status = self.node(self.leader()).status();
        let mut voters: Vec<_> = status.voters().map(|it| it.name.parse().unwrap()).collect();
        voters.sort_unstable();
        voters
    }

    /// Starts a new measurement of the waits.
    pub(super) fn reset_waits(&self) {
        self.each(|it| {
            (it.test.longest_wait_ms, it.test.waiting_since_ms) =
                (0, it.test.waiting_since_ms.map(|_| now_ms()))
        });
    }

    /// Lets time pass. Returns the longest wait for a proposal since the last measurement, on the running nodes that
    /// are not `excused`.
    pub(super) async fn longest_wait(&self, duration_ms: u64, excused: &[usize]) -> u64 {
        wait(duration_ms).await;
        let waits = self.all_but(excused).into_iter().filter_map(|number| {
            let machine = self.machine(number);
            machine.running()?;
            Some(
                machine
                    .test
                    .longest_wait_ms
                    .max(machine.test.waiting_since_ms.map_or(0, |it| now_ms() - it)),
            )
        });
        let longest = waits.max().unwrap();
        self.reset_waits();
        longest
    }

    /// Asserts that no proposal waits for longer than `limit_ms`, from the last measurement until 8 s after that limit.
    pub(super) async fn expect_commits(&self, case: &str, limit_ms: u64, excused: &[usize]) {
        let longest = self.longest_wait(limit_ms + 8_000, excused).await;
        println!("wait: {case}: {longest} ms");
        assert!(
            longest <= limit_ms,
            "{case}: {longest} ms; {:?}",
            self.statuses()
        );
        self.check();
    }

    /// Asserts that no generator commits anything for 20 s.
    pub(super) async fn expect_no_commits(&self) {
        wait(2_000).await;
        self.reset_waits();
        wait(20_000).await;
        self.each(|it| assert_eq!(it.test.longest_wait_ms, 0));
        self.reset_waits();
    }

    pub(super) fn check(&self) {
        self.world.lock().history.check().unwrap();
        let is_bounded = self
            .statuses()
            .iter()
            .all(|it| it.1.log_bytes < 4 * LOG_BYTES);
        assert!(
            is_bounded || self.has_default_limits,
            "{:?}",
            self.statuses()
        );
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The nodes and the world refer to each other.
        self.each(|it| it.process = None);
    }
}

/// Tells the other machines about a node about once a second, and the node about them.
async fn gossip(host: SimulatedHost, node: Log) {
    let mut due_ms = 0;
    loop {
        let own = host.machine(|it| Member {
            name: host.number.to_string(),
            zone: it.test.letter.to_lowercase().to_string(),
            role: node.shared.config.role,
            standing: if it.test.is_leaving {
                Standing::Leaving
            } else {
                Standing::Present
            },
            announcement: node.announcement(),
        });
        let is_due = now_ms() >= due_ms;
        if is_due {
            due_ms = now_ms() + random(400..1_400);
        }
        {
            let World { machines, cuts, .. } = &mut *host.world.lock();
            for (to, machine) in machines.iter_mut().enumerate() {
                if to == host.number
                    || is_due && !cuts.contains(&(Traffic::Gossip, host.number, to))
                {
                    machine
                        .test
                        .heard
                        .insert(host.number, (now_ms(), own.clone()));
                }
            }
        }
        let judge = |(heard_ms, member): &(u64, Member)| Member {
            standing: if now_ms() > heard_ms + 5_000 {
                Standing::Absent
            } else {
                member.standing
            },
            ..member.clone()
        };
        node.set_members(host.machine(|it| it.test.heard.values().map(judge).collect()));
        wait(190).await;
    }
}
