//! Rules about relabelling: labels that no series has, and references to groups that do not exist.

use tenant_config::remote_write::relabel::{RelabelAction, RelabelConfig};

use super::{Linter, REMOTE_WRITE, REQUESTS, SERVICE_GRAPHS, SPAN_METRICS, Setting};
use crate::incomplete_items::missing_in_rule;

/// The lists of rules of processors, with their block.
const LISTS: [(&str, &str); 4] = [
    (SPAN_METRICS, "relabel_configs"),
    (SPAN_METRICS, "target_info_relabel_configs"),
    (REQUESTS, "relabel_configs"),
    (SERVICE_GRAPHS, "relabel_configs"),
];

impl Linter<'_> {
    pub(super) fn relabel_rules(&mut self) {
        let mut rules = Vec::new();
        for (block, key) in LISTS {
            rules.extend(self.get(block).iter().flat_map(|block| block.list(key)));
        }
        for destination in self.root().list(REMOTE_WRITE) {
            rules.extend(destination.list("write_relabel_configs"));
        }
        for rule in rules.iter().filter(|it| missing_in_rule(it.node).is_none()) {
            self.relabel_rule(rule);
        }
    }

    fn relabel_rule(&mut self, setting: &Setting<'_>) {
        let Some(rule) = setting.decode::<RelabelConfig>() else {
            return;
        };
        for source in setting.list("source_labels") {
            let name = source.text().unwrap_or_default();
            if name.contains(['.', '-']) {
                let label = name.replace(['.', '-'], "_");
                let message = format!("names no label, because labels have _; write {label}");
                self.warn(&source, message);
            } else if name != "__name__"
                && name.trim_matches('_').eq_ignore_ascii_case("name")
                && name.contains('_')
            {
                self.warn(&source, "is not the name of the metric; write __name__");
            }
        }
        let is_filter = matches!(rule.action, RelabelAction::Keep | RelabelAction::Drop);
        let filters_labels = matches!(
            rule.action,
            RelabelAction::LabelKeep | RelabelAction::LabelDrop
        );
        if is_filter && rule.source_labels.is_empty() {
            let message = "has no source_labels, so it keeps all series or drops all; for the \
                           metric's name, write source_labels: [__name__]";
            self.warn(setting, message);
        } else if (is_filter || filters_labels) && setting.get("regex").is_none() {
            self.warn(
                setting,
                "has no regex, so it matches everything; write one, or .* if this is meant",
            );
        }
        if let Some(replacement) = setting.get("replacement")
            && let Some(message) = wrong_reference(&rule.replacement)
        {
            self.warn(&replacement, message);
        }
    }
}

/// Finds `\1`, and `$1` before a letter or `_`, which continues the name of the group.
fn wrong_reference(replacement: &str) -> Option<String> {
    let replacement = replacement.replace("$$", "");
    let mut marks = replacement.match_indices(['$', '\\']);
    marks.find_map(|(index, mark)| {
        let after = replacement.get(index + 1..)?;
        let rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
        let group = after.strip_suffix(rest).filter(|it| !it.is_empty())?;
        let effect = match mark {
            "\\" => "is copied as it is",
            _ if rest.starts_with(|c: char| c == '_' || c.is_ascii_alphabetic()) => {
                "and the text after it are read as the name of one group, which is empty"
            }
            _ => return None,
        };
        Some(format!("{mark}{group} {effect}; write ${{{group}}}"))
    })
}
