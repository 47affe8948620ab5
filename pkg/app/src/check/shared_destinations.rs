//! Finds destinations that cannot tell the series of several tenants apart.
//!
//! Tenants collide if their requests take the same [`Route`], and their series arrive with the same
//! [`TenantLabels`]. Only settings are read, so `check-config` and all nodes give the same warnings.

mod route;
mod tenant_labels;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use overrides::{EndpointConfig, Overrides, Processor, TenantConfig};
use parking_lot::Mutex;

use self::route::Route;
use self::tenant_labels::TenantLabels;
use super::warnings::ConfigWarning;
use crate::config::AppConfig;

/// The setting that the warnings are about.
const SETTING: &str = "metrics_generator.registry.inject_tenant_id_as";

/// Ids that stand for the tenants without settings of their own, of which there can be any number.
const UNLISTED: [&str; 2] = ["oneunlistedtenant", "anotherunlistedtenant"];

/// Maximum number of tenants that a warning names.
const NAMED_TENANTS: usize = 3;

/// A cache of the warnings, because pages ask for them far more often than settings change.
#[derive(Debug, Default)]
pub(crate) struct SharedDestinations(Mutex<Arc<(Vec<Tenant>, Vec<ConfigWarning>)>>);

/// A tenant that makes samples.
#[derive(Debug)]
struct Tenant {
    id: String,
    /// Whether it has settings of its own. Otherwise its id is one of [`UNLISTED`].
    is_listed: bool,
    config: Arc<TenantConfig>,
}

/// A tenant with one of its destinations.
#[derive(Clone, Copy)]
struct Writer<'a> {
    tenant: &'a Tenant,
    endpoint: &'a EndpointConfig,
}

impl SharedDestinations {
    /// Returns the same as [`warnings`]. `config` must be the same in each call.
    pub(crate) fn warnings(&self, config: &AppConfig, overrides: &Overrides) -> Vec<ConfigWarning> {
        let tenants = tenants(config, overrides);
        let last = Arc::clone(&self.0.lock());
        if last.0 == tenants {
            return last.1.clone();
        }
        let found = collisions(config, &tenants);
        *self.0.lock() = Arc::new((tenants, found.clone()));
        found
    }
}

impl PartialEq for Tenant {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && Arc::ptr_eq(&self.config, &other.config)
    }
}

/// Returns one warning for each URL at which tenants collide.
pub(crate) fn warnings(config: &AppConfig, overrides: &Overrides) -> Vec<ConfigWarning> {
    collisions(config, &tenants(config, overrides))
}

fn tenants(config: &AppConfig, overrides: &Overrides) -> Vec<Tenant> {
    if !config.multitenancy_enabled || !config.target.generates() {
        return Vec::new();
    }
    let unlisted = UNLISTED.map(|id| Tenant {
        id: id.to_owned(),
        is_listed: false,
        config: overrides.defaults(),
    });
    let listed = overrides.tenants().into_iter().map(|id| Tenant {
        id: id.to_string(),
        is_listed: true,
        config: overrides.for_tenant(&id),
    });
    let makes_samples = |Tenant { config, .. }: &Tenant| {
        let has_queries = !config.processor.queries.is_empty()
            && config.processors.contains(Processor::LocalBlocks);
        let has_series = has_queries || config.processors.iter().any(Processor::makes_series);
        has_series && !config.disable_collection
    };
    listed.chain(unlisted).filter(makes_samples).collect()
}

fn collisions(config: &AppConfig, tenants: &[Tenant]) -> Vec<ConfigWarning> {
    let storage = &config.metrics_generator.storage;
    let mut by_url = BTreeMap::<_, Vec<_>>::new();
    for tenant in tenants {
        for endpoint in tenant.config.remote_write.iter() {
            let writers = by_url.entry(route::address(endpoint)).or_default();
            writers.push(Writer { tenant, endpoint });
        }
    }
    let shared = by_url.values().filter(|writers| writers.len() > 1);
    let messages = shared.filter_map(|writers| {
        describe(&colliding(writers, storage.remote_write_add_org_id_header))
    });
    messages.map(|it| ConfigWarning::new(SETTING, it)).collect()
}

