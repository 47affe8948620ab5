//! Changes of settings that only a collection completes, because they end series or begin others.

use std::sync::Arc;

use registry::Registry;

use super::Instance;
use super::locks::Exclusive;
use crate::push::aggregator::Aggregator;
use crate::tenant_settings::limits;

impl Instance {
    /// Returns whether a collection has to come before a state is cut, or before a scrape.
    pub(crate) fn has_pending_changes(&self) -> bool {
        let aggregator = self.aggregator();
        self.is_home()
            && (aggregator.has_outdated_labels() || aggregator.registry.has_pending_changes())
    }

    /// Continues with an empty registry if the external labels have changed: for destinations, these are other
    /// series. Returns the aggregator with the series that have to end.
    pub(super) fn apply_external_labels(
        &self,
        exclusive: &mut Exclusive<'_>,
        now_ms: i64,
    ) -> Option<Arc<Aggregator>> {
        let former = self.aggregator.load_full();
        if !self.is_home() || !former.has_outdated_labels() {
            return None;
        }
        // Charts and the verdict do not depend on these labels, so they continue.
        self.activity.record(former.series(), now_ms);
        let activity = self.activity.export();
        let registry = Registry::new(limits(&former.config), self.max_lanes);
        self.replace_registry(&exclusive.pause(), registry);
        self.activity
            .import(&activity, self.aggregator().series(), now_ms);
        Some(former)
    }
}
