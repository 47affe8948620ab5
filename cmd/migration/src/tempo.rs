//! Converts Tempo's configuration. spanmill reads it as it is, so the converter copies it without
//! the settings that spanmill ignores or rejects.

use std::collections::HashMap;

use settings::{Content, Entry, Node, Place};

use crate::Outcome::{Converted, Differs, NotNeeded, ToDo};
use crate::merging_rules::move_to_processors;
use crate::output::Yaml;
use crate::report::ACCURATE_EDGES;
use crate::{Check, ConvertError, Input, Note, Outcome, Report, listen_address, variables};

pub(crate) mod kafka;

const RECEIVERS: &str = "distributor.receivers";

const COMPRESSION: &str = "metrics_generator_client.grpc_client_config.grpc_compression";

/// Settings that work, but need attention.
const ADVICE: [(&str, &str); 6] = [
    (
        "memberlist",
        "never join Tempo's nodes: use another cluster_label or port, and convert with --keep-listen-addresses; see docs/operators/cluster.md",
    ),
    (
        "metrics_generator.storage.path",
        "becomes spanmill's spool; use another directory than Tempo",
    ),
    (
        "metrics_generator.traces_storage.path",
        "holds spanmill's recent spans; use another directory than Tempo",
    ),
    (
        "overrides.per_tenant_override_config",
        "spanmill reads this file as it is, but merges each entry with the defaults; see docs/operators/tenant-settings.md",
    ),
    (
        "overrides.defaults.metrics_generator.max_active_series",
        "applies to the whole cluster, not to each generator; check the value",
    ),
    (
        "overrides.metrics_generator_max_active_series",
        "applies to the whole cluster, not to each generator; check the value",
    ),
];

struct Copier<'a> {
    lines: Vec<&'a str>,
    /// Key and note of the settings to leave out, by their location as spanmill prints it.
    left_out: HashMap<String, (String, Outcome, String)>,
    notes: Vec<Note>,
}

pub(crate) fn convert(input: &Input<'_>, check: Check<'_>) -> Result<(Yaml, Report), ConvertError> {
    let mut text = variables::mask(input.text);
    // A copy of a status page can begin with its request. As a comment, it keeps the line numbers.
    if text.starts_with("GET /status/") {
        text.insert(0, '#');
    }
    let mut root = settings::read_str(input.name, &text).map_err(ConvertError::Yaml)?;
    if let Some(defaults) = root.get_path_mut(&["overrides", "defaults"]) {
        tenant_config::layout::fill_blank_blocks(defaults);
    }
    let findings = check(input.name, &text);
    if findings
        .problems
        .iter()
        .any(|problem| problem.path.is_empty())
    {
        return Err(ConvertError::Yaml(findings.problems));
    }
    if ["distributor", "metrics_generator", "overrides"]
        .iter()
        .all(|key| root.get(key).is_none())
    {
        let message = "has none of Tempo's blocks distributor, metrics_generator and overrides";
        return Err(ConvertError::unusable(input, message));
    }
    let mut copier = Copier {
        lines: text.lines().collect(),
        left_out: HashMap::new(),
        notes: Vec::new(),
    };
    let last_key = |path: &str| path.rsplit('.').next().unwrap_or_default().to_owned();
    for warning in &findings.warnings {
        if let Some((subject, _)) = warning.split_once(" has no effect")
            && let Some((place, path)) = subject.trim_end_matches(':').rsplit_once(": ")
        {
            let note = (
                last_key(path),
                NotNeeded,
                "has no effect in spanmill".to_owned(),
            );
            copier.left_out.insert(place.to_owned(), note);
        }
    }
    for problem in &findings.problems {
        let is_receiver = problem
            .path
            .rsplit_once('.')
            .is_some_and(|(block, _)| block == RECEIVERS)
            && problem.message.contains("not supported");
        if let Some(place) = &problem.place
            && (is_receiver || problem.message.starts_with("unknown key"))
        {
            let reason = problem
                .message
                .split("; accepted here")
                .next()
                .unwrap_or_default();
            let note = (last_key(&problem.path), ToDo, format!("left out: {reason}"));
            copier.left_out.insert(place.to_string(), note);
        }
    }
    let mut config = copier.copy(&root, "");
    copier.kafka(&root, &mut config);
    let mut report = Report {
        notes: copier.notes,
    };
    listeners(&mut config, input.keep_listen_addresses, &mut report);
    defaults(&mut config, &mut report);
    move_to_processors(&mut config, "metrics_generator", false, &mut report);
    shared_destinations(&config, &mut report);
    Ok((config, report))
}