/// Returns those writers to one URL that the destination cannot tell from another tenant.
fn colliding<'a>(writers: &[Writer<'a>], adds_org_id: bool) -> Vec<Writer<'a>> {
    // Which header a server reads does not depend on the entry, so one entry confirms it for all.
    let confirmed: HashSet<_> = writers
        .iter()
        .filter_map(|writer| writer.endpoint.parsed_tenant_header().ok()?)
        .collect();
    let mut labels = TenantLabels::default();
    let mut by_route = HashMap::<_, Vec<_>>::new();
    for &writer in writers {
        let header = writer.endpoint.header_for_tenant(adds_org_id);
        let header = header.filter(|name| confirmed.contains(name));
        let Some(labels) = labels.of(writer) else {
            continue;
        };
        let route = Route::of(writer, header);
        by_route.entry(route).or_default().push((writer, labels));
    }
    let mut alike = HashMap::<_, Vec<_>>::new();
    for (route, writers) in &by_route {
        let mut counts = HashMap::<_, usize>::new();
        for (name, _) in writers.iter().flat_map(|(_, labels)| labels) {
            *counts.entry(name).or_default() += 1;
        }
        // A tenant that lacks a label can add it as a dimension, with the value of any other tenant.
        let is_common = |(name, _): &&(String, String)| counts.get(name) == Some(&writers.len());
        for (writer, labels) in writers {
            let labels = Vec::from_iter(labels.iter().filter(is_common));
            alike.entry((route, labels)).or_default().push(*writer);
        }
    }
    let has_several_tenants = |group: &Vec<Writer<'_>>| {
        group.first().map(|it| &it.tenant.id) != group.last().map(|it| &it.tenant.id)
    };
    let mut found = Vec::from_iter(alike.into_values().filter(has_several_tenants).flatten());
    // Nodes must write the same text, or the attention list has it several times.
    found.sort_by_key(|it| (it.tenant.is_listed, &it.tenant.id, &it.endpoint.name));
    found
}

/// Returns the warning about colliding writers; `None` if there are none.
fn describe(writers: &[Writer<'_>]) -> Option<String> {
    let first = *writers.first()?;
    let tenants = if first.tenant.is_listed {
        let ids = BTreeSet::from_iter(writers.iter().map(|it| it.tenant.id.as_str()));
        let named = Vec::from_iter(ids.iter().copied().take(NAMED_TENANTS)).join(", ");
        match ids.len().saturating_sub(NAMED_TENANTS) {
            0 => format!("the tenants {named}"),
            more => format!("the tenants {named} and {more} more"),
        }
    } else {
        "tenants".to_owned()
    };
    // The rest of a URL can have secrets.
    let name = match first.endpoint.name.as_str() {
        "" => first
            .endpoint
            .parsed_url()
            .ok()?
            .origin()
            .ascii_serialization(),
        name => name.to_owned(),
    };
    Some(format!(
        "{tenants} share the destination {name:?}, and nothing shows that it keeps their series \
         apart, so their counts can be wrong; {}; see docs/operators/remote-write.md",
        remedy(first, writers)
    ))
}

fn remedy(first: Writer<'_>, all: &[Writer<'_>]) -> String {
    let mut by_injected = BTreeMap::<_, Vec<_>>::new();
    for Writer { tenant, .. } in all {
        let label = tenant.config.registry.inject_tenant_id_as.as_str();
        by_injected.entry(label).or_default().push(*tenant);
    }
    let by_label = match Vec::from_iter(by_injected.keys().copied()).as_slice() {
        [""] => "set inject_tenant_id_as: tenant to add a label".to_owned(),
        [label] => format!("change its write_relabel_configs so that they keep the label {label}"),
        _ => {
            let groups = by_injected.values();
            let listed = groups.filter(|tenants| tenants.iter().all(|it| it.is_listed));
            let fewest = listed
                .min_by_key(|tenants| tenants.len())
                .and_then(|it| it.first());
            let hint = fewest.map(|tenant| format!(" (that of {} differs)", tenant.id));
            format!(
                "give all of them the same inject_tenant_id_as{}",
                hint.unwrap_or_default()
            )
        }
    };
    match first.endpoint.header_for_tenant(true) {
        None => format!(
            "an Amazon workspace has no tenants, so {by_label}; if it is a gateway that reads \
             X-Scope-OrgID, add tenant_header: X-Scope-OrgID to the destination"
        ),
        Some(header)
            if all
                .iter()
                .any(|it| Route::of(*it, None).has_header(&header)) =>
        {
            format!(
                "they send the same value in the header {header}: remove it from the destination and \
             from remote_write_headers, or {by_label}"
            )
        }
        Some(_) => format!(
            "{by_label}, or, if it separates tenants by a header as Mimir and Cortex do, add \
             tenant_header: X-Scope-OrgID to the destination"
        ),
    }
}
