use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use registry::{KeyHasher, Update};
use tenant_config::remote_write::relabel::RelabelConfig;
use tenant_config::{Processor, TenantConfig};

use super::*;
use crate::Processors;
use crate::service_graphs::read::half_edge::Role;
use crate::service_graphs::store::side_labels::SideLabels;
use crate::service_graphs::{QUEUE, SERVICE};

const LIMIT: usize = 3;

/// Lists of rules. A rule has its labels, a regular expression and a replacement.
const RULES: [&[(&[&str], &str, &str)]; 7] = [
    &[],
    &[(&["client"], "unused", "name")],
    &[(&SIDES, r"n(\d)", "m$1")],
    &[(&SIDES, r"n[0-3]", "low")],
    &[(&SIDES, r"n[0-3]", "low"), (&SIDES, r"n[4-7]", "high")],
    &[(&["server"], r"n\d", "all")],
    &[(&SIDES, r"n0", "n1")],
];

static COMPILED: LazyLock<[Processors; 7]> = LazyLock::new(|| {
    RULES.map(|rules| {
        let mut config = TenantConfig {
            processors: [Processor::ServiceGraphs].into(),
            ..TenantConfig::default()
        };
        config.processor.service_graphs.max_queues_and_databases = LIMIT as u64;
        for (labels, regex, replacement) in rules {
            let rules = labels.iter().map(|label| RelabelConfig {
                source_labels: vec![(*label).to_owned()],
                regex: (*regex).to_owned(),
                target_label: (*label).to_owned(),
                replacement: (*replacement).to_owned(),
                ..RelabelConfig::default()
            });
            config
                .processor
                .service_graphs
                .relabel_configs
                .extend(rules);
        }
        Processors::new(&config)
    })
});

/// A call to or from a queue or a peer.
#[derive(Clone, Copy, Debug)]
struct Call {
    number: u8,
    is_from_node: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Call(Call),
    Edit(usize),
    /// The store takes its own names as those of a home.
    Learn,
}

/// An edge store with one of the [`RULES`].
#[derive(Default)]
struct Tenant {
    store: EdgeStore,
    rules: usize,
    has_peers: bool,
}

impl Call {
    /// Returns the name of its node under one of the [`RULES`].
    fn name(self, rules: usize) -> String {
        match (rules, self.number) {
            (2, number) => format!("m{number}"),
            (3 | 4, 0..4) => "low".to_owned(),
            (4, 4..8) => "high".to_owned(),
            (5, _) if !self.is_from_node => "all".to_owned(),
            (6, 0) => "n1".to_owned(),
            (_, number) => format!("n{number}"),
        }
    }
}

