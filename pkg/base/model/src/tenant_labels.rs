//! Tenant labels: the labels that keep tenants apart at a destination. See docs/operators/tenant-label.md.
//!
//! Every label set passes [`TenantLabels::protect`] on its way to the spool or to a scraper, so it does not matter
//! which processor, node or version has made it.

use std::collections::BTreeMap;

use crate::{LabelSet, LabelSetBuf, TenantId};

/// The label that the list of scrape targets gives to each tenant.
pub const TARGET_LABEL: &str = "tenant";

/// The prefix that Prometheus gives to a label that conflicts with one of the target.
pub const EXPORTED: &str = "exported_";

/// The labels that identify one tenant, which its series cannot replace.
#[derive(Clone, Debug, Default)]
pub struct TenantLabels {
    id: String,
    /// The tenant labels that are external labels, with their values.
    external: BTreeMap<String, String>,
    /// The label that a scraper adds, unless it is also an external one.
    of_target: Option<String>,
}

impl TenantLabels {
    /// Finds them among external labels: those with the id, as from `inject_tenant_id_as`, and with several tenants
    /// the one named `tenant`.
    pub fn new(tenant: &TenantId, external_labels: &[(String, String)]) -> Self {
        let id = tenant.as_str().to_owned();
        let external = external_labels.iter().filter(|(name, value)| {
            *value == id
                || (name == TARGET_LABEL && !value.is_empty() && *tenant != TenantId::single())
        });
        Self {
            external: external.cloned().collect(),
            id,
            of_target: None,
        }
    }

    /// Adds the label in which a scraper stores the id. It wins over an external label with another value.
    #[must_use]
    pub fn with_target_label(mut self, name: Option<String>) -> Self {
        self.of_target = name.filter(|name| self.external.get(name) != Some(&self.id));
        if let Some(name) = &self.of_target {
            self.external.remove(name);
        }
        self
    }

    /// Returns those that are external labels, with their values.
    pub fn external(&self) -> &BTreeMap<String, String> {
        &self.external
    }

    /// Returns a label set in which labels that would replace a tenant label have the prefix `exported_`.
    pub fn protect<'a>(&self, labels: LabelSet<'a>, buffer: &'a mut LabelSetBuf) -> LabelSet<'a> {
        let is_replaced = |(name, value): &(&String, &String)| {
            labels.get(name).is_some_and(|it| it != value.as_str())
        };
        let replaced: Vec<_> = self.external.iter().filter(is_replaced).collect();
        // The registry does not know the target's label, so it has not added up series that differ only in
        // that. They have to stay different: the label moves even if it has the id, and `exported_tenant` makes
        // room even in a series without `tenant`.
        let vacated = || {
            replaced
                .iter()
                .map(|(name, _)| *name)
                .chain(&self.of_target)
        };
        let has_to_move = |name: &str| vacated().any(|it| is_same_or_exported(name, it));
        if vacated().next().is_none() || !labels.iter().any(|(name, _)| has_to_move(name)) {
            return labels;
        }
        buffer.clear();
        for (name, value) in labels {
            if has_to_move(name) {
                buffer.push(&self.exported(name), value);
            } else {
                buffer.push(name, value);
            }
        }
        for (name, value) in &self.external {
            buffer.push(name, value);
        }
        buffer.finish()
    }

    fn exported(&self, name: &str) -> String {
        let mut name = format!("{EXPORTED}{name}");
        while self.external.contains_key(&name) || self.of_target.as_ref() == Some(&name) {
            name.insert_str(0, EXPORTED);
        }
        name
    }
}

/// Returns whether a name is `label` after any number of prefixes.
fn is_same_or_exported(name: &str, label: &str) -> bool {
    let prefix = name.strip_suffix(label);
    prefix.is_some_and(|prefix| prefix.trim_start_matches(EXPORTED).is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    type Map = BTreeMap<String, String>;

    const NAME: &str = "(exported_){0,2}(tenant|org)|__tenant|subtenant";

    fn labels(name: &'static str) -> impl Strategy<Value = Map> {
        prop::collection::btree_map(name, "acme|globex", 0..3)
    }

    /// Returns the labels of both; those of `over` win.
    fn overlay(under: &Map, over: &Map) -> Map {
        under.clone().into_iter().chain(over.clone()).collect()
    }

    /// Returns what a Prometheus with `honor_labels` stores of a series of acme.
    fn stored(series: &Map, external: &Map, target: &Map) -> Map {
        let tenant = TenantId::parse("acme").unwrap();
        let tenant_labels = TenantLabels::new(&tenant, &Vec::from_iter(external.clone()))
            .with_target_label(target.keys().next().cloned());
        let (mut input, mut output) = (LabelSetBuf::new(), LabelSetBuf::new());
        for (name, value) in series {
            input.push(name, value);
        }
        let sent = tenant_labels.protect(input.finish(), &mut output).iter();
        let sent = sent.map(|(name, value)| (name.to_owned(), value.to_owned()));
        overlay(target, &sent.collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// forall series: they are stored with the tenant's id, and otherwise as a plain model says.
        #[test]
        fn series_keep_their_tenant_and_all_their_values(
            all in prop::collection::vec(labels(NAME), 30),
            external in labels("tenant|org|zone"),
            target in prop::collection::btree_map("tenant", "acme", 0..2),
        ) {
            let mut ids = overlay(&external, &target);
            ids.retain(|name, value| name == "tenant" || value == "acme");
            for own in &all {
                let series = overlay(&external, own);
                let mut want = ids.clone();
                for (name, value) in &series {
                    let base = name.trim_start_matches(EXPORTED);
                    let has_id = |labels: &Map| labels.get(base) == ids.get(base);
                    let stays = !ids.contains_key(base) || (has_id(&external) && has_id(&series));
                    let prefix = if stays { "" } else { EXPORTED };
                    want.insert(format!("{prefix}{name}"), value.clone());
                }
                let got = stored(&series, &external, &target);
                prop_assert_eq!(&overlay(&got, &ids), &got);
                prop_assert_eq!(got, want);
            }
        }

        /// forall series of a target: different ones stay different, so no count is lost.
        #[test]
        fn label_of_a_target_makes_no_series_equal(all in prop::collection::btree_set(labels(NAME), 0..30)) {
            let target = Map::from([("tenant".to_owned(), "acme".to_owned())]);
            let mut seen = BTreeMap::new();
            for series in &all {
                prop_assert_eq!(seen.insert(stored(series, &Map::new(), &target), series), None);
            }
        }
    }
}
