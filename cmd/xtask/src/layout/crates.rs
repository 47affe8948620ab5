//! Checks the rules for crates:
//!
//! - Every crate of the workspace has a level.
//! - Dependencies and build dependencies are crates of lower levels.
//! - Dev-dependencies are crates of lower levels or the same level, so that a test can use two crates
//!   of one level together.
//! - No crate of `pkg` uses one of `cmd`.
//! - The core, which is `pkg` without `app` and `addons`, uses no add-on, apart from a list of exceptions.
//! - The crates that count spans, and their tests, build without an add-on, an HTTP client, object storage or Parquet.
//! - Every crate uses the lints of the workspace, except the one with `unsafe` code.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::Violation;
use crate::source_tree::{read, relative};

/// The crates by level, lowest first.
///
/// An entry that ends with `*` matches the crates of that directory that no lower level names.
const LEVELS: [&[&str]; 13] = [
    &[
        "pkg/web/api",
        "pkg/base/encoding",
        "integration/fixtures",
        WORKSPACE_HACK,
        "pkg/cluster/homes",
        "pkg/addons/kafka/kafka-ffi",
        "cmd/manual",
        "pkg/base/model",
        "pkg/base/proto",
        "pkg/base/scheduler",
    ],
    &[
        "pkg/base/lifecycle",
        "pkg/base/otlp",
        "pkg/base/patterns",
        "pkg/base/telemetry",
        "pkg/base/settings",
        "pkg/base/tls",
        "pkg/addons/kafka/streams",
        "pkg/addons/problems/verdict",
    ],
    &[
        "pkg/ingest/server",
        "pkg/base/query-syntax",
        "pkg/tenants/document-store",
        "pkg/web/ui",
        "pkg/cluster/placement",
    ],
    &[
        "pkg/tenants/tenant-config",
        "pkg/addons/recent-spans/traceql",
    ],
    &[
        "pkg/metrics/credentials",
        "pkg/metrics/registry",
        "pkg/tenants/overrides",
        "pkg/metrics/relabel",
        "pkg/cluster/ring",
        "pkg/addons/recent-spans/span-store",
        "pkg/cluster/node-client",
        "cmd/migration",
    ],
    &[
        "pkg/web/diagnostics",
        "pkg/metrics/exposition",
        "pkg/metrics/processors",
        "pkg/ingest/forwarders",
        "pkg/metrics/remote-write",
        "pkg/tenants/tenant-store",
    ],
    &[
        "pkg/addons/recent-spans/block-storage",
        "pkg/ingest/distributor",
        "pkg/metrics/generator",
    ],
    &[
        "pkg/addons/kafka/kafka",
        "pkg/addons/recent-spans/query-api",
    ],
    &["pkg/cluster/node"],
    &["pkg/tenants/deletion"],
    &["pkg/web/http-api"],
    &["pkg/app"],
    &["cmd/*", "integration", "integration/*"],
];

/// The crate that enables the features of all dependencies in tests. It has no code that a test could use.
const WORKSPACE_HACK: &str = "integration/workspace-hack";

/// The only crate that may have `unsafe` code, which the lints of the workspace forbid.
const UNSAFE_CRATE: &str = "pkg/addons/kafka/kafka-ffi";

/// The directory of the add-ons. They use the core, and `pkg/app` connects both.
const ADDONS: &str = "pkg/addons/";

/// The crates of the core that use an add-on, each with the add-on's directory in [`ADDONS`].
///
/// Do not add to this list. An entry that is no longer needed is a violation, so the list only shrinks.
pub(super) const ADDON_EXCEPTIONS: [(&str, &str); 10] = [
    ("pkg/cluster/node", "kafka/streams"),
    ("pkg/cluster/node", "recent-spans/query-api"),
    ("pkg/cluster/node", "recent-spans/span-store"),
    ("pkg/metrics/generator", "kafka/streams"),
    ("pkg/metrics/generator", "recent-spans/span-store"),
    ("pkg/metrics/generator", "recent-spans/traceql"),
    ("pkg/tenants/deletion", "recent-spans/block-storage"),
    ("pkg/web/diagnostics", "problems/verdict"),
    ("pkg/web/http-api", "recent-spans/query-api"),
    ("pkg/web/http-api", "recent-spans/traceql"),
];

/// The crates that count spans.
const COUNTING_CRATES: [&str; 2] = ["pkg/metrics/registry", "pkg/metrics/processors"];

/// The libraries that they must not need, directly or through other crates of the workspace.
const IO_LIBRARIES: [&str; 8] = [
    "axum",
    "h2",
    "hyper",
    "hyper-util",
    "object_store",
    "parquet",
    "reqwest",
    "tonic",
];

/// The output of `cargo metadata`, as far as it is needed.
#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// The directory. Only dependencies on crates of this workspace have one.
    path: Option<PathBuf>,
    /// `dev`, `build` or none.
    kind: Option<String>,
}

impl Dependency {
    fn is_dev(&self) -> bool {
        self.kind.as_deref() == Some("dev")
    }

    fn is_io_library(&self) -> bool {
        IO_LIBRARIES.contains(&self.name.as_str())
    }

    /// Returns its directory in [`ADDONS`], if it is an add-on.
    fn addon(&self, root: &Path) -> Option<String> {
        let directory = relative(root, self.path.as_ref()?);
        directory.strip_prefix(ADDONS).map(str::to_owned)
    }
}

