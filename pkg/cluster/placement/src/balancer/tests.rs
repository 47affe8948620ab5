mod memory;

use super::*;
use crate::shuffle_shard::{Shard, ShardSettings};
use crate::test_members::generator;

/// The memory of a generator, in bytes.
const MEMORY: u64 = 1 << 32;

/// Generators whose tenants have known loads, and that see all reports after one second.
struct Cluster {
    placement: Arc<Placement>,
    balancers: Vec<Balancer>,
    reports: Vec<(Arc<str>, NodeReport)>,
    /// The load of each tenant, in generators.
    tenants: Vec<(TenantId, f64)>,
    /// The bytes of each tenant's series, and the generator that has them. Empty if they do not matter.
    series: Vec<(u64, usize)>,
    now: (Instant, i64),
    /// The number of changes of the assignments.
    changes: u64,
    /// The generators on which tenants need complete traces.
    with_traces: Vec<usize>,
    fixed_size: Option<u64>,
    /// A home's CPU time for the counts of helpers, relative to that for their spans.
    merge_cost: f64,
}

impl Cluster {
    fn new(generators: u64, loads: impl IntoIterator<Item = f64>) -> Self {
        let placement = Placement::new((0..generators).map(generator).collect());
        let (now, members) = (Instant::now(), placement.members().iter());
        let tenant = |(number, load)| (TenantId::parse(&format!("t-{number}")).unwrap(), load);
        Self {
            balancers: members
                .map(|it| Balancer::new(it.id.clone(), MEMORY, now))
                .collect(),
            placement: Arc::new(placement),
            reports: Vec::new(),
            tenants: loads.into_iter().enumerate().map(tenant).collect(),
            series: Vec::new(),
            now: (now, 0),
            changes: 0,
            with_traces: Vec::new(),
            fixed_size: None,
            merge_cost: 0.0,
        }
    }

    fn shard(&self, tenant: &TenantId) -> Shard {
        Shard::of(
            self.placement.clone(),
            tenant,
            ShardSettings {
                size: self.fixed_size,
                home: "",
            },
        )
    }

    /// Returns the tenants of each generator. No generator can use more than all its CPUs for one.
    fn measured(&self) -> Vec<Vec<MeasuredTenant>> {
        let mut measured = vec![Vec::new(); self.balancers.len()];
        for (number, (id, load)) in self.tenants.iter().enumerate() {
            let members: Vec<_> = self
                .shard(id)
                .members()
                .map(|it| usize::from(it.0))
                .collect();
            let at_first = || match members[..] {
                [only] => (1, only),
                _ => (1, usize::from(self.shard(id).homes()[0].0)),
            };
            let (bytes, home) = self.series.get(number).copied().unwrap_or_else(at_first);
            let former = Some(&home).filter(|home| !members.contains(home));
            for member in members.iter().chain(former) {
                let helpers = (members.len() - 1) as f64 * f64::from(*member == home);
                let load =
                    load * f64::from(Some(member) != former) * (1.0 + helpers * self.merge_cost);
                measured[*member].push(MeasuredTenant {
                    id: id.clone(),
                    load: (load / members.len() as f64).min(1.0),
                    fixed_size: self.fixed_size,
                    memory_bytes: bytes * u64::from(*member == home),
                    is_movable: true,
                    needs_traces: self.with_traces.contains(member),
                });
            }
        }
        measured
    }

    fn run(&mut self, seconds: u64) {
        let mut measured = self.measured();
        for _ in 0..seconds {
            self.now = (self.now.0 + Duration::from_secs(1), self.now.1 + 1_000);
            let reports = self
                .balancers
                .iter_mut()
                .zip(&measured)
                .map(|(balancer, measured)| {
                    let mut others = self.reports.clone();
                    others.retain(|(id, _)| *id != balancer.id);
                    let report = balancer.report(measured, &others, &self.placement, self.now);
                    (balancer.id.clone(), report)
                });
            let reports = reports.zip(self.placement.members());
            self.reports = reports
                .filter(|(_, it)| it.is_alive)
                .map(|it| it.0)
                .collect();
            let assignments = NodeReport::assignments(self.reports.iter().map(|(_, it)| it));
            if assignments != *self.placement.assignments() {
                self.changes += 1;
                self.placement = Arc::new(self.placement.with_assignments(assignments));
                measured = self.measured();
            }
        }
    }

    fn size(&self) -> usize {
        self.shard(&self.tenants[0].0).members().count()
    }

    /// Returns the load of the busiest generator, relative to the average.
    fn imbalance(&self) -> f64 {
        let measured = self.measured().into_iter();
        let loads: Vec<f64> = measured
            .map(|it| it.iter().map(|it| it.load).sum())
            .collect();
        loads.iter().copied().fold(0.0, f64::max) * loads.len() as f64 / loads.iter().sum::<f64>()
    }
}

#[test]
fn tenant_grows_within_seconds_and_shrinks_within_minutes() {
    let mut cluster = Cluster::new(12, [0.45]);
    cluster.run(60);
    assert_eq!(cluster.size(), 1);
    cluster.tenants[0].1 = 2.4;
    cluster.run(8);
    let grown = cluster.size();
    assert!((5..=9).contains(&grown), "{grown}");
    cluster.run(900);
    assert_eq!(cluster.size(), grown);

    cluster.tenants[0].1 = 0.1;
    cluster.run(290);
    assert_eq!(cluster.size(), grown);
    cluster.run(30);
    assert_eq!(cluster.size(), grown - 1);
    cluster.run(3_000);
    assert_eq!(cluster.size(), 1);
}

