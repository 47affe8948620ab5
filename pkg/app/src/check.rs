//! Checks a configuration without starting anything.

mod kafka_warnings;
pub(crate) mod shared_destinations;
pub(crate) mod warnings;

use std::fs::File;
use std::time::Duration;

use server::Authentication;
use settings::{Content, Node, Problem, Problems};

use crate::config::{AppConfig, Draft, HAS_KAFKA, Options, located};
use crate::listeners::plan::ListenerPlan;
use crate::listeners::ports::{TcpListenerConfig, UdpListenerConfig, group_by_address};

/// The result of checking a configuration and the files that it names.
#[derive(Debug, Default)]
pub struct Report {
    /// Errors that prevent a start, invalid entries of tenants, and authentication that is off by mistake.
    pub problems: Problems,
    /// Warnings about settings without effect and likely mistakes, each with its location.
    pub warnings: Vec<String>,
}

/// Why a configuration is checked. Some problems only matter on the machine that will run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A process is about to start with it on this machine.
    Start,
    /// A person reviews it, possibly on another machine.
    Review,
}

/// Checks the configuration and all files that it names. Does not start, connect to or write
/// anything.
pub fn check(options: &Options) -> Report {
    match options.draft() {
        Ok(draft) => examine(draft, Purpose::Review),
        Err(problems) => Report {
            problems,
            warnings: Vec::new(),
        },
    }
}

/// Checks the keys and values of a configuration whose variables are replaced already. Unlike
/// [`check`], it does not look at this machine: it opens no files and resolves no host names.
pub fn check_text(name: &str, text: &str) -> Report {
    match Draft::from_text(name, text, true, &[]) {
        Ok(mut draft) => {
            let overrides = draft.overrides.iter();
            (draft.warnings).extend(overrides.flat_map(|it| it.warnings_without_files()));
            Report {
                problems: draft.problems,
                warnings: draft.warnings,
            }
        }
        Err(problems) => Report {
            problems,
            warnings: Vec::new(),
        },
    }
}

