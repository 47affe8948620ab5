//! Relabelling rules: change or drop series before they are sent.

use regex::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// A relabelling rule, like `relabel_config` of Prometheus
/// (<https://prometheus.io/docs/prometheus/latest/configuration/configuration/#relabel_config>).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RelabelConfig {
    /// Labels whose values are joined by `separator` and matched against `regex`. Default: none.
    pub source_labels: Vec<String>,
    /// Text between the joined values. Default: `;`.
    pub separator: String,
    /// Label that the rule writes. For `replace`, it may contain `$1`.
    pub target_label: String,
    /// Regular expression that must match the whole joined value. Default: `(.*)`.
    pub regex: String,
    /// Divisor for `hashmod`, which requires at least 1. Default: 0.
    pub modulus: u64,
    /// Value to write. `$1` stands for what the first group matched. Default: `$1`.
    pub replacement: String,
    /// What the rule does. Default: `replace`.
    pub action: RelabelAction,
    /// Labels that the rule does not write. This is no setting: the generator fills it in.
    #[serde(skip)]
    pub protected_labels: Vec<String>,
}

impl Default for RelabelConfig {
    fn default() -> Self {
        Self {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            target_label: String::new(),
            regex: DEFAULT_REGEX.to_owned(),
            modulus: 0,
            replacement: DEFAULT_REPLACEMENT.to_owned(),
            action: RelabelAction::Replace,
            protected_labels: Vec::new(),
        }
    }
}

const DEFAULT_REGEX: &str = "(.*)";
const DEFAULT_REPLACEMENT: &str = "$1";

/// What a rule does. Upper and lower case are the same.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    Serialize,
    strum::EnumString,
    strum::VariantNames,
    JsonSchema,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum RelabelAction {
    /// Writes `replacement` to `target_label` if the expression matches.
    Replace,
    /// Writes the source labels to `target_label`, with `replacement` for each match in them. The
    /// expression is not anchored. Prometheus lacks this action.
    #[serde(rename = "replace_all")]
    #[strum(serialize = "replace_all")]
    ReplaceAll,
    /// Drops series that do not match.
    Keep,
    /// Drops series that match.
    Drop,
    /// Drops series whose joined source labels differ from the target label.
    KeepEqual,
    /// Drops series whose joined source labels equal the target label.
    DropEqual,
    /// Writes a hash of the source labels modulo `modulus` to the target label.
    HashMod,
    /// Copies labels whose names match to the names that `replacement` gives.
    LabelMap,
    /// Removes labels whose names match.
    LabelDrop,
    /// Removes labels whose names do not match.
    LabelKeep,
    /// Writes the source labels in lower case to the target label.
    Lowercase,
    /// Writes the source labels in upper case to the target label.
    Uppercase,
}

impl<'de> Deserialize<'de> for RelabelAction {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(|_| {
            serde::de::Error::unknown_variant(&text, <Self as strum::VariantNames>::VARIANTS)
        })
    }
}

impl RelabelConfig {
    /// Checks the rule and compiles its regular expression. It is anchored, and `.` also matches
    /// line breaks, as in Prometheus 3. That of `replace_all` is taken as it is.
    ///
    /// # Errors
    ///
    /// A text that names the invalid part of the rule.
    pub fn compile(&self) -> Result<Regex, String> {
        self.check()?;
        let regex = if self.action == RelabelAction::ReplaceAll {
            compile_regex(&self.regex)
        } else {
            compile_regex(&format!("^(?s:{})$", self.regex))
        };
        regex.map_err(|why| format!("regex: {why}"))
    }

    /// Checks the combination of settings, as documented for `relabel_config` in
    /// <https://prometheus.io/docs/prometheus/latest/configuration/configuration/#relabel_config>.
    fn check(&self) -> Result<(), String> {
        use RelabelAction as Action;
        let plain_target = is_label_name(&self.target_label);
        // A target label with group references can only be checked when the rule is applied.
        let template = self.action == Action::Replace && self.target_label.contains('$');
        // In `used`, the settings that the action ignores have their defaults.
        let uses_only = |used: Self, problem: &str| {
            let action = self.action;
            match *self == (Self { action, ..used }) {
                true => Ok(()),
                false => Err(problem.to_owned()),
            }
        };
        match self.action {
            Action::Keep | Action::Drop => Ok(()),
            Action::LabelDrop | Action::LabelKeep => uses_only(
                Self {
                    regex: self.regex.clone(),
                    ..Self::default()
                },
                "labeldrop and labelkeep use nothing but regex",
            ),
            Action::LabelMap if is_name_template(&self.replacement) => Ok(()),
            Action::LabelMap => Err(format!(
                "replacement: {:?} gives no label name",
                self.replacement
            )),
            _ if !plain_target && !template => Err(format!(
                "target_label: {:?} is not a label name",
                self.target_label
            )),
            Action::HashMod if self.modulus == 0 => {
                Err("modulus: hashmod needs one of at least 1".to_owned())
            }
            Action::Replace | Action::ReplaceAll | Action::HashMod => Ok(()),
            Action::Lowercase | Action::Uppercase => uses_only(
                Self {
                    replacement: DEFAULT_REPLACEMENT.to_owned(),
                    ..self.clone()
                },
                "lowercase and uppercase use no replacement",
            ),
            Action::KeepEqual | Action::DropEqual => uses_only(
                Self {
                    source_labels: self.source_labels.clone(),
                    target_label: self.target_label.clone(),
                    ..Self::default()
                },
                "keepequal and dropequal use nothing but source_labels and target_label",
            ),
        }
    }
}

/// Compiles a regular expression. The error is the reason, in one line.
fn compile_regex(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|error| {
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim();
        reason.trim_start_matches("error: ").to_owned()
    })
}

/// Returns whether a text is a label name that every destination accepts.
pub fn is_label_name(text: &str) -> bool {
    let mut bytes = text.bytes();
    bytes
        .next()
        .is_some_and(|byte| byte == b'_' || byte.is_ascii_alphabetic())
        && bytes.all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())
}

/// Returns whether a text is a label name once its group references (`$1`, `${1}`) are replaced.
fn is_name_template(text: &str) -> bool {
    let mut name = String::new();
    let mut rest = text;
    while let Some((before, reference)) = rest.split_once('$') {
        name.push_str(before);
        let group = |text: &str| {
            let end = text.find(|c: char| c != '_' && !c.is_ascii_alphanumeric());
            end.unwrap_or(text.len())
        };
        let after = match reference.strip_prefix('{') {
            Some(braced) => braced
                .get(group(braced)..)
                .filter(|after| !braced.starts_with('}') && after.starts_with('}'))
                .and_then(|after| after.get(1..)),
            None => reference
                .get(group(reference)..)
                .filter(|_| group(reference) > 0),
        };
        let Some(after) = after else {
            return false;
        };
        // A group may match any letter, so an underscore stands in for it.
        name.push('_');
        rest = after;
    }
    name.push_str(rest);
    is_label_name(&name)
}
