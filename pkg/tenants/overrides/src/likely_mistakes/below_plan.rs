//! Rules about values for one tenant that give it less than its plan. They outlast a change of the plan.

use settings::{ByteSize, Node};
use tenant_config::Processors;
use tenant_config::layout::{ValueType, value_type};

use super::removals::GUARDED;
use super::{Linter, PROCESSORS, strongest_value};

const ALLOWED_PROCESSORS: &str = "metrics_generator.allowed_processors";

/// The start of the paths of those limits for which 0 means no limit.
const UNLIMITED_AT_ZERO: &str = "metrics_generator.max_";

impl Linter<'_> {
    /// Compares the layer with `below`, which ends with the plan. Skips the values that `above` replaces.
    pub(super) fn below_plan(&mut self, plan: &str, remedy: &str) {
        for path in GUARDED.into_iter().chain([ALLOWED_PROCESSORS]) {
            if let Some(setting) = self.get(path)
                && strongest_value(self.above.iter().copied(), path).is_none()
                && let Some(planned) = self.inherited(path)
                && let Some(more) = what_plan_adds(path, setting.node, planned)
            {
                let message = format!(
                    "holds the tenant below its plan {plan}, which has {more}; {remedy}, or select a plan that has this value"
                );
                self.warn(&setting, message);
            }
        }
    }
}

/// Describes the plan's value, if it is more than the tenant's.
fn what_plan_adds(path: &str, own: &Node, planned: &Node) -> Option<String> {
    if [PROCESSORS, ALLOWED_PROCESSORS].contains(&path) {
        let [own, planned] = [own, planned].map(|it| settings::decode::<Processors>(it).ok());
        let (own, planned) = own.zip(planned)?;
        let lost = planned.iter().filter(|it| !own.covers(*it));
        let lost = Vec::from_iter(lost.map(<&str>::from));
        return (!lost.is_empty()).then(|| lost.join(" and "));
    }
    value_type(path).filter(|it| *it == ValueType::WholeNumber)?;
    let [own, planned] = [own, planned].map(|it| settings::decode(it).ok().map(ByteSize::as_u64));
    match own.zip(planned)? {
        // This is no limit, or it switches something off on purpose.
        (0, _) => None,
        (_, 0) => path
            .starts_with(UNLIMITED_AT_ZERO)
            .then(|| "no limit".to_owned()),
        (own, planned) => (own < planned).then(|| planned.to_string()),
    }
}