/// Checks the crates of the workspace at `root`.
pub(super) fn check(root: &Path) -> anyhow::Result<Vec<Violation>> {
    let metadata = metadata(root)?;
    let root = &metadata.workspace_root;
    let mut violations = Vec::new();
    for package in &metadata.packages {
        let manifest = relative(root, &package.manifest_path);
        let directory = manifest.trim_end_matches("/Cargo.toml");
        let mut report = |rule, problem| violations.push(Violation::new(&manifest, rule, problem));
        if directory != UNSAFE_CRATE && !uses_workspace_lints(&read(&package.manifest_path)?) {
            report("lints", "add `[lints]` with `workspace = true`".into());
        }
        let Some(level) = level_of(directory) else {
            let problem = format!(
                "{directory} has no level: add it to the table in cmd/xtask/src/layout/crates.rs"
            );
            report("levels", problem);
            continue;
        };
        if COUNTING_CRATES.contains(&directory) {
            if let Some(chain) = shortest_chain(&metadata, package, Dependency::is_io_library) {
                let problem = format!(
                    "must build without HTTP, object storage and Parquet, but needs {chain}"
                );
                report("counting", problem);
            }
            if let Some(chain) = shortest_chain(&metadata, package, |it| it.addon(root).is_some()) {
                report(
                    "counting",
                    format!("must build without add-ons, but needs {chain}"),
                );
            }
        }
        for problem in check_addons(root, directory, package) {
            report("add-ons", problem);
        }
        for dependency in &package.dependencies {
            if let Some(problem) = check_dependency(root, directory, level, dependency) {
                report("levels", problem);
            }
        }
    }
    Ok(violations)
}

/// Returns the add-ons that the crate `from` must not use, and the exceptions that it does not need.
fn check_addons(root: &Path, from: &str, package: &Package) -> Vec<String> {
    if !from.starts_with("pkg/") || from == "pkg/app" || from.starts_with(ADDONS) {
        return Vec::new();
    }
    let dependencies = package.dependencies.iter();
    let used: BTreeSet<_> = dependencies.filter_map(|it| it.addon(root)).collect();
    let excepted: BTreeSet<_> = ADDON_EXCEPTIONS
        .iter()
        // The workspaces of this rule's tests have only a few crates.
        .filter(|(user, addon)| *user == from && root.join(ADDONS).join(addon).exists())
        .map(|(_, addon)| (*addon).to_owned())
        .collect();
    let forbidden = used.difference(&excepted).map(|addon| {
        format!(
            "{from} uses {ADDONS}{addon}: let the add-on use the core, and connect both in pkg/app"
        )
    });
    let unneeded = excepted.difference(&used).map(|addon| {
        format!(
            "{from} does not use {ADDONS}{addon}: remove the exception from \
             cmd/xtask/src/layout/crates.rs"
        )
    });
    forbidden.chain(unneeded).collect()
}

/// Returns the shortest chain of dependencies from a crate to a forbidden one.
fn shortest_chain(
    metadata: &Metadata,
    start: &Package,
    is_forbidden: impl Fn(&Dependency) -> bool,
) -> Option<String> {
    let direct = start.dependencies.iter();
    let mut queue: VecDeque<_> = direct.map(|it| (it, it.name.clone())).collect();
    let mut visited = BTreeSet::new();
    while let Some((dependency, chain)) = queue.pop_front() {
        if is_forbidden(dependency) {
            return Some(chain);
        }
        let mut packages = metadata.packages.iter();
        let package = packages.find(|it| it.manifest_path.parent() == dependency.path.as_deref());
        if let Some(package) = package
            && !package
                .manifest_path
                .ends_with(format!("{WORKSPACE_HACK}/Cargo.toml"))
            && visited.insert(&package.manifest_path)
        {
            // Cargo does not build the tests of a dependency.
            let built = package.dependencies.iter().filter(|it| !it.is_dev());
            queue.extend(built.map(|it| (it, format!("{chain} -> {}", it.name))));
        }
    }
    None
}

/// Returns the problem with one dependency of the crate `from`, if there is one.
fn check_dependency(root: &Path, from: &str, level: usize, on: &Dependency) -> Option<String> {
    let to = relative(root, on.path.as_ref()?);
    if from.starts_with("pkg/") && to.starts_with("cmd/") {
        return Some(format!("{from} uses {to}: move what they share to pkg"));
    }
    let is_dev = on.is_dev();
    // A missing level of the other crate is reported with that crate.
    let target = level_of(&to)?;
    if target < level || (is_dev && target == level) {
        return None;
    }
    let direction = if target == level {
        "sideways"
    } else {
        "upward"
    };
    let dev = if is_dev { "dev-" } else { "" };
    Some(format!(
        "{from} (level {level}) has a {dev}dependency {direction} on {to} (level {target})"
    ))
}

fn level_of(directory: &str) -> Option<usize> {
    LEVELS.iter().position(|rows| {
        rows.iter().any(|row| match row.strip_suffix('*') {
            Some(parent) => directory.starts_with(parent),
            None => *row == directory,
        })
    })
}

/// Returns whether a manifest has `workspace = true` in its `[lints]` table.
fn uses_workspace_lints(manifest: &str) -> bool {
    let mut table = "";
    manifest.lines().map(str::trim).any(|line| {
        if line.starts_with('[') {
            table = line;
        }
        table == "[lints]" && line.replace(' ', "") == "workspace=true"
    })
}

/// Runs `cargo metadata`.
fn metadata(root: &Path) -> anyhow::Result<Metadata> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--format-version", "1"])
        .current_dir(root)
        .output()
        .context("cannot run cargo metadata")?;
    ensure!(
        output.status.success(),
        "cargo metadata failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).context("cannot read the output of cargo metadata")
}
