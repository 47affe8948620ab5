//! Fills the controls of a tenant's form, and turns the edited ones into a merge patch.
//!
//! Each control is sent with the text that it was shown with. Only a control whose text differs from that enters the
//! patch. So saving neither pins a value of the plan nor rewrites a value that the viewer has not touched.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use overrides::key_paths::keys;
use overrides::user_document::comparable;
use overrides::{ExplainedSetting, Overrides, Processor, TenantConfig, UserDocument};
use serde_json::{Map, Value};
use tenant_config::form::{AttributeScope, Control, Kind, controls};
use ui::change_settings::own::{self, Choice, Editor, Scope, Section};

use super::value_text::{self, lines};
use crate::rejection::Rejection;
use crate::settings_view::is_for_operators;
use crate::web_pages::settings_form::insert;

/// The controls of a form that was sent, by path.
#[derive(Debug, Default)]
pub(super) struct Sent(BTreeMap<String, SentControl>);

/// A tenant's settings, as the form needs them.
#[derive(Debug)]
pub(super) struct Settings {
    /// The tenant's own settings; `None` if they cannot be read.
    own: Option<Value>,
    in_force: Vec<ExplainedSetting>,
    config: Arc<TenantConfig>,
    /// The values that would be in force without the tenant's own settings.
    of_plan: Vec<ExplainedSetting>,
    plan_config: Arc<TenantConfig>,
}

#[derive(Debug, Default)]
struct SentControl {
    /// The text that the page has shown; `None` if it has not shown the control.
    was: Option<String>,
    /// The text now. That of checkboxes has one line for each checked one.
    text: String,
    /// Whether it was shown as YAML.
    is_yaml: bool,
}

impl Sent {
    pub(super) fn parse(body: &[u8]) -> Self {
        let mut controls = BTreeMap::<_, SentControl>::new();
        for (name, value) in form_urlencoded::parse(body) {
            let Some((field @ ("was" | "value" | "yaml"), path)) = name.split_once('.') else {
                continue;
            };
            let control = controls.entry(path.to_owned()).or_default();
            // Browsers send line breaks as two characters.
            let value = value.replace("\r\n", "\n");
            match field {
                "was" => control.was = Some(value),
                "yaml" => control.is_yaml = true,
                _ if control.text.is_empty() => control.text = value,
                _ => control.text.extend(["\n", &value]),
            }
        }
        Self(controls)
    }

    /// Returns a control and its earlier text, if the viewer has changed what it stands for.
    fn edited(&self, control: &Control) -> Option<(&SentControl, &str)> {
        let sent = self.0.get(&control.path)?;
        let was = sent.was.as_deref()?;
        let parse = |text| value_text::parse(sent.kind(control), &control.path, text);
        (sent.text != was && parse(&sent.text) != parse(was)).then_some((sent, was))
    }
}

impl Settings {
    /// Resolves the settings with a document from the store, because this node may not have applied that one yet.
    pub(super) fn of(
        overrides: &Overrides,
        tenant: &TenantId,
        own: Option<&UserDocument>,
    ) -> Result<Self, Rejection> {
        let layer = own.and_then(|it| it.layer().ok()).map(Arc::new);
        let [now, plan] = [layer, None].map(|layer| overrides.with_own_layer(tenant, layer));
        let failed = |_| Rejection::internal("the settings cannot be resolved");
        Ok(Self {
            own: own.map(|it| comparable(it.as_json())),
            in_force: now.explain(tenant).map_err(failed)?,
            config: Arc::clone(now.for_tenant(tenant)),
            of_plan: plan.explain(tenant).map_err(failed)?,
            plan_config: Arc::clone(plan.for_tenant(tenant)),
        })
    }

    /// Adds the edited controls to the patch of the other fields. `unset` has the keys of the settings to reset.
    ///
    /// # Errors
    ///
    /// One line for each control with a problem, which begins with its path.
    pub(super) fn add_changes(
        &self,
        mut patch: Map<String, Value>,
        sent: &Sent,
        unset: &[String],
    ) -> Result<Map<String, Value>, String> {
        let (of_others, mut problems) = (Value::from(patch.clone()), Vec::new());
        for control in controls().iter().filter(|it| !is_reset(it, unset)) {
            let Some((sent, was)) = sent.edited(control) else {
                continue;
            };
            let path = &control.path;
            let value = match value_at(&of_others, path) {
                Some(_) => Err("This is also set under \"YAML\". Keep only one.".to_owned()),
                None => self.patch_of(control, sent, was),
            };
            let keys = Vec::from_iter(path.split('.').map(str::to_owned));
            if let Err(why) = value.and_then(|value| insert(&mut patch, &keys, value)) {
                problems.push(format!("{path}: {}", why.replace('\n', " ")));
            }
        }
        match problems.is_empty() {
            true => Ok(patch),
            false => Err(problems.join("\n")),
        }
    }