#[test]
fn tenant_keeps_helpers_only_if_they_relieve_its_home() {
    for (merge_cost, want) in [(0.2, (2, 1)), (1.0, (1, 2))] {
        let mut cluster = Cluster::new(8, [0.69]);
        cluster.merge_cost = merge_cost;
        cluster.run(60);
        assert_eq!(cluster.size(), 2);
        cluster.run(1_800);
        assert_eq!((cluster.size(), cluster.changes), want);
        (cluster.tenants[0].1, cluster.merge_cost) = (2.0, 0.0);
        cluster.run(10);
        assert!(cluster.size() > 2);
    }
}

#[test]
fn tenants_with_two_generators_each_move_apart() {
    let clusters = (0..).map(|seed| {
        let mut cluster = Cluster::new(6, [0.6, 0.6]);
        cluster.fixed_size = Some(2);
        cluster.tenants[0].0 = TenantId::parse(&format!("other-{seed}")).unwrap();
        cluster
    });
    let share_only_a_helper = |it: &Cluster| {
        let [one, other] = [0, 1].map(|number| it.shard(&it.tenants[number].0).homes());
        one[0] != other[0] && one[1] == other[1]
    };
    for mut cluster in clusters.filter(share_only_a_helper).take(5) {
        assert!(cluster.imbalance() > 2.9);
        cluster.run(120);
        assert!(cluster.imbalance() < 1.6);
    }
}

#[test]
fn size_stays_when_the_generator_that_chose_it_restarts() {
    let mut cluster = Cluster::new(4, [0.6]);
    cluster.run(10);
    cluster.tenants[0].1 = 0.4;
    let home = usize::from(cluster.shard(&cluster.tenants[0].0).homes()[0].0);
    cluster.balancers[home] =
        Balancer::new(cluster.balancers[home].id.clone(), MEMORY, cluster.now.0);
    cluster.run(60);
    assert_eq!((cluster.size(), cluster.changes), (2, 1));
}

#[test]
fn requests_of_a_large_tenant_are_split_as_soon_as_one_generator_needs_traces() {
    let mut cluster = Cluster::new(3, [2.0]);
    let takes_any_span = |cluster: &Cluster| cluster.shard(&cluster.tenants[0].0).takes_any_span();
    assert!(!takes_any_span(&cluster));
    cluster.run(5);
    assert!(takes_any_span(&cluster));
    cluster.with_traces.push(1);
    cluster.run(1);
    assert!(!takes_any_span(&cluster));
}

/// Returns the mean imbalance of twelve generators by hashing alone and after balancing, for several sets of tenant ids.
fn imbalances(loads: &[f64], runs: u32) -> (f64, f64) {
    let (mut by_hash, mut balanced) = (0.0, 0.0);
    for run in 0..runs {
        let mut cluster = Cluster::new(12, loads.iter().copied());
        for (id, _) in &mut cluster.tenants {
            *id = TenantId::parse(&format!("{id}-{run}")).unwrap();
        }
        by_hash += cluster.imbalance();
        cluster.run(300);
        balanced += cluster.imbalance();
        let changes = cluster.changes;
        cluster.run(60);
        let mut assignments = cluster.placement.assignments().values();
        let has_large = loads.iter().any(|load| *load > GROW_ABOVE);
        assert!(has_large || assignments.all(|it| it.size == 1), "run {run}");
        assert_eq!(cluster.changes, changes, "run {run}");
    }
    (by_hash / f64::from(runs), balanced / f64::from(runs))
}

#[test]
fn large_tenants_move_until_the_load_is_even_and_then_stay() {
    let loads: Vec<_> = (1..=300)
        .map(|rank| 0.4 / f64::from(rank).powf(0.8))
        .collect();
    let (by_hash, balanced) = imbalances(&loads, 4);
    println!("{by_hash} -> {balanced}");
    assert!(by_hash > 1.8 && balanced < 1.5, "{by_hash} -> {balanced}");
}

/// `SPANMILL_TENANT_SIZES` names a CSV file with a heading, and a tenant's size in the last column of each line.
fn sizes_of_the_file() -> Vec<f64> {
    let text = std::fs::read_to_string(std::env::var("SPANMILL_TENANT_SIZES").unwrap()).unwrap();
    let size = |line: &str| line.rsplit(',').next().unwrap().trim().parse().unwrap();
    text.lines().skip(1).map(size).collect()
}

#[test]
#[ignore = "a measurement"]
fn imbalance_with_the_tenants_of_a_file() {
    let sizes = sizes_of_the_file();
    // The generators are half busy on average.
    let scale = 6.0 / sizes.iter().sum::<f64>();
    let loads: Vec<_> = sizes.iter().map(|size| size * scale).collect();
    let (by_hash, balanced) = imbalances(&loads, 10);
    println!(
        "busiest generator: {by_hash:.2} times the average by hashing, {balanced:.2} after balancing"
    );
    assert!(balanced < by_hash);
}
