//! Credential scoping for `remote_write_headers`: a header belongs to the servers that its own layer or a
//! weaker one names.
//!
//! Headers are inherited and a list of destinations is replaced, so a tenant's own destination would get the
//! operator's key. [`exposures`] finds such cases. They are warnings, and the API rejects a change that adds one.
//! Where that check can have seen another plan, the merge also withholds the headers.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TenantId;
use serde_json::{Map, Value};
use settings::{Node, Problem, Problems, Secret};
use telemetry::Expected;
use tenant_config::TenantConfig;
use tenant_config::overrides_document::OverridesDocument;
use tenant_config::remote_write::{EndpointConfig, RemoteWriteHeaders};
use url::{Origin, Url};

use crate::layer_stack::{LayerName, NamedLayer};
use crate::snapshot::Snapshot;

const DESTINATIONS: &[&str] = &["metrics_generator", "remote_write"];
const HEADERS: &[&str] = &["metrics_generator", "remote_write_headers"];

/// The header that is no key, and may go anywhere.
const ORG_ID: &str = "X-Scope-OrgID";

const UNKNOWN_HEADERS: &str = "cannot be checked: the headers that this tenant inherits are unknown while its \
                               entry or plan in the runtime file is invalid or missing; correct the file first";

/// A server that sees the headers of a destination's requests.
#[derive(Debug)]
struct Server<'a> {
    /// Scheme, host and port.
    origin: Origin,
    named_by: NamedLayer<'a>,
    /// The path of its URL in that layer.
    path: String,
}

/// A header in force.
#[derive(Clone, Copy, Debug)]
struct Header<'a> {
    name: &'a str,
    value: &'a Secret,
    set_by: LayerName,
}

/// Headers that reach a server that only stronger layers name.
#[derive(Debug)]
struct Exposure<'a> {
    server: Server<'a>,
    headers: Vec<Header<'a>>,
}