    /// Returns the sections of the form, and the tenant's own settings that have no control in them.
    pub(super) fn view(&self, sent: &Sent, unset: &[String]) -> (Vec<Section>, Map<String, Value>) {
        let mut others = self.own.clone().unwrap_or_default();
        let mut sections = Vec::new();
        for group in controls().chunk_by(|one, other| one.group == other.group) {
            let mut shown = Vec::new();
            for control in group.iter().filter(|it| self.shows(it, sent)) {
                shown.push(self.control(control, sent, is_reset(control, unset)));
                remove(&mut others, &keys(&control.path));
            }
            if let Some(first) = group.first().filter(|_| !shown.is_empty()) {
                let (heading, purpose) = first.group.heading();
                sections.push(Section {
                    heading,
                    purpose,
                    controls: shown,
                });
            }
        }
        (sections, others.as_object().cloned().unwrap_or_default())
    }

    fn own(&self, control: &Control) -> Option<&Value> {
        value_at(self.own.as_ref()?, &control.path).filter(|it| !is_empty_map(it))
    }

    fn patch_of(&self, control: &Control, sent: &SentControl, was: &str) -> Result<Value, String> {
        let kind = sent.kind(control);
        let value = value_text::parse(kind, &control.path, &sent.text)?;
        Ok(match (kind, value) {
            // The list can have processors without a checkbox, such as those that the plan has gained or lost.
            (Kind::Processors(_), _) => {
                let own = self.own(control).and_then(Value::as_array);
                let own = own.into_iter().flatten().filter_map(Value::as_str);
                let kept = own.filter(|name| !lines(was).any(|it| it == *name));
                let mut names = Vec::from_iter(kept.chain(lines(&sent.text)));
                names.sort_unstable();
                names.dedup();
                Some(names).filter(|it| !it.is_empty()).into()
            }
            // A merge patch keeps the entries that it does not name.
            (Kind::Map, Value::Object(mut entries)) => {
                let own = self.own(control).and_then(Value::as_object);
                // As an entry without a value would vanish, it counts as empty text.
                for value in entries.values_mut().filter(|it| it.is_null()) {
                    *value = "".into();
                }
                for key in own.into_iter().flat_map(Map::keys) {
                    entries.entry(key).or_insert(Value::Null);
                }
                entries.into()
            }
            // An emptied list has no items, and does not return to those of the plan.
            (Kind::Yaml, Value::Null) if self.value(control).is_array() => Value::Array(Vec::new()),
            (_, Value::Null) if self.own(control).is_none() => {
                return Err("Enter a value. Without one, that of your operator applies.".to_owned());
            }
            (_, value) => value,
        })
    }

    fn shows(&self, control: &Control, sent: &Sent) -> bool {
        let is_allowed = || {
            let mut processors = processors_of(control).peekable();
            processors.peek().is_none() || processors.any(|it| self.config.allows(it))
        };
        let is_secret = is_for_operators(&control.path) && self.own(control).is_none();
        // What was typed stays, whatever has happened since.
        sent.edited(control).is_some() || self.own.is_some() && is_allowed() && !is_secret
    }

    /// Returns the value that a control shows.
    fn value(&self, control: &Control) -> Value {
        let own = self.own(control).cloned();
        match &control.kind {
            Kind::Processors(_) => {
                let own = own.as_ref().and_then(Value::as_array);
                let names = Processor::ALL.into_iter().filter(|it| self.may_add(*it));
                let names = names.map(|it| Value::from(it.name()));
                names
                    .filter(|name| own.is_some_and(|own| own.contains(name)))
                    .collect()
            }
            Kind::Map => own.unwrap_or_else(|| Map::new().into()),
            _ if is_for_operators(&control.path) => own.unwrap_or_else(|| Value::Array(Vec::new())),
            _ => own.unwrap_or_else(|| explained(&self.in_force, &control.path)),
        }
    }

    fn may_add(&self, processor: Processor) -> bool {
        self.config.allows(processor) && !self.plan_config.processors.covers(processor)
    }

    fn control(&self, control: &Control, sent: &Sent, is_reset: bool) -> own::Control {
        let (path, value) = (&control.path, self.value(control));
        let edited = sent.edited(control);
        let plain = value_text::text(&control.kind, path, &value);
        let is_yaml = edited.map_or(plain.is_none(), |(sent, _)| sent.is_yaml);
        let current = plain.filter(|_| !is_yaml);
        let current = current.unwrap_or_else(|| ui::yaml::document(&value));
        let shown_before = sent.0.get(path).and_then(|it| it.was.as_deref());
        let has_changed = self.own.is_some() && shown_before.is_some_and(|was| was != current);
        own::Control {
            path: path.clone(),
            name: control.name.clone(),
            explanation: control.explanation.clone(),
            example: control.example.clone(),
            editor: self.editor(control, is_yaml),
            suggests: suggested_scope(control),
            text: edited.map_or(&current, |(sent, _)| &sent.text).clone(),
            was: match edited {
                Some((_, was)) if self.own.is_none() => was.to_owned(),
                _ => current,
            },
            of_plan: (!is_for_operators(path)).then(|| explained(&self.of_plan, path)),
            changed_to: (has_changed && (is_reset || edited.is_some())).then_some(value),
            remarks: self.remarks(control),
            is_own: self.own(control).is_some(),
            is_reset,
        }
    }