impl Copier<'_> {
    fn copy(&mut self, node: &Node, path: &str) -> Yaml {
        match node.content() {
            Content::Mapping(entries) => Yaml::Map(
                entries
                    .iter()
                    .filter_map(|entry| self.entry(entry, path))
                    .collect(),
            ),
            Content::Sequence(items) => {
                let item = |(index, item)| self.copy(item, &format!("{path}[{index}]"));
                Yaml::List(items.iter().enumerate().map(item).collect())
            }
            Content::Null => Yaml::plain("null"),
            Content::Bool(flag) => Yaml::plain(flag),
            // Decoding as text keeps the spelling, such as `1.10`.
            Content::Integer(_) | Content::Float(_) => {
                Yaml::Plain(settings::decode(node).unwrap_or_else(|_| node.to_json().to_string()))
            }
            Content::Text(masked) => match variables::unmask(masked) {
                // A variable without quotes may stand for a number.
                text if text != *masked && self.starts_with_dollar(node.place()) => {
                    Yaml::unquoted(text)
                }
                text => Yaml::Text(text),
            },
        }
    }

    fn starts_with_dollar(&self, place: &Place) -> bool {
        let line = self.lines.get((place.line() as usize).saturating_sub(1));
        let column = (place.column() as usize).saturating_sub(1);
        line.and_then(|line| line.chars().nth(column)) == Some('$')
    }

    fn entry(&mut self, entry: &Entry, above: &str) -> Option<(String, Yaml)> {
        let key = variables::unmask(entry.key());
        let path = if above.is_empty() {
            key.clone()
        } else {
            format!("{above}.{key}")
        };
        let line = Some(entry.key_place().line());
        let places = [entry.key_place(), entry.place()];
        let left_out = places
            .iter()
            .find_map(|place| self.left_out.get(&place.to_string()));
        // An alias has the place of its anchor, so the key must fit as well. Tempo's flat keys
        // directly in `overrides` have other names in spanmill's messages.
        let left_out = left_out.filter(|(name, ..)| above == "overrides" || key == *name);
        if let Some((_, outcome, message)) = left_out {
            self.notes.push(Note::new(*outcome, line, &path, message));
            return None;
        }
        if path == COMPRESSION {
            let message = "left out: spanmill's default sends the fewest bytes between zones";
            self.notes.push(Note::new(NotNeeded, line, &path, message));
            return None;
        }
        let is_empty = matches!(entry.value().content(), Content::Text(text) if text.is_empty());
        if !is_empty && let Some((_, advice)) = ADVICE.iter().find(|(setting, _)| *setting == path)
        {
            self.notes.push(Note::new(ToDo, line, &path, *advice));
        }
        let value = self.copy(entry.value(), &path);
        match &value {
            // The block had only settings that were left out. Below receivers, it enables one.
            Yaml::Map(kept)
                if kept.is_empty()
                    && !entry.value().entries().is_empty()
                    && !above.starts_with(RECEIVERS) =>
            {
                return None;
            }
            Yaml::Map(kept) if !kept.is_empty() => {}
            Yaml::List(items) if matches!(items.first(), Some(Yaml::Map(_))) => {}
            _ => self.notes.push(Note::new(Converted, line, &path, "copied")),
        }
        Some((key, value))
    }
}

