//! The controls of the form in which tenants change their settings. They are derived from the declarations: the
//! [marks](crate::marks) give name and group, the type gives the kind, and the doc comment the explanation.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::schema_tree::{Tree, description};

use crate::marks::{EXAMPLE, NAMES_ATTRIBUTES, TENANTS_MAY_SET};
use crate::overrides_document::OverridesDocument;

pub(crate) const FILTER_EXAMPLE: &str = "\
# Do not count health checks.
- exclude:
    match_type: strict  # or regex
    attributes:
      - key: span.http.route
        value: /health";

pub(crate) const MAPPING_EXAMPLE: &str = "\
# The label place, such as eu/shop.
- name: place
  source_labels: [region, team]
  join: /";

pub(crate) const RULE_EXAMPLE: &str = "\
- match_type: strict  # or regex
  attributes:
    - key: span.http.response.status_code
      value: 429";

static CONTROLS: LazyLock<Vec<Control>> = LazyLock::new(|| {
    let schema = schemars::schema_for!(OverridesDocument);
    controls_of(Tree(schema.as_value()))
});

/// A section of the form. Sections are shown in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Group {
    /// The processors.
    Metrics,
    /// Dimensions, and other sources of labels.
    Labels,
    /// Intrinsic dimensions.
    BuiltInLabels,
    /// Dimension mappings.
    CombinedLabels,
    /// The spans that are counted.
    Filters,
    /// The rules for failures.
    Failures,
    /// Buckets and types of histograms.
    Histograms,
    /// The weights of sampled spans.
    Sampling,
    /// Details of service graphs.
    ServiceGraph,
    /// Host info and target info.
    Hosts,
    /// Settings that fit no other group.
    Other,
}

/// The control of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Control {
    /// The dotted path of the setting.
    pub path: String,
    /// Its section.
    pub group: Group,
    /// Its name for people.
    pub name: String,
    /// Its doc comment, without the built-in default, which a plan may replace.
    pub explanation: String,
    /// The type of its value.
    pub kind: Kind,
    /// The attributes that its values name; `None` if they are no names of attributes.
    pub names_attributes: Option<AttributeScope>,
    /// An example in YAML; empty if it has none.
    pub example: String,
}

/// The attributes that a setting reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttributeScope {
    /// Those of spans and of resources.
    Any,
    /// Only those of resources.
    Resource,
}

/// The type of a control's value. Choices have a name and an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// True or false.
    Switch,
    /// One of several names.
    Choice(Vec<(String, String)>),
    /// Processors, which are added to those of the operator.
    Processors(Vec<(String, String)>),
    /// One line of text, or a duration.
    Text,
    /// A number.
    Number,
    /// A list of texts.
    Texts,
    /// A list of numbers.
    Numbers,
    /// A map, whose entries are added to those of the operator.
    Map,
    /// Any other value, such as a list of blocks.
    Yaml,
}

/// The content of the mark `tenants_may_set`.
#[derive(Deserialize)]
struct Mark {
    group: Group,
    name: String,
}

impl Group {
    /// Returns its heading, and a sentence about its purpose.
    pub fn heading(self) -> (&'static str, &'static str) {
        match self {
            Self::Metrics => ("Metrics", "What is generated from your spans."),
            Self::Labels => ("Labels", "Break your metrics down by attributes."),
            Self::BuiltInLabels => (
                "Built-in labels",
                "Switch labels of span metrics off to save series.",
            ),
            Self::CombinedLabels => (
                "Combined labels",
                "Rename an attribute, or join several into one label.",
            ),
            Self::Filters => ("Filters", "Leave out spans, such as health checks."),
            Self::Failures => ("Failures", "Decide which requests count as errors."),
            Self::Histograms => ("Histograms", "How exactly durations are measured."),
            Self::Sampling => (
                "Sampling",
                "Get true counts although you send only some traces.",
            ),
            Self::ServiceGraph => ("Service graph", "Details of the calls between services."),
            Self::Hosts => ("Hosts and processes", "Where your spans come from."),
            Self::Other => ("Other", "Timing, links to traces, and usage."),
        }
    }
}

