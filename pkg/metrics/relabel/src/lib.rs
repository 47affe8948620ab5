//! Relabelling of series by Prometheus' `write_relabel_configs`.
//!
//! Source:
//! <https://prometheus.io/docs/prometheus/latest/configuration/configuration/#relabel_config>.

use md5::{Digest, Md5};
use model::{LabelSet, Series};
use regex::Regex;
use tenant_config::FALLBACK_LABEL;
use tenant_config::remote_write::relabel::{RelabelAction, RelabelConfig, is_label_name};

/// Compiled rules, in the order in which they apply.
#[derive(Clone, Debug, Default)]
pub struct Relabeller {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
struct Rule {
    config: RelabelConfig,
    regex: Regex,
}

/// The labels of one series while rules change them: sorted by name, no name twice, no value
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EditedLabels(Vec<(String, String)>);

impl EditedLabels {
    /// Replaces all labels.
    pub fn set_all<'a>(&mut self, labels: impl Iterator<Item = (&'a str, &'a str)>) {
        self.0.clear();
        for (name, value) in labels {
            self.set(name.to_owned(), value.to_owned());
        }
    }

    /// Replaces all labels with those of a series, its name included.
    pub fn set_series(&mut self, labels: LabelSet<'_>, series: Series<'_>) {
        self.set_all(labels.iter());
        self.set("__name__".to_owned(), series.name.to_owned());
        if let Some(le) = series.le {
            self.set("le".to_owned(), le.to_owned());
        }
    }

    /// Returns names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the value of a label, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        self.position(name)
            .ok()
            .and_then(|at| self.0.get(at))
            .map_or("", |(_, value)| value)
    }

    /// Sets a label, or removes it if the value is empty.
    pub fn set(&mut self, name: String, value: String) {
        match self.position(&name) {
            Ok(at) if value.is_empty() => {
                self.0.remove(at);
            }
            Ok(at) => {
                if let Some(label) = self.0.get_mut(at) {
                    label.1 = value;
                }
            }
            Err(_) if value.is_empty() => {}
            Err(at) => self.0.insert(at, (name, value)),
        }
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|(label, _)| label.as_str().cmp(name))
    }
}

impl Relabeller {
    /// Compiles rules.
    ///
    /// # Errors
    ///
    /// The index of the first invalid rule, and what is wrong with it.
    pub fn new(configs: &[RelabelConfig]) -> Result<Self, (usize, String)> {
        let rules = configs
            .iter()
            .enumerate()
            .map(|(place, config)| {
                Ok(Rule {
                    regex: config.compile().map_err(|problem| (place, problem))?,
                    config: config.clone(),
                })
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { rules })
    }

    /// Returns whether there are no rules.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Applies all rules. Returns `false` if the series is dropped.
    #[must_use]
    pub fn apply(&self, labels: &mut EditedLabels) -> bool {
        self.apply_until_dropped(labels, false).is_none() && !labels.0.is_empty()
    }

    /// Applies the rules. Returns the index of the one that drops the series: by its action, or because it removes
    /// the last label, or a name that is needed, and no later rule sets one.
    pub fn apply_until_dropped(
        &self,
        labels: &mut EditedLabels,
        needs_name: bool,
    ) -> Option<usize> {
        let mut emptied_by = None;
        for (place, rule) in self.rules.iter().enumerate() {
            if !rule.apply(labels) {
                return Some(place);
            }
            let is_empty = labels.0.is_empty() || needs_name && labels.get("__name__").is_empty();
            emptied_by = emptied_by.or(Some(place)).filter(|_| is_empty);
        }
        emptied_by
    }

    /// Returns whether any rule does more than keep or drop series.
    pub fn changes_labels(&self) -> bool {
        use RelabelAction::{Drop, DropEqual, Keep, KeepEqual};
        let mut actions = self.rules.iter().map(|rule| &rule.config.action);
        !actions.all(|action| matches!(action, Drop | DropEqual | Keep | KeepEqual))
    }

    /// Returns the index of the rule that makes two different series equal.
    pub fn equalizing_rule(&self, mut one: EditedLabels, mut other: EditedLabels) -> Option<usize> {
        if one == other {
            return None;
        }
        let mut rules = self.rules.iter();
        rules.position(|rule| rule.apply(&mut one) && rule.apply(&mut other) && one == other)
    }
}

/// Applies rules to the labels of a series, among which its name is `__name__`. Returns the new
/// labels, sorted by name; `None` if the series is dropped.
///
/// # Errors
///
/// The problem of the first invalid rule.
pub fn apply_relabel_configs<'a>(
    configs: &[RelabelConfig],
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<Option<Vec<(String, String)>>, String> {
    let rules = Relabeller::new(configs).map_err(|(_, problem)| problem)?;
    let mut edited = EditedLabels::default();
    edited.set_all(labels);
    Ok(rules.apply(&mut edited).then_some(edited.0))
}

impl Rule {
    /// Applies one rule. Returns `false` if the series is dropped.
    ///
    /// The rule can read the label of fallback series, but not change it: they would get two writers.
    fn apply(&self, labels: &mut EditedLabels) -> bool {
        let writer = labels.get(FALLBACK_LABEL).to_owned();
        let is_kept = self.apply_action(labels);
        if labels.get(FALLBACK_LABEL) != writer {
            labels.set(FALLBACK_LABEL.to_owned(), writer);
        }
        is_kept
    }

