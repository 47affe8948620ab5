//! What a voter knows about its votes after a restart.

use std::fs;

use serde_json::{Value, json};

use super::*;

/// `roster.json` of the voter `a`, as 0.3.0 writes it.
const ROSTER: &str = r#"{"format":1,"instance_id":"a","content":{"roster":{"origin":1,"current":{"number":1,
    "voters":{"a":1,"b":1,"c":1},"casting_vote":null},"earlier":[],"witnesses":{}},
    "acceptor":{"promised":[0,""],"accepted":null},"clock_lead_ms":0}}"#;

fn directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("roster.json"), ROSTER).unwrap();
    directory
}

fn open(directory: &Path, incarnation: u64) -> Voter {
    let own = Identity {
        id: "a".to_owned(),
        incarnation,
        memory: incarnation,
        is_generator: true,
        ..Identity::default()
    };
    Voter::open(own, directory, Clock::manual(0), Instant::now())
}

/// Asks for a promise as `b` of version 0.3.0 does. Returns the promised round, and whether the voter lacks votes.
fn promise(voter: &Voter, round: u64) -> (Option<u64>, bool) {
    let file: Value = serde_json::from_str(ROSTER).unwrap();
    let motion = json!({
        "status": {
            "id": "b", "incarnation": 1, "serial": 1, "memory": 1, "zone": "", "phase": "running", "roster": [1, 1],
            "is_sealed": false, "has_quorum": true, "proven_epoch": 1, "limits_voters": true, "hears": {}, "reaches": [],
        },
        "is_brief": false, "seen": [0, 0], "clock_ms": 0, "roster": file["content"]["roster"],
        "motion": {"ballot": [round, "b"], "roster": null}, "acceptor": null,
    });
    let answer = voter.answer(serde_json::from_value(motion).unwrap(), Instant::now());
    let answer = serde_json::to_value(answer).unwrap();
    let round = answer["acceptor"]["promised"][0].as_u64();
    (round, answer["status"]["lacks_votes"] == true)
}

#[test]
fn voter_lacks_votes_unless_it_can_read_its_roster() {
    for (name, content, want) in [
        ("of 0.3.0", Some(ROSTER), false),
        ("missing", None, true),
        ("damaged", Some(&ROSTER[..40]), true),
        (
            "of another id",
            Some(&*ROSTER.replacen(r#""a""#, r#""z""#, 1)),
            true,
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        if let Some(content) = content {
            fs::write(directory.path().join("roster.json"), content).unwrap();
        }
        // The second process must not take the file that the first has written for complete.
        for start in [2, 3] {
            let got = promise(&open(directory.path(), start), start);
            assert_eq!(got, (Some(start), want), "{name}");
        }
    }
}

#[test]
fn vote_that_cannot_be_written_counts_until_a_restart() {
    let directory = directory();
    let obstacle = directory.path().join("roster.json.new");
    fs::create_dir(&obstacle).unwrap();
    let first = open(directory.path(), 1);
    assert_eq!(promise(&first, 5), (Some(5), false));
    first.save_votes(Votes::new());

    let second = open(directory.path(), 2);
    assert_eq!((second.view().epoch(), second.view().own.memory), (1, 2));
    assert_eq!(promise(&second, 3), (Some(3), true));
}

#[test]
fn votes_are_complete_again_once_the_disk_has_room() {
    let directory = directory();
    let obstacle = directory.path().join("roster.json.new");
    fs::create_dir(&obstacle).unwrap();
    let first = open(directory.path(), 1);
    promise(&first, 5);
    fs::remove_dir(obstacle).unwrap();
    assert!(!first.needs_flush());
    first.0.clock.set(1_000_000_000);
    assert!(first.needs_flush());
    first.flush();
    assert!(directory.path().join("roster.json").exists());
    first.0.clock.set(2_000_000_000);
    assert!(!first.needs_flush());
    first.save_votes(Votes::new());

    assert!(!directory.path().join("roster.old").exists());
    let second = open(directory.path(), 2);
    assert_eq!(second.view().own.memory, 1);
    assert_eq!(promise(&second, 3), (Some(5), false));
}

#[test]
fn voter_abstains_if_its_disk_allows_no_change() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("data");
    let voter = open(&path, 1);
    // Permissions would not stop root.
    fs::write(path, "no directory").unwrap();
    assert_eq!(promise(&voter, 5).0, None);
}