/// Returns the controls of all settings that tenants may set, by group and then in the order of their declarations.
pub fn controls() -> &'static [Control] {
    &CONTROLS
}

fn controls_of(tree: Tree<'_>) -> Vec<Control> {
    let mut controls = Vec::new();
    for (path, property) in tree.all() {
        let mark = property.get(TENANTS_MAY_SET);
        if let Some(mark) = mark.and_then(|mark| Mark::deserialize(mark).ok()) {
            add_controls(tree, path, property, mark, &mut controls);
        }
    }
    controls.sort_by_key(|control| control.group);
    controls
}

/// Adds the control of a key. Layers merge a block key by key, so each key of a block gets its own.
fn add_controls(
    tree: Tree<'_>,
    path: String,
    property: &Value,
    Mark { group, name }: Mark,
    controls: &mut Vec<Control>,
) {
    if let Some(block) = tree.block(property).filter(|it| it.suffix.is_empty()) {
        for key in tree.keys(block.schema) {
            let name = format!("{name} for the {}", key.name.replace('_', " "));
            let path = format!("{path}.{}", key.name);
            add_controls(tree, path, key.property, Mark { group, name }, controls);
        }
        return;
    }
    let text = description(tree, property).replace('\n', " ");
    let example = property.get(EXAMPLE).and_then(Value::as_str);
    let scope = property.get(NAMES_ATTRIBUTES);
    controls.push(Control {
        path,
        group,
        name,
        explanation: text.split(" Default:").next().unwrap_or(&text).to_owned(),
        kind: kind_of(tree, property),
        names_attributes: scope.and_then(|it| AttributeScope::deserialize(it).ok()),
        example: example.unwrap_or_default().to_owned(),
    });
}

fn kind_of(tree: Tree<'_>, property: &Value) -> Kind {
    let schema = tree.resolve(property);
    let choices = tree.choices(schema).into_iter();
    let choices =
        Vec::from_iter(choices.map(|(name, text)| (name.to_owned(), text.replace('\n', " "))));
    match (tree.type_in_words(property).as_str(), schema.get("items")) {
        ("true or false", _) => Kind::Switch,
        ("text" | "duration" | "size", _) => Kind::Text,
        ("number" | "whole number", _) => Kind::Number,
        ("list of: text", _) => Kind::Texts,
        ("list of: number", _) => Kind::Numbers,
        (words, _) if words.starts_with("map") => Kind::Map,
        (_, None) if !choices.is_empty() => Kind::Choice(choices),
        (_, Some(item)) if item.get("$ref").is_some_and(|it| it == "#/$defs/Processor") => {
            Kind::Processors(choices)
        }
        _ => Kind::Yaml,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::marks::{settable_by_tenants, tenants_may_set};

    #[test]
    fn new_setting_needs_only_its_declaration() {
        #[derive(schemars::JsonSchema)]
        #[expect(dead_code, reason = "only the schema is read")]
        struct Block {
            /// A limit.
            limit: u64,
            /// Colors of
            /// the spans. Default: none.
            #[schemars(transform = tenants_may_set(Group::Other, "Colors"))]
            colors: Vec<String>,
        }
        let want = Control {
            path: "colors".to_owned(),
            group: Group::Other,
            name: "Colors".to_owned(),
            explanation: "Colors of the spans.".to_owned(),
            kind: Kind::Texts,
            names_attributes: None,
            example: String::new(),
        };
        let schema = schemars::schema_for!(Block);
        assert_eq!(controls_of(Tree(schema.as_value())), [want]);
    }

    #[test]
    fn each_setting_of_tenants_has_a_control_that_explains_itself() {
        for path in settable_by_tenants() {
            assert!(
                controls().iter().any(|it| it.path.starts_with(path)),
                "{path}"
            );
        }
        let names = BTreeSet::from_iter(controls().iter().map(|it| &it.name));
        assert_eq!(names.len(), controls().len(), "names must differ");
        for control in controls() {
            let is_yaml = matches!(control.kind, Kind::Map | Kind::Yaml);
            assert_eq!(is_yaml, !control.example.is_empty(), "{control:?}");
            assert!(control.explanation.ends_with('.'), "{control:?}");
        }
    }
}
