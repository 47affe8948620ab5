//! Interns the columns of schemas. Nearly all tenants have the same metrics, and the names and bounds of their series
//! would take more memory than the values of a small tenant.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};
use std::sync::{Arc, LazyLock, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::{Column, Metric};

static COLUMNS: LazyLock<Interner> = LazyLock::new(Interner::default);

#[derive(Debug, Default)]
struct Interner {
    /// Random keys, because tenants choose names and bounds.
    keys: RandomState,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    by_hash: HashMap<u64, Weak<[Column]>>,
    /// The number of entries at which those without a schema are removed.
    sweep_at: usize,
}

/// Returns the columns of a schema with these metrics. `lay_out` creates them if there is no such schema.
pub(super) fn get_or_lay_out(
    metrics: Vec<Metric>,
    lay_out: fn(Vec<Metric>) -> Vec<Column>,
) -> Arc<[Column]> {
    COLUMNS.get_or_lay_out(metrics, lay_out)
}

impl Interner {
    fn get_or_lay_out(
        &self,
        metrics: Vec<Metric>,
        lay_out: fn(Vec<Metric>) -> Vec<Column>,
    ) -> Arc<[Column]> {
        let hash = self.hash(&metrics);
        let found = self.known.lock().by_hash.get(&hash).and_then(Weak::upgrade);
        if let Some(columns) = found
            && columns.iter().map(|column| &column.metric).eq(&metrics)
        {
            return columns;
        }
        let columns: Arc<[Column]> = lay_out(metrics).into();
        let mut known = self.known.lock();
        if known.by_hash.len() >= known.sweep_at {
            known.by_hash.retain(|_, it| it.strong_count() > 0);
            known.sweep_at = 2 * known.by_hash.len();
        }
        known.by_hash.insert(hash, Arc::downgrade(&columns));
        columns
    }

    fn hash(&self, metrics: &[Metric]) -> u64 {
        let mut hasher = self.keys.build_hasher();
        for metric in metrics {
            (&metric.name, metric.help, metric.unit, metric.sparse).hash(&mut hasher);
            std::mem::discriminant(&metric.kind).hash(&mut hasher);
            metric.kind.native_buckets().hash(&mut hasher);
            // The bits, because 0 and -0 are equal, but have different labels.
            for bound in metric.kind.bounds().unwrap_or_default() {
                bound.to_bits().hash(&mut hasher);
            }
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{MetricKind, Schema};

    fn columns(interner: &Interner, bound: f64) -> Arc<[Column]> {
        let metric = Metric {
            name: "latency".to_owned(),
            help: "",
            unit: "",
            kind: MetricKind::ClassicHistogram {
                bounds: vec![bound],
            },
            sparse: false,
        };
        interner.get_or_lay_out(vec![metric], Schema::lay_out)
    }

    #[test]
    fn only_the_same_metrics_share_columns() {
        let interner = Interner::default();
        let [zero, negative, again] = [0.0, -0.0, 0.0].map(|bound| columns(&interner, bound));
        assert!(Arc::ptr_eq(&zero, &again));
        assert_eq!([&zero[0].le[0], &negative[0].le[0]], ["0", "-0"]);
    }

    #[test]
    fn columns_without_a_schema_are_forgotten() {
        let interner = Interner::default();
        let kept = columns(&interner, 0.5);
        for bound in 0..1_000 {
            columns(&interner, bound.into());
        }
        assert_eq!(interner.known.lock().by_hash.len(), 2);
        assert!(Arc::ptr_eq(&kept, &columns(&interner, 0.5)));
    }
}
