//! `cargo install` selects features for each program on its own, and builds a crate again if they differ.

use std::collections::BTreeSet;
use std::error::Error;
use std::process::Command;

/// Returns the name, version and features of each crate in a program.
fn crates_of(program: &str) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--edges=no-dev", "--prefix=none"])
        .args(["--color=never", "--format={p} {f}", "--package", program])
        .output()?;
    assert!(output.status.success(), "{output:?}");
    let tree = String::from_utf8(output.stdout)?;
    Ok(tree.lines().map(|line| line.replace(" (*)", "")).collect())
}

#[test]
fn spanmillctl_reuses_the_crates_of_the_server_except_for_kafka() {
    let server = crates_of("spanmill").unwrap();
    let commands = crates_of("spanmillctl").unwrap();
    let built_again: Vec<_> = commands
        .difference(&server)
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert_eq!(
        built_again,
        ["spanmill-app", "spanmill-kafka", "spanmillctl"]
    );
}
