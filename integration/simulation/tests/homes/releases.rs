//! A start on the files of a stopped cluster of the second 0.1.0, which has neither a roster nor votes.

use std::fs;

use generator::simulation_access::edit_saved_homes;

use super::cluster::{Cluster, Options};
use super::node::Node;

const GENERATORS: [usize; 3] = [1, 2, 3];

impl Node {
    /// Removes what that release does not save.
    fn remove_votes_and_epochs(&self) {
        for name in ["roster.json", "votes.json"] {
            fs::remove_file(self.directory.join(name)).unwrap();
        }
        edit_saved_homes(self.directory.join("state"), |saved| {
            saved.tenures.clear();
            if let Some(state) = &mut saved.state {
                (state.epoch, state.last_sample_ms, state.spans) = (0, 0, 0);
                state.ancestry.clear();
            }
        })
        .unwrap();
    }

    fn save_generators(&self, now_ms: u64) {
        let others = GENERATORS.iter().filter(|it| **it != self.number);
        let mut lines = vec![self.wall_ms(now_ms).to_string()];
        lines.extend(others.map(|number| format!("node-{number}")));
        let state = self.directory.join("state");
        fs::create_dir_all(&state).unwrap();
        fs::write(state.join("generators"), lines.join("\n")).unwrap();
    }
}

#[test]
fn list_of_generators_lets_counters_continue_if_their_home_starts_last() {
    for has_list in [true, false] {
        let options = Options {
            pin: "node-1",
            ..Options::default()
        };
        let directory = super::data_directory();
        let mut cluster = Cluster::new(0, options, directory.path());
        (0..4).for_each(|number| cluster.start(number));
        cluster.wait(1_500);
        cluster.start_sending();
        cluster.wait(10_000);
        cluster.is_sending = false;
        cluster.wait(5_000);
        cluster.stop(&GENERATORS);
        for number in GENERATORS {
            cluster.nodes[number].remove_votes_and_epochs();
            if has_list {
                cluster.nodes[number].save_generators(cluster.now_ms);
            }
        }
        cluster.wait(5_000);
        cluster.is_sending = true;
        for number in [3, 2, 1] {
            cluster.start(number);
            cluster.wait(6_000);
        }
        cluster.is_sending = false;
        cluster.wait(10_000);
        assert_eq!(cluster.destination.resets() == 0, has_list);
        if has_list {
            let sent: u64 = cluster.sent.values().sum();
            assert_eq!(cluster.destination.spans(), sent);
        }
    }
}

#[test]
fn list_of_generators_stays_on_disk_until_the_wait_is_over() {
    let directory = super::data_directory();
    let mut cluster = Cluster::new(0, Options::default(), directory.path());
    (0..4).for_each(|number| cluster.start(number));
    cluster.wait(10_000);
    cluster.stop(&GENERATORS);
    cluster.nodes[3].save_generators(cluster.now_ms);
    let path = cluster.nodes[3].directory.join("state/generators");
    let list = fs::read_to_string(&path).unwrap();
    // With a directory in it, a start would move the whole state directory aside.
    fs::create_dir(path.with_file_name("empty")).unwrap();
    cluster.start(3);
    assert!(path.exists(), "a kill would lose the list");
    cluster.wait(70_000);
    cluster.stop(&[3]);
    assert_eq!(fs::read_to_string(&path).unwrap(), list);
    for number in GENERATORS {
        cluster.start(number);
    }
    cluster.wait(10_000);
    assert!(!path.exists());
}
