//! Rules about destinations: keys of Prometheus that have no effect here, and keys that drop samples.

use tenant_config::remote_write::EndpointConfig;

use super::{Linter, REMOTE_WRITE};

impl Linter<'_> {
    pub(super) fn destinations(&mut self) {
        for destination in self.root().list(REMOTE_WRITE) {
            let Some(config) = destination.decode::<EndpointConfig>() else {
                continue;
            };
            let unused = config.without_effect().into_iter();
            let unused = unused.map(|(key, instead)| (key, format!("has no effect: {instead}")));
            let drops = config.queue_config.drops_samples();
            for (key, message) in unused.chain(drops.map(|(key, text)| (key, text.to_owned()))) {
                if let Some(setting) = destination.get(key) {
                    self.warn(&setting, message);
                }
            }
        }
    }
}
