//! Fail-safe handling of filters, rules and mappings that lack a value.
//!
//! Without the missing part, a filter or a rule would match more than its author wrote. Rejecting it would
//! stop files and stored settings that work otherwise. So it is left out of the merged settings, with a
//! warning: docs/internals/adr/0071-incomplete-items.md.

use settings::{Node, Problem};
use tenant_config::FailuresConfig;
use tenant_config::layout::accepts_null;
use tenant_config::remote_write::relabel::RelabelAction;

use crate::key_paths::{SHARING_BLOCKS, keys};

const GENERATOR: &str = "metrics_generator";

/// The parts of a filter policy.
const SIDES: [&str; 3] = ["include", "include_any", "exclude"];

/// A regular expression that matches no text.
const MATCHES_NOTHING: &str = ".^";

/// The reasons for which parts of a document were removed.
struct Removals(Vec<Problem>);

/// Returns a warning for each gap in the lists of a layer, with its effect.
pub(crate) fn warnings(layer: &Node) -> Vec<Problem> {
    let mut warnings = remove(&mut layer.clone());
    if let Some(block) = layer.get(GENERATOR) {
        let mut others = settings::list_gaps(block, GENERATOR, accepts_null);
        others.retain(|gap| warnings.iter().all(|known| known.path != gap.path));
        warnings.extend(others);
    }
    warnings
}

/// Removes the incomplete items from a document in the overrides layout, and returns the reasons.
pub(crate) fn remove(document: &mut Node) -> Vec<Problem> {
    let mut removals = Removals(Vec::new());
    for path in SHARING_BLOCKS {
        let block = document.get_path_mut(&keys(path));
        for (key, list) in block.into_iter().flat_map(Node::entries_mut) {
            let path = format!("{path}.{key}");
            match key {
                "filter_policies" => removals.policies(list, &path),
                "dimension_mappings" => {
                    removals.items(list, &path, "this mapping", missing_in_mapping);
                }
                "relabel_configs" | "target_info_relabel_configs" => {
                    removals.items(list, &path, "this rule", missing_in_rule);
                }
                _ => {}
            }
        }
    }
    for list in FailuresConfig::LISTS {
        let path = format!("{}.{list}", FailuresConfig::PATH);
        if let Some(rules) = document.get_path_mut(&keys(&path)) {
            removals.failure_rules(rules, &path);
        }
    }
    if let Some(destinations) = document.get_path_mut(&[GENERATOR, "remote_write"]) {
        destinations.retain_items(|index, destination| {
            if let Some(rules) = destination.get_mut("write_relabel_configs") {
                let path = format!("{GENERATOR}.remote_write[{index}].write_relabel_configs");
                removals.close_keeps(rules, &path);
                removals.items(rules, &path, "this rule", missing_in_rule);
            }
            true
        });
    }
    removals.0
}

/// Returns the key without which a relabelling rule would drop or overwrite more than it names.
pub(crate) fn missing_in_rule(rule: &Node) -> Option<&'static str> {
    use RelabelAction as Action;
    let null = |key: &'static str| rule.get(key).is_some_and(Node::is_null).then_some(key);
    let action = match rule.get("action").filter(|action| !action.is_null()) {
        Some(action) => settings::decode(action).ok()?,
        None => Action::Replace,
    };
    let has_sources = !items_of(rule, "source_labels").is_empty();
    let has_replacement = first_missing(rule, &["replacement"]).is_none();
    match action {
        // These may be all that keeps the series of other tenants from a server.
        Action::Keep | Action::KeepEqual | Action::LabelKeep => None,
        Action::Drop => null("source_labels").or(null("regex")),
        Action::DropEqual => null("source_labels"),
        Action::LabelDrop | Action::LabelMap => null("regex"),
        // A rule that sets a constant or copies a label needs no regex. That label may separate tenants.
        Action::Replace | Action::ReplaceAll if has_replacement => {
            let replacement: String = settings::decode(rule.get("replacement")?).ok()?;
            let copies = ["$0", "${0}", "$1", "${1}"]
                .iter()
                .any(|it| replacement.contains(it));
            let name = |node: &Node| settings::decode::<String>(node).ok();
            let target = rule.get("target_label").and_then(name);
            let overwrites = items_of(rule, "source_labels")
                .iter()
                .any(|it| name(it) == target);
            let lacks_regex = null("regex").filter(|_| has_sources && (overwrites || !copies));
            null("source_labels").filter(|_| copies).or(lacks_regex)
        }
        Action::Replace
        | Action::ReplaceAll
        | Action::HashMod
        | Action::Lowercase
        | Action::Uppercase => null("source_labels"),
    }
}

