//! Which labels a relabelling rule of the new configuration reads and changes.

use regex::Regex;
use tenant_config::remote_write::relabel::{RelabelAction as Action, RelabelConfig};

use super::Labels;
use crate::output::Yaml;
use crate::variables;

/// A rule of a destination.
#[derive(Clone)]
pub(super) struct Rule {
    pub(super) yaml: Yaml,
    config: RelabelConfig,
    /// `None` if the rule is invalid or has variables, so that its effect is unknown.
    regex: Option<Regex>,
}

impl Rule {
    pub(super) fn new(yaml: &Yaml) -> Self {
        let text = yaml.to_text();
        let node = settings::read_str("rule", text.replace("$$", "$")).ok();
        let config = node.and_then(|node| settings::decode::<RelabelConfig>(&node).ok());
        let known = config
            .as_ref()
            .filter(|_| !variables::needs_expansion(&text));
        Self {
            yaml: yaml.clone(),
            regex: known.and_then(|config| config.compile().ok()),
            config: config.unwrap_or_default(),
        }
    }

    /// Returns whether it can make different series equal, after the rules `before`.
    pub(super) fn can_merge(&self, before: &[Self], labels: &Labels) -> bool {
        let config = &self.config;
        let is_redundant = |label: &str| {
            label.starts_with("__")
                || labels.constant.iter().any(|constant| constant == label)
                || before.iter().any(|rule| rule.copies(label))
        };
        match config.action {
            Action::Keep
            | Action::Drop
            | Action::KeepEqual
            | Action::DropEqual
            | Action::LabelMap => false,
            Action::LabelKeep => true,
            // Several metrics get one name.
            Action::Replace if config.target_label == "__name__" => {
                config.regex.contains(['|', '*', '+']) && !config.replacement.contains('$')
            }
            Action::LabelDrop => {
                let mut names = config.regex.split('|');
                !names.all(|name| is_redundant(name.trim_matches(['^', '(', ')', '$'])))
            }
            Action::Replace
            | Action::ReplaceAll
            | Action::HashMod
            | Action::Lowercase
            | Action::Uppercase => {
                let target = &config.target_label;
                let overwrites = match config.source_labels.contains(target) {
                    // With an empty expression, it only fills in a missing label.
                    true => !config.regex.is_empty(),
                    false => config.replacement.is_empty() || labels.varying.contains(target),
                };
                overwrites && !is_redundant(target)
            }
        }
    }

    /// Returns whether it has the same effect in a processor.
    pub(super) fn fits_processor(&self, labels: &Labels) -> bool {
        let is_hidden =
            |name: &String| name.starts_with("__") || name == "le" || labels.hidden.contains(name);
        self.is_predictable()
            && !self.names().any(is_hidden)
            && !self.changes("__name__")
            && !self.changes("le")
    }

    /// Returns whether the order of two rules does not matter.
    pub(super) fn commutes_with(&self, other: &Self) -> bool {
        other.is_predictable()
            && !other.names().any(|name| self.changes(name))
            && !self.names().any(|name| other.changes(name))
    }

    /// Returns whether it can set or remove a label.
    pub(super) fn changes(&self, label: &str) -> bool {
        let matches = self
            .regex
            .as_ref()
            .is_some_and(|regex| regex.is_match(label));
        match self.config.action {
            Action::LabelDrop => matches,
            Action::LabelKeep => !matches,
            _ => self.config.target_label == label,
        }
    }

    /// Returns whether [`names`](Self::names) and [`changes`](Self::changes) describe it fully.
    fn is_predictable(&self) -> bool {
        let config = &self.config;
        self.regex.is_some()
            && config.action != Action::LabelMap
            && !config.target_label.contains('$')
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        let names = self
            .config
            .source_labels
            .iter()
            .chain([&self.config.target_label]);
        names.filter(|name| !name.is_empty())
    }

    /// Returns whether it copies a label's whole value to another label, as the first half of a renaming.
    fn copies(&self, label: &str) -> bool {
        let config = &self.config;
        config.action == Action::Replace
            && config.source_labels == [label]
            && config.target_label != label
            && !config.target_label.starts_with("__")
            && ["(.*)", "(.+)"].contains(&config.regex.as_str())
            && ["$1", "${1}"].contains(&config.replacement.as_str())
    }
}