/// Completes the merge of headers: the strongest layer decides in any letter case, and an empty value in the
/// API drops a header. Null cannot do that there, because it unsets a key.
pub(crate) fn remove_overridden(headers: &mut RemoteWriteHeaders, layers: &[NamedLayer<'_>]) {
    headers.retain(|name, value| {
        deciding_layer(layers, name).is_none_or(|(layer, block)| {
            let is_dropped = layer.is_from_operator_api() && value.is_empty() && is_key(name);
            block.get(name).is_some() && !is_dropped
        })
    });
}

/// Returns the warnings about headers, each with the layer at which its path starts. `config` has all headers, and
/// `is_withheld` says whether servers of the API get none of the exposed ones.
pub(crate) fn warnings<'a>(
    layers: &[NamedLayer<'a>],
    config: &'a TenantConfig,
    is_withheld: bool,
) -> Vec<(NamedLayer<'a>, Problem)> {
    let exposed = exposures(layers, config).into_iter().map(|exposure| {
        let named_by = exposure.server.named_by;
        let problem = match is_withheld && named_by.0.is_from_operator_api() {
            true => exposure.problem("does not get", "nor do the other destinations, because"),
            false => exposure.problem("receives", "although"),
        };
        (named_by, problem)
    });
    exposed.chain(dropped_without_reason(layers)).collect()
}

impl Snapshot {
    /// Rejects a tenant's layers if inherited headers would reach a server that only the API names, for the tenant or
    /// for its plan. `unchanged` returns the state without the change, whose exposures may continue as they are:
    /// sent, or withheld.
    pub fn check_inherited_headers(
        &self,
        tenant: &TenantId,
        unchanged: impl FnOnce() -> Self,
    ) -> Result<(), Problems> {
        let layers = Vec::from_iter(self.layers.named(Some(tenant)));
        let mut from_api = layers.iter().filter(|it| it.0.is_from_operator_api());
        if from_api.all(|layer| servers(*layer).is_empty()) {
            return Ok(());
        }
        let unchanged = unchanged();
        let old_layers = Vec::from_iter(unchanged.layers.named(Some(tenant)));
        if self.lacks_destinations(Some(tenant)) || self.lacks_selected_plan(tenant) {
            let deciding = |layers: &[NamedLayer<'_>]| {
                [LayerName::StoredPlan, LayerName::Operator].map(|name| {
                    let node = layers.iter().find(|it| it.0 == name).map(|it| it.1.node());
                    [DESTINATIONS, HEADERS, &["plan"]]
                        .map(|path| node?.get_path(path).map(Node::to_json))
                })
            };
            return match deciding(&old_layers) == deciding(&layers) {
                true => Ok(()),
                false => Err(Problem::new(DESTINATIONS.join("."), UNKNOWN_HEADERS).into()),
            };
        }
        let [old_config, config] = [&unchanged, self].map(|it| it.with_all_headers(tenant));
        let mut old = exposures(&old_layers, &old_config);
        if unchanged.withholds_headers(Some(tenant)) != self.withholds_headers(Some(tenant)) {
            old.clear();
        }
        let mut problems = Problems::new();
        for mut exposure in exposures(&layers, &config) {
            let origin = &exposure.server.origin;
            let is_old = |header: &Header<'_>| old.iter().any(|old| old.has(origin, header));
            exposure.headers.retain(|header| !is_old(header));
            if exposure.server.named_by.0.is_from_operator_api() && !exposure.headers.is_empty() {
                problems.push(exposure.problem("would receive", "although"));
            }
        }
        problems.or(())
    }

    /// Removes the inherited headers that would reach a server that only the API names, if
    /// [`Self::withholds_headers`].
    pub(crate) fn withhold_headers(
        &self,
        tenant: Option<&TenantId>,
        document: &mut OverridesDocument,
    ) {
        if !self.withholds_headers(tenant) {
            return;
        }
        let layers = Vec::from_iter(self.layers.named(tenant));
        let config = TenantConfig::from(document.clone());
        let mut exposed = exposures(&layers, &config);
        exposed.retain(|exposure| exposure.server.named_by.0.is_from_operator_api());
        let headers = exposed.iter().flat_map(|exposure| &exposure.headers);
        let names = BTreeSet::from_iter(headers.map(|header| header.name));
        let headers = &mut document.metrics_generator.remote_write_headers;
        headers.retain(|name, _| !names.contains(name.as_str()));
    }

    /// Returns whether the API names destinations of a tenant, and can have checked them with another plan: this node
    /// lacks the plan, or the plan has a record, which can change at the same moment as the tenant's.
    ///
    /// Other exposures come from an edit of a file or from an earlier version, and their destinations may need the key.
    pub(crate) fn withholds_headers(&self, tenant: Option<&TenantId>) -> bool {
        let names_destinations = |(name, layer): NamedLayer<'_>| {
            name.is_from_operator_api() && layer.entry(DESTINATIONS).is_some()
        };
        (self.layers.has_plan_record(tenant)
            || tenant.is_some_and(|it| self.lacks_selected_plan(it)))
            && self.layers.named(tenant).any(names_destinations)
    }

    /// Returns the settings of a tenant, including the headers that are withheld.
    pub(crate) fn with_all_headers(&self, tenant: &TenantId) -> Arc<TenantConfig> {
        let mut layers = self.layers.of(Some(tenant));
        let may_lack_some =
            self.withholds_headers(Some(tenant)) && layers.any(|it| it.entry(HEADERS).is_some());
        // Merging cannot fail, because each layer was checked when it was created.
        let merge = || self.document_with_all_headers(Some(tenant)).ok().expected();
        match may_lack_some.then(merge).flatten() {
            Some(document) => Arc::new(document.into()),
            None => Arc::clone(self.for_tenant(tenant)),
        }
    }

    /// Returns whether the API has selected a plan that this node lacks, so that another one applies here.
    fn lacks_selected_plan(&self, tenant: &TenantId) -> bool {
        let operator = self.layers.by_operator.get(tenant);
        let selected = operator.and_then(|operator| operator.layer.as_ref()?.plan.as_deref());
        selected.is_some_and(|plan| !plan.is_empty() && !self.layers.has_plan(plan))
    }
}