/// Moves all listeners to loopback, or opens those that Tempo opens by default.
fn listeners(config: &mut Yaml, keeps_addresses: bool, report: &mut Report) {
    // Each setting with an address, and the default port if the address includes one.
    let mut addresses = vec![
        ("server.http_listen_address".to_owned(), None),
        ("server.grpc_listen_address".to_owned(), None),
    ];
    for (receiver, protocol, port) in listen_address::LISTENERS {
        let block = format!("{RECEIVERS}.{}", listen_address::path(receiver, protocol));
        if config.get(&block).is_some() {
            addresses.push((format!("{block}.endpoint"), Some(port)));
        }
    }
    for (path, port) in addresses {
        let old = match config.get(&path) {
            Some(Yaml::Text(old) | Yaml::Plain(old)) if old != "null" => Some(old.clone()),
            _ => None,
        };
        let all = port.map_or("0.0.0.0".to_owned(), |port| format!("0.0.0.0:{port}"));
        let old = old.filter(|old| !old.is_empty()).unwrap_or(all);
        if keeps_addresses {
            if let Some(both) = listen_address::dual_stack(&old) {
                report.general(Converted, &path, listen_address::opened(&both));
                config.set(&path, both);
            }
            continue;
        }
        let new = match port {
            Some(port) => listen_address::on_loopback(&old, port),
            None => (!listen_address::is_loopback(&old)).then(|| "127.0.0.1".to_owned()),
        };
        if let Some(new) = new {
            report.general(ToDo, &path, listen_address::moved(&old, &new));
            config.set(&path, new);
        }
    }
}

/// Adds a task if tenants share destinations without a label. Tempo's file does not show which remedy fits.
fn shared_destinations(config: &Yaml, report: &mut Report) {
    const DESTINATIONS: &str = "metrics_generator.storage.remote_write";
    const LABEL: &str = "metrics_generator.registry.inject_tenant_id_as";
    let switches = ["multitenancy_enabled", "auth_enabled"].map(|key| config.scalar(key));
    if switches.contains(&Some("true"))
        && !config.items(DESTINATIONS).is_empty()
        && config.scalar(LABEL).is_none_or(str::is_empty)
    {
        let message = format!(
            "all tenants write here; for Mimir or Cortex, add tenant_header: X-Scope-OrgID to the \
             entry, and otherwise set {LABEL}: tenant; see docs/operators/remote-write.md"
        );
        report.general(ToDo, DESTINATIONS, message);
    }
}

/// Restores the behavior of Tempo where spanmill's defaults give other series.
fn defaults(config: &mut Yaml, report: &mut Report) {
    const ABSENT_SIDE: &str = "metrics_generator.processor.service_graphs.observe_absent_side";
    const COMPATIBILITY: &str = "metrics_generator.compatibility";
    let in_defaults = format!("overrides.defaults.{COMPATIBILITY}");
    if config.get(COMPATIBILITY).is_none() && config.get(&in_defaults).is_none() {
        config.set(COMPATIBILITY, "tempo");
        let message = format!(
            "set to tempo, to keep Tempo's series. Without it, spanmill also counts spans that are \
             up to 10m late, {ACCURATE_EDGES}, and edges get buckets from 2 ms; see \
             docs/reference/differences-from-tempo.md"
        );
        report.general(Converted, COMPATIBILITY, message);
    }
    if config.get(ABSENT_SIDE).is_none() {
        config.set(ABSENT_SIDE, true);
        report.general(
            Converted,
            ABSENT_SIDE,
            "added, to record 0 s for a side without spans as Tempo does",
        );
    }
    let message = "series have no label __metrics_gen_instance unless you set \
                   metrics_generator.registry.instance_label_name; docs/reference/differences-from-tempo.md lists all differences";
    report.general(Differs, "labels", message);
    let runtime_file = config.get("overrides.per_tenant_override_config");
    let has_runtime_file = matches!(runtime_file, Some(Yaml::Text(file)) if !file.is_empty());
    let names = ["span-metrics", "service-graphs", "host-info"];
    let kept = config.to_text();
    if !has_runtime_file && !names.iter().any(|name| kept.contains(name)) {
        let message = "none is enabled; set overrides.defaults.metrics_generator.processors";
        report.general(ToDo, "processors", message);
    }
}