impl Removals {
    /// Removes the items of a list that lack a key. `ignored` names what has no effect then.
    fn items(
        &mut self,
        list: &mut Node,
        path: &str,
        ignored: &str,
        missing: fn(&Node) -> Option<&'static str>,
    ) {
        list.retain_items(|index, item| {
            let key = missing(item);
            if let Some(key) = key {
                self.add(item, &format!("{path}[{index}]"), key, ignored);
            }
            key.is_none()
        });
    }

    /// Lets a destination's `keep` whose `regex` has no value match nothing. With the default, one customer's server
    /// could get the series of all tenants.
    fn close_keeps(&mut self, rules: &mut Node, path: &str) {
        rules.retain_items(|index, rule| {
            let action = rule.get("action").and_then(|it| settings::decode(it).ok());
            let regex = rule.get_mut("regex").filter(|it| it.is_null());
            if let Some(regex) = regex.filter(|_| action == Some(RelabelAction::Keep)) {
                let message =
                    "has no value, so this rule keeps no series; complete it, or remove it";
                let problem = Problem::new(format!("{path}[{index}].regex"), message);
                self.0.push(problem.at(regex.place().clone()));
                *regex = Node::from_json(&MATCHES_NOTHING.into(), regex.place());
            }
            true
        });
    }

    fn policies(&mut self, list: &mut Node, path: &str) {
        let has_other_way_in = list.items().iter().any(|policy| {
            let include = policy.get("include").is_some_and(has_complete_condition);
            include || policy.get("include_any").is_some_and(is_complete)
        });
        list.retain_items(|index, policy| {
            for name in SIDES {
                let Some(side) = policy.get_mut(name).filter(|side| !side.is_null()) else {
                    continue;
                };
                // Leaving out an include, or the last include_any, would let more spans pass than its other conditions do.
                let restricts = name == "include" || name == "include_any" && !has_other_way_in;
                let stays = is_complete(side) || restricts && has_complete_condition(side);
                let ignored = format!("this {}", if stays { "condition" } else { name });
                let path = format!("{path}[{index}].{name}");
                if let Some(key) = missing_in_side(side) {
                    self.add(side, &path, key, &ignored);
                }
                if let Some(conditions) = side.get_mut("attributes") {
                    let path = format!("{path}.attributes");
                    self.items(conditions, &path, &ignored, missing_in_condition);
                }
                if !stays {
                    policy.remove(name);
                }
            }
            policy.entries().iter().any(|side| !side.value().is_null())
        });
    }

    /// Removes each rule that lacks a part, because it would match more spans without it.
    fn failure_rules(&mut self, list: &mut Node, path: &str) {
        list.retain_items(|index, rule| {
            let (path, stays) = (format!("{path}[{index}]"), is_complete(rule));
            if let Some(key) = missing_in_side(rule) {
                self.add(rule, &path, key, "this rule");
            }
            if let Some(conditions) = rule.get_mut("attributes") {
                let path = format!("{path}.attributes");
                self.items(conditions, &path, "this rule", missing_in_condition);
            }
            stays
        });
    }

    fn add(&mut self, item: &Node, path: &str, key: &str, ignored: &str) {
        let cause = item.get(key).map_or("is missing", |_| "has no value");
        let message = format!("{cause}, so {ignored} is ignored; complete it, or remove it");
        let problem = Problem::new(format!("{path}.{key}"), message);
        self.0.push(problem.at(item.locate(key).clone()));
    }
}

fn is_complete(side: &Node) -> bool {
    let mut conditions = items_of(side, "attributes").iter();
    missing_in_side(side).is_none() && conditions.all(|it| missing_in_condition(it).is_none())
}

fn has_complete_condition(side: &Node) -> bool {
    let mut conditions = items_of(side, "attributes").iter();
    missing_in_side(side).is_none() && conditions.any(|it| missing_in_condition(it).is_none())
}

fn missing_in_side(side: &Node) -> Option<&'static str> {
    let is_empty = items_of(side, "attributes").is_empty();
    first_missing(side, &["match_type"]).or(is_empty.then_some("attributes"))
}

fn missing_in_condition(condition: &Node) -> Option<&'static str> {
    first_missing(condition, &["key", "value"])
}

fn missing_in_mapping(mapping: &Node) -> Option<&'static str> {
    first_missing(mapping, &["name", "source_labels"])
}

fn first_missing(item: &Node, keys: &[&'static str]) -> Option<&'static str> {
    let mut keys = keys.iter().copied();
    keys.find(|key| item.get(key).is_none_or(Node::is_null))
}

fn items_of<'a>(item: &'a Node, key: &str) -> &'a [Node] {
    item.get(key).map(Node::items).unwrap_or_default()
}

#[cfg(test)]
mod tests;