impl Tenant {
    fn rules(&self) -> &'static EdgeRules {
        COMPILED[self.rules]
            .service_graphs
            .as_ref()
            .unwrap()
            .rules()
    }

    fn edit(&mut self, rules: usize) {
        self.store.rename_places_on_next_use();
        self.rules = rules;
    }

    /// Returns whether the node of a call gets its own name.
    fn admits(&self, call: Call) -> bool {
        let mut labels = LabelSetBuf::new();
        labels.push(SERVICE, "shop");
        labels.push(
            if self.has_peers { PEER } else { QUEUE },
            &format!("n{}", call.number),
        );
        let labels = labels.finish();
        let key = KeyHasher::new().key(labels.as_bytes());
        let side = |role| Some(Arc::new(SideLabels::new(key, role, labels)));
        let [to, from] = match self.has_peers {
            true => [Connection::VirtualServer, Connection::VirtualClient],
            false => [Connection::ToQueue, Connection::FromQueue],
        };
        let mut edges = EdgeUpdates {
            updates: vec![Update::info(key)],
            labels: vec![match call.is_from_node {
                true => EdgeLabels::new(from, None, side(Role::Server)),
                false => EdgeLabels::new(to, side(Role::Client), None),
            }],
            ..EdgeUpdates::default()
        };
        self.store
            .bound_nodes(&mut edges, self.rules(), Bound::shared(LIMIT), 0);
        edges.labels[0].naming == Naming::Own
    }

    /// Returns the numbers of the nodes that get their own name in calls to them.
    fn admitted(&self, numbers: &[u8]) -> Vec<u8> {
        let is_admitted = |&number: &u8| {
            self.admits(Call {
                number,
                is_from_node: false,
            })
        };
        numbers.iter().copied().filter(is_admitted).collect()
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..10_u8, any::<bool>()).prop_map(|(number, is_from_node)| Step::Call(Call { number, is_from_node })),
        2 => (0..RULES.len()).prop_map(Step::Edit),
        1 => Just(Step::Learn),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn forall_edits_of_rules_the_bound_holds_and_places_follow_their_nodes(
        steps in prop::collection::vec(step(), 0..50),
        has_peers: bool,
    ) {
        let mut tenant = Tenant { has_peers, ..Tenant::default() };
        // The names with a place, each with the calls that have used it.
        let mut places = BTreeMap::<String, Vec<Call>>::new();
        for step in steps {
            match step {
                Step::Call(call) => {
                    let name = call.name(tenant.rules);
                    let has_room = places.contains_key(&name) || places.len() < LIMIT;
                    prop_assert_eq!(tenant.admits(call), has_room, "{:?} with {:?}", call, places);
                    if has_room {
                        places.entry(name).or_default().push(call);
                    }
                }
                Step::Learn if places.is_empty() => {}
                Step::Learn => {
                    tenant.store.learn(&tenant.store.learned()[..], tenant.rules()).unwrap();
                }
                Step::Edit(rules) => {
                    tenant.edit(rules);
                    tenant.store.knowledge.lock().maintain(tenant.rules(), 0);
                    let knowledge = tenant.store.knowledge.lock();
                    let names = if has_peers { &knowledge.peers } else { &knowledge.queues_and_databases };
                    let names: BTreeSet<_> = names.all().keys().map(|it| it.to_string()).collect();
                    prop_assert!(names.len() <= places.len());
                    // If the rules split a node, any of its parts may get the place.
                    for calls in places.values() {
                        prop_assert!(calls.iter().any(|call| names.contains(&call.name(rules))));
                    }
                    let calls: Vec<_> = places.into_values().flatten().collect();
                    places = BTreeMap::new();
                    for call in calls.into_iter().filter(|call| names.contains(&call.name(rules))) {
                        places.entry(call.name(rules)).or_default().push(call);
                    }
                    prop_assert!(places.keys().eq(&names));
                }
            }
        }
    }
}

#[test]
fn node_keeps_its_place_if_rules_change_only_the_edges_to_it() {
    let mut tenant = Tenant::default();
    let from = |number| Call {
        number,
        is_from_node: true,
    };
    assert_eq!(tenant.admitted(&[0, 1, 2]), [0, 1, 2]);
    assert!(tenant.admits(from(0)));
    tenant.edit(5);
    assert_eq!(
        [8, 9, 0].map(|it| tenant.admits(from(it))),
        [true, false, true]
    );
}

#[test]
fn restored_names_free_their_places_only_if_rules_join_them() {
    let (before, mut tenant) = (Tenant::default(), Tenant::default());
    assert_eq!(before.admitted(&[0, 1, 7]), [0, 1, 7]);
    let series = ["n0", "n1", "n7"].map(str::to_owned).into();
    let learned = before.store.learned();
    tenant.store.learn(&learned[..], tenant.rules()).unwrap();
    (tenant.store.knowledge.lock()).keep_names(&BTreeSet::new(), &series, 0);
    tenant.edit(1);
    assert_eq!(tenant.admitted(&[8]), [0; 0]);
    tenant.edit(3);
    assert_eq!(tenant.admitted(&[8, 9, 7, 1, 0]), [8, 7, 1, 0]);
    tenant.edit(0);
    assert_eq!(tenant.admitted(&[0, 1, 7, 8]), [1, 7, 8]);
}
