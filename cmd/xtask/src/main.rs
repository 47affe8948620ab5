//! Development tasks of this repository that are too long for the Makefile.
//!
//! | Command | Task |
//! |---|---|
//! | `cargo run -p xtask -- layout` | check the rules on crates and files ([`layout`]), and the metric names in `operations/` ([`operations`]) |

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;

mod layout;
mod operations;
mod source_tree;

const USAGE: &str = "usage: cargo run -p xtask -- layout";

fn main() -> anyhow::Result<ExitCode> {
    if !std::env::args().skip(1).eq(["layout"]) {
        eprintln!("{USAGE}");
        return Ok(ExitCode::from(2));
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .context("xtask is not two directories below the workspace")?;
    let mut violations = layout::check(root)?;
    violations.extend(operations::check(root)?);
    for violation in &violations {
        eprintln!("{violation}");
    }
    if violations.is_empty() {
        eprintln!("layout: no violations");
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("layout: {} violations", violations.len());
    Ok(ExitCode::FAILURE)
}