    fn apply_action(&self, labels: &mut EditedLabels) -> bool {
        let config = &self.config;
        let mut value = String::new();
        for (place, source) in config.source_labels.iter().enumerate() {
            if place > 0 {
                value.push_str(&config.separator);
            }
            value.push_str(labels.get(source));
        }
        match config.action {
            RelabelAction::Keep => return self.regex.is_match(&value),
            RelabelAction::Drop => return !self.regex.is_match(&value),
            RelabelAction::KeepEqual => return labels.get(&config.target_label) == value,
            RelabelAction::DropEqual => return labels.get(&config.target_label) != value,
            RelabelAction::Replace => self.replace(&value, labels),
            RelabelAction::ReplaceAll => {
                let replaced = self.regex.replace_all(&value, &config.replacement);
                labels.set(config.target_label.clone(), replaced.into_owned());
            }
            RelabelAction::Lowercase => {
                labels.set(config.target_label.clone(), value.to_lowercase());
            }
            RelabelAction::Uppercase => {
                labels.set(config.target_label.clone(), value.to_uppercase());
            }
            RelabelAction::HashMod => {
                let bucket = hash(&value) % config.modulus.max(1);
                labels.set(config.target_label.clone(), bucket.to_string());
            }
            RelabelAction::LabelMap => self.map_names(labels),
            RelabelAction::LabelDrop => labels.0.retain(|(name, _)| !self.regex.is_match(name)),
            RelabelAction::LabelKeep => labels.0.retain(|(name, _)| self.regex.is_match(name)),
        }
        true
    }

    fn may_write(&self, name: &str) -> bool {
        is_label_name(name) && !self.config.protected_labels.iter().any(|it| it == name)
    }

    fn replace(&self, value: &str, labels: &mut EditedLabels) {
        let Some(captures) = self.regex.captures(value) else {
            return;
        };
        let mut target = String::new();
        captures.expand(&self.config.target_label, &mut target);
        if !self.may_write(&target) {
            return;
        }
        let mut replaced = String::new();
        captures.expand(&self.config.replacement, &mut replaced);
        labels.set(target, replaced);
    }

    fn map_names(&self, labels: &mut EditedLabels) {
        let mapped: Vec<_> = labels
            .0
            .iter()
            .filter_map(|(name, value)| {
                let captures = self.regex.captures(name)?;
                let mut target = String::new();
                captures.expand(&self.config.replacement, &mut target);
                self.may_write(&target).then(|| (target, value.clone()))
            })
            .collect();
        for (name, value) in mapped {
            labels.set(name, value);
        }
    }
}

/// Returns the last eight bytes of the MD5 digest, big endian, as Prometheus does: a series must
/// get the same bucket there and here.
fn hash(value: &str) -> u64 {
    let digest = Md5::digest(value.as_bytes());
    digest
        .iter()
        .skip(8)
        .fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests;
