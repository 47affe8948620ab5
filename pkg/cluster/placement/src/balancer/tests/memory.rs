//! Balancing by memory. The series follow a choice only after a delay, as they do while a destination is behind.

use proptest::prelude::*;

use super::*;

impl Cluster {
    /// Starts a generator for each letter, which is its zone. The tenants fill half of them, and send no spans.
    fn with_series(zones: &str, sizes: &[f64], seed: u64) -> Self {
        let mut cluster = Self::new(zones.len() as u64, vec![0.0; sizes.len()]);
        let mut members = cluster.placement.members().to_vec();
        for (member, zone) in members.iter_mut().zip(zones.chars()) {
            member.zone = zone.to_string().into();
        }
        cluster.placement = Arc::new(Placement::new(members));
        let scale = (MEMORY * zones.len() as u64 / 2) as f64 / sizes.iter().sum::<f64>();
        for ((id, _), size) in cluster.tenants.iter_mut().zip(sizes) {
            *id = TenantId::parse(&format!("{id}-{seed}")).unwrap();
            cluster.series.push(((size * scale) as u64, 0));
        }
        cluster.move_series();
        cluster
    }

    /// Returns the number of tenants that have moved.
    fn move_series(&mut self) -> usize {
        let moved = (0..self.tenants.len()).filter(|number| {
            let home = usize::from(self.shard(&self.tenants[*number].0).homes()[0].0);
            std::mem::replace(&mut self.series[*number].1, home) != home
        });
        moved.count()
    }

    fn run_with_delay(&mut self, seconds: u64, delay: u64) -> usize {
        let moves = (0..seconds / delay).map(|_| {
            self.run(delay);
            self.move_series()
        });
        moves.sum()
    }

    /// Kills or starts a generator. Its report ends with it.
    fn set_alive(&mut self, number: usize, is_alive: bool) {
        let mut members = self.placement.members().to_vec();
        let member = &mut members[number];
        member.is_alive = is_alive;
        member.incarnation += u64::from(is_alive);
        self.balancers[number] = Balancer::new(member.id.clone(), MEMORY, self.now.0);
        self.reports.retain(|(id, _)| *id != member.id);
        let assignments = NodeReport::assignments(self.reports.iter().map(|(_, it)| it));
        self.placement = Arc::new(self.placement.with(members).with_assignments(assignments));
    }

    /// Returns the share of its memory that the fullest generator uses.
    fn fullest(&self) -> f64 {
        let mut shares = vec![0.0; self.balancers.len()];
        for (bytes, home) in &self.series {
            shares[*home] += *bytes as f64 / self.balancers[*home].memory_bytes as f64;
        }
        shares.into_iter().fold(0.0, f64::max)
    }
}

#[test]
fn three_large_tenants_get_a_generator_each() {
    let clusters = (0..).map(|seed| Cluster::with_series("abc", &[1.0; 3], seed));
    for mut cluster in clusters.filter(|it| it.fullest() == 1.5).take(5) {
        assert_eq!(cluster.run_with_delay(300, 100), 2);
        assert_eq!(cluster.fullest(), 0.5);
        let reports = cluster.reports.iter().map(|(_, it)| it);
        assert_eq!(NodeReport::homes_needed(reports, 0.9), 3);
    }
}

#[test]
fn balanced_tenants_return_to_a_generator_that_restarts() {
    let clusters = (0..).map(|seed| Cluster::with_series("abc", &[1.0; 3], seed));
    let clusters = clusters.filter(|it| it.fullest() == 1.5);
    for (mut cluster, seconds) in clusters.zip([0, 2, 10, 200]) {
        cluster.run_with_delay(200, 2);
        let balanced = cluster.series.clone();
        for number in 0..3 {
            cluster.set_alive(number, false);
            cluster.run_with_delay(seconds, 2);
            cluster.set_alive(number, true);
            cluster.run_with_delay(4, 2);
            assert_eq!(cluster.series, balanced, "{number} after {seconds} s");
        }
        assert_eq!(cluster.run_with_delay(200, 2), 0);
    }
}

#[test]
fn choice_of_a_generator_that_never_returns_expires() {
    let mut clusters = (0..).map(|seed| Cluster::with_series("ab", &[1.0; 2], seed));
    let mut cluster = clusters.find(|it| it.fullest() == 1.0).unwrap();
    let chosen = 1 - cluster.series[0].1;
    cluster.run_with_delay(200, 2);
    cluster.set_alive(chosen, false);
    cluster.run_with_delay(590, 2);
    assert_eq!(cluster.placement.assignments().len(), 1);
    assert_eq!(cluster.reports[0].1.memory, 1.0);
    cluster.run_with_delay(20, 2);
    assert!(cluster.placement.assignments().is_empty());
}

#[test]
fn no_tenant_moves_to_a_generator_that_reports_no_memory() {
    let clusters = (0..).map(|seed| Cluster::with_series("ab", &[1.0; 2], seed));
    for mut cluster in clusters.filter(|it| it.fullest() == 1.0).take(2) {
        cluster.balancers[1 - cluster.series[0].1].memory_bytes = 0;
        cluster.tenants.iter_mut().for_each(|it| it.1 = 0.2);
        assert_eq!(cluster.run_with_delay(100, 2), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The model puts each tenant on the emptiest generator. Then none exceeds the average by more than one tenant.
    #[test]
    fn memory_becomes_even_and_tenants_then_stay(
        zones in "[abc]{2,6}",
        sizes in prop::collection::vec(1.0..10.0, 10..50),
        factors in prop::array::uniform6(1..3_u64),
        load in prop_oneof![Just(0.0), 0.0..0.1],
        delay in 2..90_u64,
        seed: u64,
    ) {
        let mut cluster = Cluster::with_series(&zones, &sizes, seed);
        for (balancer, factor) in cluster.balancers.iter_mut().zip(factors) {
            balancer.memory_bytes *= factor;
        }
        cluster.tenants.iter_mut().step_by(3).for_each(|it| it.1 = load);
        let before = cluster.fullest();
        cluster.run_with_delay(1_200, delay);
        let changes = cluster.changes;
        prop_assert_eq!(cluster.run_with_delay(300, delay), 0);
        prop_assert_eq!(cluster.changes, changes);
        let largest = cluster.series.iter().map(|it| it.0).max().unwrap();
        let even = 0.5 + largest as f64 / MEMORY as f64 + 0.03;
        // CPU can keep a tenant from the emptiest generator.
        let limit = if load == 0.0 { even } else { even.max(before + 0.01) };
        prop_assert!(cluster.fullest() <= limit, "{} > {limit}", cluster.fullest());
    }
}

#[test]
#[ignore = "a measurement"]
fn memory_with_the_tenants_of_a_file() {
    for zones in ["aaaabbbbcccc", "aaaaaabbbbcc", "aaaaaabbbbbc"] {
        let runs = [0, 1, 2].map(|seed| {
            let mut cluster = Cluster::with_series(zones, &sizes_of_the_file(), seed);
            let by_hash = 2.0 * cluster.fullest();
            let moves = cluster.run_with_delay(1_200, 30);
            (by_hash, 2.0 * cluster.fullest(), moves)
        });
        println!(
            "{zones}: fullest by hash and balanced, relative to the average; moves: {runs:.2?}"
        );
        assert!(runs.iter().all(|(_, balanced, _)| *balanced <= 1.4));
    }
}