    fn editor(&self, control: &Control, is_yaml: bool) -> Editor {
        let choice = |(name, explanation): &(String, String)| Choice {
            name: name.clone(),
            // Later sentences are for readers of the reference.
            explanation: explanation.split_inclusive(". ").take(1).collect(),
            is_fixed: false,
        };
        match &control.kind {
            _ if is_yaml => Editor::YamlInstead,
            Kind::Switch => Editor::Switch,
            Kind::Choice(choices) => Editor::OneOf(choices.iter().map(choice).collect()),
            Kind::Processors(choices) => {
                let offered = choices.iter().filter_map(|it| {
                    let processor = Processor::ALL.into_iter().find(|of| of.name() == it.0)?;
                    // The parts of a processor that is always on are no choice.
                    let is_fixed = self.plan_config.processors.contains(processor);
                    (is_fixed || self.may_add(processor)).then(|| Choice {
                        is_fixed,
                        ..choice(it)
                    })
                });
                Editor::SomeOf(offered.collect())
            }
            Kind::Text | Kind::Number => Editor::Line,
            Kind::Texts => Editor::Lines,
            Kind::Numbers => Editor::Numbers,
            Kind::Map | Kind::Yaml => Editor::Yaml,
        }
    }

    fn remarks(&self, control: &Control) -> Vec<String> {
        let mut remarks = Vec::new();
        let kind = processors_of(control).find_map(Processor::kind);
        if let Some(kind) = kind.filter(|kind| !self.config.processors.has_kind(*kind)) {
            remarks.push(format!("No effect until you switch on {}.", kind.name()));
        }
        let setting = self.in_force.iter().find(|it| it.path == control.path);
        let follows = setting.and_then(|it| it.follows.as_ref());
        if let Some(other) = controls().iter().find(|it| Some(&it.path) == follows) {
            remarks.push(format!(
                "Follows \"{}\" until you change it here.",
                other.name
            ));
        }
        if control.kind == Kind::Map {
            remarks.push("Your entries are added to those of your operator.".to_owned());
        }
        remarks
    }
}

impl SentControl {
    fn kind<'a>(&self, control: &'a Control) -> &'a Kind {
        if self.is_yaml {
            &Kind::Yaml
        } else {
            &control.kind
        }
    }
}

/// Returns the attributes that the form suggests for a setting.
fn suggested_scope(control: &Control) -> Option<Scope> {
    control.names_attributes.map(|scope| match scope {
        AttributeScope::Any => Scope::Any,
        AttributeScope::Resource => Scope::Resource,
    })
}

/// Returns the processors in whose block a setting is.
fn processors_of(control: &Control) -> impl Iterator<Item = Processor> {
    let below = control.path.strip_prefix("metrics_generator.processor.");
    let block = below.and_then(|it| Some(it.split_once('.')?.0.replace('_', "-")));
    let processors = Processor::ALL.into_iter();
    processors.filter(move |it| {
        it.kind()
            .is_some_and(|kind| Some(kind.name()) == block.as_deref())
    })
}

fn is_reset(control: &Control, unset: &[String]) -> bool {
    unset.contains(&Value::from(keys(&control.path)).to_string())
}

/// Returns the value of a setting. A map is listed entry by entry.
fn explained(settings: &[ExplainedSetting], path: &str) -> Value {
    if let Some(setting) = settings.iter().find(|it| it.path == path) {
        return setting.written.as_ref().unwrap_or(&setting.value).clone();
    }
    let entries = settings.iter().filter_map(|it| {
        let key = it.path.strip_prefix(path)?.strip_prefix('.')?;
        Some((key, it.value.clone()))
    });
    entries.collect()
}

fn value_at<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(document, |it, key| it.get(key))
}

fn is_empty_map(value: &Value) -> bool {
    value.as_object().is_some_and(Map::is_empty)
}

/// Removes a value, and the blocks that it leaves empty.
fn remove(document: &mut Value, keys: &[&str]) {
    if let (Some(block), Some((key, below))) = (document.as_object_mut(), keys.split_first())
        && let Some(inner) = block.get_mut(*key)
    {
        remove(inner, below);
        if below.is_empty() || is_empty_map(inner) {
            block.shift_remove(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_these_settings_suggest_only_attributes_of_resources() {
        let all = controls().iter();
        let found = all.filter(|it| suggested_scope(it) == Some(Scope::Resource));
        let mut keys = Vec::from_iter(found.filter_map(|it| it.path.rsplit('.').next()));
        keys.sort_unstable();
        assert_eq!(
            keys,
            ["host_identifiers", "target_info_excluded_dimensions"]
        );
    }
}