impl Exposure<'_> {
    fn has(&self, origin: &Origin, header: &Header<'_>) -> bool {
        let is_same = |own: &Header<'_>| {
            own.name.eq_ignore_ascii_case(header.name) && own.value == header.value
        };
        self.server.origin == *origin && self.headers.iter().any(is_same)
    }

    /// Describes the exposure without the headers' values, and without the URL, which may be a secret.
    fn problem(&self, verb: &str, conjunction: &str) -> Problem {
        let named = self.headers.iter().map(|header| {
            let source = match header.set_by {
                LayerName::Everyone => r#""*""#.to_owned(),
                LayerName::Plan | LayerName::StoredPlan => "the plan".to_owned(),
                LayerName::Tenant => "the tenant's entry".to_owned(),
                other => other.to_string(),
            };
            format!("{} from {source}", header.name)
        });
        let named = Vec::from_iter(named).join(", ");
        let (noun, them) = match self.headers.len() {
            1 => ("header", "it"),
            _ => ("headers", "them"),
        };
        let all = |value: Value| {
            let names = self.headers.iter().map(|header| header.name.to_owned());
            Value::from(Map::from_iter(names.map(|name| (name, value.clone()))))
        };
        let key = HEADERS.join(".");
        let advice = if self.server.named_by.0.is_from_operator_api() {
            format!(
                "only the API names this server. To drop {them}, also set {key} to {}. To send {them} on \
                 purpose, set that to {} with a name from overrides.secrets",
                all("".into()),
                all(serde_json::json!({"secret": "NAME"}))
            )
        } else {
            format!(
                "no weaker layer names this server. To drop {them}, add {key}: {} here. To send {them} on \
                 purpose, repeat {them} here",
                all(Value::Null)
            )
        };
        let message = format!("{verb} the inherited {noun} {named}, {conjunction} {advice}");
        Problem::new(&self.server.path, message)
    }
}

/// Returns the headers in force that reach a server that only layers stronger than their own name. `config` is
/// the result of `layers`.
fn exposures<'a>(layers: &[NamedLayer<'a>], config: &'a TenantConfig) -> Vec<Exposure<'a>> {
    let keys = config.remote_write_headers.iter();
    let keys = keys.filter(|(name, _)| is_key(name));
    let headers = Vec::from_iter(keys.filter_map(|(name, value)| {
        let (set_by, _) = deciding_layer(layers, name)?;
        Some(Header {
            name,
            value,
            set_by,
        })
    }));
    let may_expose = |(name, layer): &NamedLayer<'_>| {
        *name >= LayerName::Plan && layer.entry(DESTINATIONS).is_some()
    };
    // Most tenants end here, before any list is decoded.
    if headers.is_empty() || !layers.iter().any(may_expose) {
        return Vec::new();
    }
    let in_force = config.remote_write.iter().flat_map(origins);
    let mut in_force = Vec::from_iter(in_force.map(|(_, origin)| origin));
    let named = Vec::from_iter(layers.iter().copied().flat_map(servers));
    // The layers for all tenants are written together. If they name no server, their headers are for the plans'.
    let common = named.first().map_or(LayerName::Plan, |it| it.named_by.0);
    let common = common.clamp(LayerName::Everyone, LayerName::Plan);
    let of_entry = named.iter().filter(|it| it.named_by.0 == LayerName::Tenant);
    let of_entry = Vec::from_iter(of_entry.map(|it| it.origin.clone()));
    let mut found = Vec::new();
    for server in named {
        let is_first_naming = in_force.contains(&server.origin);
        in_force.retain(|origin| *origin != server.origin);
        let mut headers = headers.clone();
        // A stored plan is weaker than the tenant's entry, but must not get the keys of that file either.
        let is_foreign =
            server.named_by.0 == LayerName::StoredPlan && !of_entry.contains(&server.origin);
        headers.retain(|header| {
            header.set_by.max(common) < server.named_by.0
                || (is_foreign && header.set_by == LayerName::Tenant)
        });
        if is_first_naming && !headers.is_empty() {
            found.push(Exposure { server, headers });
        }
    }
    found
}

