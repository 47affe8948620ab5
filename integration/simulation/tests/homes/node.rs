//! A simulated node: its process, its disk, and what it has heard of the others.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use generator::simulation_access::{HomeCounts, Homes, Outlet};
use generator::{ActivityMemory, Dependencies, GeneratorMetrics, HomeMetrics, Observation, Voter};
use model::{Clock, ClusterSeed, TenantId};
use overrides::{Overrides, Processor, Processors, TenantConfig};
use placement::{Balancer, MeasuredTenant, Member, MemberState, NodeReport, Placement, Role};

use super::changes::Surroundings;
use super::cluster::{GENERATORS, Options};
use super::destination::Spool;
use super::topic::TopicReader;
use super::{Bug, member};

/// The wall clock at the start, in milliseconds since the Unix epoch.
const BEGIN_MS: u64 = 1_700_000_000_000;
pub(super) const COLLECTION_INTERVAL_MS: u64 = 2_000;
/// The time without a heartbeat after which a node is dead, and dropped from the ring.
pub(super) const DEAD_MS: u64 = 1_600;
const DROPPED_MS: u64 = 600_000;

/// The ids and zones of members, and whether they have tokens.
type MemberIds = Vec<(Arc<str>, Arc<str>, bool)>;

thread_local! {
    /// Placements by their members. Computing one takes longer than a whole run.
    static PLACEMENTS: RefCell<BTreeMap<MemberIds, Placement>> = RefCell::default();
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) number: usize,
    /// The milliseconds by which its clock is ahead.
    pub(super) skew_ms: u64,
    pub(super) directory: PathBuf,
    pub(super) process: Option<Process>,
    pub(super) is_frozen: bool,
    /// The time that a write of its roster takes.
    pub(super) disk_ms: u64,
    /// The share of its CPUs that tenants use which cannot move.
    pub(super) other_load: f64,
    pub(super) spool: Spool,
    /// The metrics of all its processes.
    pub(super) metrics: HomeMetrics,
    /// Replaces the fixed settings and the spool, for tenants whose settings change.
    pub(super) surroundings: Option<Surroundings>,
}

#[derive(Debug)]
pub(super) struct Process {
    /// `None` for distributors.
    pub(super) homes: Option<Homes>,
    pub(super) topic_reader: Option<TopicReader>,
    pub(super) voter: Voter,
    pub(super) clock: Clock,
    pub(super) member: Member,
    /// Since when it is leaving, and since when it accepts no calls.
    pub(super) leaving_ms: Option<u64>,
    pub(super) closed_ms: Option<u64>,
    /// While it stops: the hash of the ring that must be stable before it hands its samples over, and since when.
    pub(super) stable_ring: Option<(u64, u64)>,
    pub(super) known: BTreeMap<usize, Heard>,
    pub(super) placement: Arc<Placement>,
    balancer: Balancer,
    pub(super) report: NodeReport,
}

/// The last heartbeat of another node.
#[derive(Debug)]
pub(super) struct Heard {
    member: Member,
    report: NodeReport,
    at_ms: u64,
    count: u32,
}

impl Node {
    /// Starts a process.
    pub(super) fn start(&mut self, now_ms: u64, now: Instant, options: Options) {
        let clock = Clock::manual(self.wall_ms(now_ms) * 1_000_000);
        let member = Member {
            incarnation: self.wall_ms(now_ms),
            role: if GENERATORS.contains(&self.number) {
                Role::Generator
            } else {
                Role::Distributor
            },
            zone: options.zone(self.number).to_string().into(),
            ..member(self.number)
        };
        let path = self.directory.join("votes.json");
        if options.bug == Some(Bug::DoesNotWaitAfterARestart)
            && let Ok(votes) = std::fs::read_to_string(&path)
        {
            std::fs::write(path, votes.replace("marked_by", "forgotten")).unwrap();
        }
        let own = homes::Identity {
            id: member.id.to_string(),
            incarnation: member.incarnation,
            memory: member.incarnation,
            zone: if options.bug == Some(Bug::IgnoresZones) {
                String::new()
            } else {
                member.zone.to_string()
            },
            is_generator: member.role.generates(),
        };
        let voter = Voter::open(own.clone(), &self.directory, clock.clone(), now);
        self.process = Some(Process {
            homes: own
                .is_generator
                .then(|| self.homes(&member, &clock, voter.clone(), options)),
            topic_reader: (options.has_topic && member.role == Role::Distributor)
                .then(|| TopicReader::new(&member.id)),
            voter,
            balancer: Balancer::new(Arc::clone(&member.id), 1 << 30, now),
            report: NodeReport::default(),
            clock,
            member,
            leaving_ms: None,
            closed_ms: None,
            stable_ring: None,
            known: BTreeMap::new(),
            placement: Arc::default(),
        });
    }