/// Collects all problems and warnings of a configuration.
pub(crate) fn examine(draft: Draft, purpose: Purpose) -> Report {
    let Draft {
        config,
        overrides,
        root,
        is_expanded,
        mut problems,
        mut warnings,
        mistakes,
        open_access,
    } = draft;
    warnings.splice(0..0, mistakes);
    if purpose == Purpose::Review {
        problems.extend(open_access);
    }
    let mut setting_warnings = warnings::setting_warnings(&config);
    setting_warnings.extend(warnings::gossip_warnings(&config));
    let mut unlocated = missing_files(&root, &config);
    let missing: Vec<_> = unlocated
        .iter()
        .map(|problem| problem.path.clone())
        .collect();

    let plan = ListenerPlan::from_config(&config, Duration::ZERO);
    let tls_problems = plan.problems.into_iter();
    unlocated.extend(tls_problems.filter(|problem| !missing.contains(&problem.path)));
    let unknown_hosts = located(&root, plan.unknown_hosts);
    match purpose {
        Purpose::Start => problems.extend(unknown_hosts),
        // The machine that will run the configuration may know these names.
        Purpose::Review => warnings.extend(unknown_hosts.map(|unknown| unknown.summary())),
    }
    if purpose == Purpose::Start {
        unlocated.extend(config.missing_kafka_feature(HAS_KAFKA));
    }
    unlocated.extend(overlapping_addresses(&plan.tcp, &plan.udp));
    for udp in &plan.udp {
        let warning = warnings::udp_warning(&config, udp.address);
        warnings.extend(warning.map(|warning| format_warning(&root, udp.setting, warning)));
    }
    match group_by_address(plan.tcp) {
        Ok(groups) => {
            for (wanted, _) in groups {
                let warning = warnings::listener_warning(&config, wanted.address, &wanted.options);
                warnings
                    .extend(warning.map(|warning| format_warning(&root, wanted.setting, warning)));
            }
        }
        Err(error) => unlocated.push(Problem::new(error.second, error.to_string())),
    }
    if config.is_clustered()
        && let Err(error) = config.metrics_generator_client.check_files()
    {
        let message = telemetry::error_chain(&error).to_string();
        let block = "metrics_generator_client.grpc_client_config";
        unlocated.push(Problem::new(block, message));
    }
    problems.add_further(located(&root, unlocated));
    if config.target.generates() {
        let unusable = unusable_endpoints(&config, &problems);
        problems.add_further(located(&root, unusable));
        problems.add_further(located(&root, unusable_directories(&config)));
    }
    if let Err(unlocated) = Authentication::check(&config.authentication) {
        let named_at = root.locate("authentication.file");
        problems.extend(unlocated.into_iter().map(|problem| match problem.place {
            Some(_) => problem,
            None => Problem::new("authentication.file", problem.message).at(named_at.clone()),
        }));
    }
    match overrides.map(|sources| (overrides::inspect(&sources), sources)) {
        Some((Ok(inspected), _)) => {
            warnings.extend(inspected.warnings);
            // An invalid entry of one tenant does not prevent a start.
            if purpose == Purpose::Review {
                problems.extend(inspected.entry_problems);
            }
            setting_warnings.extend(warnings::no_object_storage(&config, &inspected.overrides));
            setting_warnings.extend(kafka_warnings::all(&config, &inspected.overrides));
            setting_warnings.extend(shared_destinations::warnings(&config, &inspected.overrides));
            // An API may have enabled processors. Only a start reads those settings.
            if !config.overrides.uses_store() {
                setting_warnings.extend(warnings::no_metrics(&config, &inspected.overrides));
            }
        }
        Some((Err(unlocated), overrides)) => {
            problems.extend(unlocated);
            // A missing or invalid runtime file must not hide the mistakes of the main file.
            warnings.extend(overrides.warnings_without_files());
        }
        None => problems.extend(runtime_file_problems(&root, &config, is_expanded)),
    }
    let setting_warnings = setting_warnings.into_iter();
    warnings.extend(
        setting_warnings.map(|warning| format_warning(&root, warning.setting, &warning.message)),
    );
    Report {
        // `or` sorts the problems and removes duplicates.
        problems: problems.or(()).err().unwrap_or_default(),
        warnings,
    }
}

/// Checks the runtime file on its own, because the settings that it builds on are invalid.
fn runtime_file_problems(root: &Node, config: &AppConfig, is_expanded: bool) -> Problems {
    let mut root = root.clone();
    root.remove("metrics_generator");
    if let Some(overrides) = root.get_path_mut(&["overrides"]) {
        overrides.remove("defaults");
    }
    let sources = config.overrides_sources(&root, is_expanded);
    let inspected = sources.and_then(|sources| overrides::inspect(&sources));
    inspected.map_or_else(|problems| problems, |inspected| inspected.entry_problems)
}

/// Reports remote-write destinations that cannot be set up, unless they have `known` problems.
fn unusable_endpoints(config: &AppConfig, known: &Problems) -> Vec<Problem> {
    let remote_write = config
        .metrics_generator
        .remote_write(false, &config.storage.path);
    let mut problems = Vec::new();
    for (index, endpoint) in remote_write.endpoints.iter().enumerate() {
        let path = format!("metrics_generator.storage.remote_write[{index}]");
        if !known.iter().any(|problem| problem.path.starts_with(&path))
            && let Err(error) = remote_write::check_endpoint(endpoint)
        {
            problems.push(Problem::new(
                path,
                telemetry::error_chain(&error).to_string(),
            ));
        }
    }
    problems
}