/// Finds headers that the API still drops although the tenant is back at the destinations that they are for.
fn dropped_without_reason<'a>(layers: &[NamedLayer<'a>]) -> Vec<(NamedLayer<'a>, Problem)> {
    let Some(operator) = operator_layer(layers) else {
        return Vec::new();
    };
    let block = operator.1.node().get_path(HEADERS);
    let entries = block.map_or(&[][..], Node::entries).iter();
    let (dropped, set): (Vec<_>, Vec<_>) = entries.partition(|entry| entry.value().to_json() == "");
    let set = BTreeSet::from_iter(set.iter().map(|entry| entry.key().to_lowercase()));
    let files = layers.iter().copied();
    let files = Vec::from_iter(files.filter(|(name, _)| *name < LayerName::Operator));
    let is_needed = |name: &&str| {
        let replaces_destinations = |above: LayerName| {
            let mut stronger = layers.iter().filter(|(name, _)| *name > above);
            stronger.any(|(_, layer)| layer.entry(DESTINATIONS).is_some())
        };
        is_key(name)
            && !set.contains(&name.to_lowercase())
            && deciding_layer(&files, name).is_some_and(|(layer, _)| !replaces_destinations(layer))
    };
    let message = "is empty, so the destinations in the files do not get this header; unset it if they need it";
    let names = dropped.iter().map(|entry| entry.key()).filter(is_needed);
    let paths = names.map(|name| format!("{}.{name}", HEADERS.join(".")));
    paths
        .map(|path| (operator, Problem::new(path, message)))
        .collect()
}

/// Returns the servers that a layer names.
fn servers(named_by: NamedLayer<'_>) -> Vec<Server<'_>> {
    let list = named_by.1.node().get_path(DESTINATIONS);
    let list = list.and_then(|list| settings::decode::<Vec<EndpointConfig>>(list).ok());
    let mut found = Vec::new();
    for (index, endpoint) in list.iter().flatten().enumerate() {
        found.extend(origins(endpoint).map(|(key, origin)| Server {
            origin,
            named_by,
            path: format!("{}[{index}].{key}", DESTINATIONS.join(".")),
        }));
    }
    found
}

/// Returns the servers that see the headers of a destination's requests, each with its key.
///
/// A proxy counts also for `https`, because the same destination can tell spanmill to trust the proxy's
/// certificate. Requests for tokens have none of these headers, and redirects are never followed.
fn origins(endpoint: &EndpointConfig) -> impl Iterator<Item = (&'static str, Origin)> {
    let urls = [("url", &endpoint.url), ("proxy_url", &endpoint.proxy_url)].into_iter();
    urls.filter_map(|(key, url)| Some((key, Url::parse(url.expose()).ok()?.origin())))
}

/// Returns the strongest layer that has a header in any letter case, and its block of headers.
fn deciding_layer<'a>(layers: &[NamedLayer<'a>], header: &str) -> Option<(LayerName, &'a Node)> {
    layers.iter().rev().find_map(|&(name, layer)| {
        let block = layer.node().get_path(HEADERS)?;
        let mut entries = block.entries().iter();
        let has_it = entries.any(|entry| entry.key().eq_ignore_ascii_case(header));
        has_it.then_some((name, block))
    })
}

fn operator_layer<'a>(layers: &[NamedLayer<'a>]) -> Option<NamedLayer<'a>> {
    let mut layers = layers.iter().copied();
    layers.find(|(name, _)| *name == LayerName::Operator)
}

/// Returns whether a header may have a key.
fn is_key(name: &str) -> bool {
    !name.eq_ignore_ascii_case(ORG_ID)
}