    fn homes(&self, member: &Member, clock: &Clock, voter: Voter, options: Options) -> Homes {
        let endpoint = serde_json::json!({"url": "http://destination.invalid"});
        let mut config = TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetricsCount]),
            ingestion_time_range_slack: Duration::from_secs(3_600),
            remote_write: [serde_json::from_value(endpoint).unwrap()].into(),
            ..TenantConfig::default()
        };
        config.collection_interval = Duration::from_millis(COLLECTION_INTERVAL_MS);
        // Half of a small limit is the reserve for overflow series.
        config.max_active_series = 2 * options.series_limit;
        config.home_generator = options.pin.to_owned();
        config.fallback_series = options.bug != Some(Bug::WaitsForTheMajority);
        (options.configure)(&mut config);
        let dependencies = Dependencies {
            overrides: Overrides::fixed(config),
            remote_write: None,
            metrics: GeneratorMetrics::default(),
            clock: clock.clone(),
            max_lanes: 1,
            deduplicate_pushes: true,
            instance_label: Arc::clone(&member.id),
            state_dir: Some(self.directory.join("state")),
            retire_after: options.retire_after,
            scheduler: Default::default(),
            activity: ActivityMemory::default(),
            span_store: None,
            usage: options.has_usage.then(|| self.usage_store(clock)),
        };
        let (dependencies, outlet): (_, Box<dyn Outlet>) = match &self.surroundings {
            Some(surroundings) => (
                surroundings.dependencies(dependencies),
                surroundings.outlet(self.number),
            ),
            None => (dependencies, Box::new(self.spool.clone())),
        };
        let homes = Homes::new(
            dependencies,
            voter,
            ClusterSeed::from_text("cluster"),
            self.metrics.clone(),
            outlet,
        );
        homes.generator().restore().remove();
        homes
    }

    pub(super) fn counts(&self) -> HomeCounts {
        HomeCounts::of(&self.metrics)
    }

    pub(super) fn wall_ms(&self, now_ms: u64) -> u64 {
        BEGIN_MS + self.skew_ms + now_ms
    }

    /// Returns its process, unless that is frozen.
    pub(super) fn running(&self) -> Option<&Process> {
        self.process.as_ref().filter(|_| !self.is_frozen)
    }

    /// Returns its generator, if that accepts pushes.
    pub(super) fn accepting(&self) -> Option<&Homes> {
        self.running()
            .filter(|it| it.member.state == MemberState::Active)?
            .homes
            .as_ref()
    }
}

impl Process {
    /// Records a heartbeat of another node. `is_alive` is false if it is only passed on from an earlier time.
    pub(super) fn hear(
        &mut self,
        number: usize,
        (member, report): (Member, NodeReport),
        now_ms: u64,
        is_alive: bool,
    ) {
        let before = self
            .known
            .get(&number)
            .filter(|it| it.member.incarnation == member.incarnation);
        if is_alive || before.is_none() {
            let count = before.map_or(0, |it| it.count) + u32::from(is_alive);
            self.known.insert(
                number,
                Heard {
                    member,
                    report,
                    at_ms: now_ms,
                    count,
                },
            );
        }
    }

    /// Makes its next report. `tenant` uses a tenth of its home, and may move.
    pub(super) fn balance(&mut self, tenant: &TenantId, other_load: f64, now: (Instant, i64)) {
        let instance = self.homes.as_ref().unwrap().tenants().get(tenant);
        let is_home = instance.is_some_and(|instance| instance.is_home());
        let other = TenantId::parse("other").unwrap();
        let loads = [(tenant, 0.1 * f64::from(is_home)), (&other, other_load)];
        let measured = loads.map(|(id, load)| MeasuredTenant {
            id: id.clone(),
            load,
            fixed_size: None,
            memory_bytes: is_home.into(),
            is_movable: id == tenant,
            needs_traces: true,
        });
        let others = self.known.values();
        let others = others.map(|heard| (Arc::clone(&heard.member.id), heard.report.clone()));
        let others: Vec<_> = others.collect();
        self.report = self
            .balancer
            .report(&measured, &others, &self.placement, now);
        self.report.has_quorum = self.voter.has_quorum();
        self.report.cut_off = self.voter.cut_off();
    }

    /// Returns the ring as it sees it.
    pub(super) fn observe(&mut self, now_ms: u64, bug: Option<Bug>) -> Observation {
        let known = self
            .known
            .values()
            .filter(|heard| now_ms - heard.at_ms < DROPPED_MS);
        let others = known.map(|heard| Member {
            is_alive: heard.count > 2 && now_ms - heard.at_ms <= DEAD_MS,
            ..heard.member.clone()
        });
        let mut members: Vec<_> = others.chain([self.member.clone()]).collect();
        let dead = members.extract_if(.., |member| {
            !member.is_alive && bug == Some(Bug::IgnoresTheQuorum)
        });
        let forgotten = dead
            .map(|member| (member.id.to_string(), member.incarnation))
            .collect();
        let reports = self
            .known
            .values()
            .map(|heard| (&heard.member, &heard.report));
        let reports = reports.chain([(&self.member, &self.report)]);
        if bug != Some(Bug::HidesItsLackOfAQuorum)
            && reports
                .clone()
                .any(|(_, report)| report.has_quorum == Some(false) || !report.cut_off.is_empty())
        {
            let reports = reports.map(|(member, report)| (Arc::clone(&member.id), report.clone()));
            NodeReport::suspend_minority(&reports.collect::<Vec<_>>(), &mut members);
        }
        members.sort_by(|a, b| a.id.cmp(&b.id));
        if self.placement.members() != members {
            let key = members
                .iter()
                .map(|it| (Arc::clone(&it.id), Arc::clone(&it.zone), it.owns_tokens()))
                .collect();
            self.placement = Arc::new(PLACEMENTS.with_borrow_mut(|known| {
                known
                    .entry(key)
                    .or_insert_with(|| Placement::new(members.clone()))
                    .with(members)
            }));
        }
        let reports = self.known.values().map(|heard| &heard.report);
        let assignments = NodeReport::assignments(reports.chain([&self.report]));
        if *self.placement.assignments() != assignments {
            self.placement = Arc::new(self.placement.with_assignments(assignments));
        }
        Observation {
            members: self.placement.members().to_vec(),
            forgotten,
        }
    }
}