/// Reports directories that cannot be created because a file is in their way.
fn unusable_directories(config: &AppConfig) -> impl Iterator<Item = Problem> {
    let generator = &config.metrics_generator;
    let directories = [
        ("storage.path", &config.storage.path),
        (
            "storage.recent_spans.local.path",
            &config.storage.recent_spans.local.path,
        ),
        ("metrics_generator.storage.path", &generator.storage.path),
        (
            "metrics_generator.traces_storage.path",
            &generator.traces_storage.path,
        ),
    ];
    directories.into_iter().filter_map(|(setting, path)| {
        let file = path.ancestors().find(|path| path.is_file())?.display();
        Some(Problem::new(
            setting,
            format!("{file} is a file, not a directory"),
        ))
    })
}

/// Formats a warning about a setting, with its location.
fn format_warning(root: &Node, setting: &str, message: &str) -> String {
    format!("{}: {setting}: {message}", root.locate(setting))
}

/// Settings of listeners that name a required file. Their other TLS keys have no effect.
const FILES_OF_LISTENERS: [&str; 3] = ["cert_file", "client_ca_file", "key_file"];

/// Reports files of listeners and destinations that cannot be read.
fn missing_files(root: &Node, config: &AppConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(server) = root.get("server") {
        add_missing_files(server, "server", &mut problems);
    }
    if config.target.distributes()
        && let Some(receivers) = root.get_path(&["distributor", "receivers"])
    {
        add_missing_files(receivers, "distributor.receivers", &mut problems);
    }
    problems.retain(|problem| {
        let mut keys = FILES_OF_LISTENERS.iter();
        keys.any(|key| problem.path.ends_with(&format!(".{key}")))
    });
    for blocks in [
        &["metrics_generator", "storage", "remote_write"][..],
        &["overrides", "defaults", "metrics_generator", "remote_write"],
    ] {
        if let Some(destinations) = root.get_path(blocks) {
            add_missing_files(destinations, &blocks.join("."), &mut problems);
        }
    }
    problems
}

fn add_missing_files(node: &Node, path: &str, problems: &mut Vec<Problem>) {
    if let Content::Sequence(items) = node.content() {
        for (index, item) in items.iter().enumerate() {
            add_missing_files(item, &format!("{path}[{index}]"), problems);
        }
    }
    for entry in node.entries() {
        let path = format!("{path}.{}", entry.key());
        match entry.value().content() {
            Content::Text(file) if entry.key().ends_with("_file") && !file.is_empty() => {
                if let Err(error) = File::open(file) {
                    problems.push(Problem::new(path, format!("cannot read {file}: {error}")));
                }
            }
            _ => add_missing_files(entry.value(), &path, problems),
        }
    }
}

/// Reports addresses that overlap: one of them is "all interfaces", so both need the same port.
fn overlapping_addresses(wanted: &[TcpListenerConfig], udp: &[UdpListenerConfig]) -> Vec<Problem> {
    let tcp = wanted
        .iter()
        .map(|wanted| (wanted.setting, wanted.address, "TCP"));
    let udp = udp
        .iter()
        .map(|wanted| (wanted.setting, wanted.address, "UDP"));
    let addresses: Vec<_> = tcp.chain(udp).collect();
    let mut problems = Vec::new();
    for (index, (setting, address, transport)) in addresses.iter().enumerate() {
        let before = addresses
            .iter()
            .take(index)
            .find(|(_, other, other_transport)| {
                let is_all = address.ip().is_unspecified() || other.ip().is_unspecified();
                // Listeners with the same TCP address share a port.
                let is_shared = other == address && *transport == "TCP";
                let is_dual_stack = [address, other]
                    .iter()
                    .any(|listener| listener.is_ipv6() && listener.ip().is_unspecified());
                let shares_family = is_dual_stack || other.is_ipv4() == address.is_ipv4();
                let overlap = is_all && shares_family || other == address;
                let has_port = address.port() != 0 && other.port() == address.port();
                transport == other_transport && has_port && overlap && !is_shared
            });
        if let Some((other, taken, _)) = before {
            let message = format!("{address} overlaps with {taken}, the address of {other}");
            problems.push(Problem::new(*setting, message));
        }
    }
    problems
}

#[cfg(test)]
mod tests;
