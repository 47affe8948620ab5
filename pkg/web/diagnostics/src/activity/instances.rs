//! Lists the processes of a service.

use registry::{Baseline, TableId};

use super::environments::is_in;
use super::registry_reader::MAX_ENDPOINTS;
use super::report::InstanceActivity;
use crate::TenantSeries;

/// Returns the processes of a service from `traces_target_info`. Its label `job` is
/// `namespace/name`, or `name` without a namespace.
pub(super) fn instances(
    source: TenantSeries<'_>,
    table: &TableId,
    environment: Option<&str>,
    service: &str,
    now_ms: i64,
) -> Vec<InstanceActivity> {
    let mut instances = Vec::new();
    source
        .registry
        .increases(table, &Baseline::default(), now_ms, |row| {
            let job = row.labels.get("job").unwrap_or_default();
            let name = job.rsplit_once('/').map_or(job, |(_, name)| name);
            if (job == service || name == service && !source.config.separate_namespaces)
                && is_in(environment, row.labels)
                && instances.len() < MAX_ENDPOINTS
            {
                let label = |name| row.labels.get(name).unwrap_or_default().to_owned();
                instances.push(InstanceActivity {
                    instance: label("instance"),
                    host: label("host_name"),
                });
            }
        });
    instances.sort();
    instances.dedup();
    instances
}
