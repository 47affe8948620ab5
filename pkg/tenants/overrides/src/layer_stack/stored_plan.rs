//! The part of a plan that operators have set through the API.

use serde_json::Value;

use crate::operator_layer::{OperatorLayer, OperatorRules};

/// A stored document of a plan, and the layer in force for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredPlan {
    pub(crate) kind: StoredPlanKind,
    /// The settings, without the key `plan`.
    pub(crate) settings: OperatorLayer,
}

/// The meaning of a stored document, which its key `plan` gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StoredPlanKind {
    /// Without the key, it only changes a plan of the runtime file.
    #[default]
    Addition,
    /// With the plan's name, the plan exists without the runtime file.
    Created,
    /// With the empty name, it has the last settings of a deleted plan, for a tenant that got it during the deletion.
    Deleted,
    /// The record cannot be read, and this process has seen no earlier one.
    Unknown,
}

impl StoredPlan {
    /// Returns the plan for a stored document. An invalid one is treated as by [`OperatorRules::load`].
    pub(crate) fn load(rules: &OperatorRules, document: Value, before: Option<&Self>) -> Self {
        let (kind, document) = Self::split(document);
        let mut settings = rules.load(document, before.map(|it| &it.settings));
        if let Some(layer) = &mut settings.layer {
            std::sync::Arc::make_mut(layer).is_shared = true;
        }
        Self { kind, settings }
    }

    /// Returns a plan without settings, which holds back the samples of its tenants.
    pub(crate) fn unknown(rules: &OperatorRules) -> Self {
        let mut plan = Self::load(rules, serde_json::json!({}), None);
        (plan.kind, plan.settings.is_partial) = (StoredPlanKind::Unknown, true);
        if let Some(layer) = &mut plan.settings.layer {
            std::sync::Arc::make_mut(layer).lacks_destinations = true;
        }
        plan
    }

    /// Separates the key `plan` from the settings.
    pub(crate) fn split(mut document: Value) -> (StoredPlanKind, Value) {
        let name = document.as_object_mut();
        let kind = match name.and_then(|it| it.shift_remove("plan")) {
            None => StoredPlanKind::Addition,
            Some(name) if name == "" => StoredPlanKind::Deleted,
            Some(_) => StoredPlanKind::Created,
        };
        (kind, document)
    }

    /// Returns the document that [`Self::load`] got.
    pub(crate) fn document(&self, name: &str) -> Value {
        let mut document = self.settings.document.clone();
        let name = match self.kind {
            StoredPlanKind::Addition | StoredPlanKind::Unknown => None,
            StoredPlanKind::Created => Some(name),
            StoredPlanKind::Deleted => Some(""),
        };
        if let Some((settings, name)) = document.as_object_mut().zip(name) {
            settings.insert("plan".to_owned(), name.into());
        }
        document
    }
}
