//! `make reference`: generates the pages in `docs/reference` from the settings and metrics of the program.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use pages::Task;

mod configuration_page;
mod metrics_page;
mod own_settings_page;
mod pages;
mod schemas;

fn main() -> anyhow::Result<ExitCode> {
    let task = match std::env::args().nth(1).as_deref() {
        None => Task::Write,
        Some("--check") => Task::Check,
        Some(_) => {
            eprintln!("usage: cargo run -p reference [-- --check]");
            return Ok(ExitCode::from(2));
        }
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .context("the crate is not two directories below the workspace")?;
    let stale = pages::update(root, pages::all(root)?, task)?;
    let done = match task {
        Task::Write => "updated",
        Task::Check => "out of date: run `make reference`",
    };
    for page in &stale {
        eprintln!("docs/{page}: {done}");
    }
    if task == Task::Check && !stale.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    eprintln!("reference: all pages are up to date");
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests;
