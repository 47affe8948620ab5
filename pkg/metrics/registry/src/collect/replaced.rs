//! Finds the series of an info metric that a newer series of the same process has replaced, as after a deploy. A join in
//! PromQL needs one series for each process. See docs/concepts/span-metrics.md#target-info.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use parking_lot::Mutex;

use crate::tables::Tables;
use crate::walk::Walk;

/// The least time in milliseconds for which only the newer series must have got spans. SDKs export every five seconds.
const LEAST_ALONE_MS: i64 = 20_000;

/// The last and the first span of a series, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Life {
    updated_ms: i64,
    started_ms: i64,
}

impl Life {
    /// Returns whether this series has replaced another one.
    ///
    /// Only a newer series can. So if a quiet series ends by mistake, it returns as the newer one, and then stays.
    fn replaces(self, old: Self) -> bool {
        let together_ms = old.updated_ms.saturating_sub(self.started_ms).max(0);
        let alone_since_ms = old.updated_ms.max(self.started_ms);
        // The longer both have got spans, the more likely a silence is only a pause.
        let needed_ms = together_ms.saturating_mul(2).saturating_add(LEAST_ALONE_MS);
        self.started_ms > old.started_ms
            && self.updated_ms.saturating_sub(alone_since_ms) >= needed_ms
    }
}

/// Returns the replaced label sets of a table, by table and slot.
pub(super) fn find(tables: &Mutex<Tables>, index: usize) -> Vec<(usize, u32)> {
    let (mut lives, mut latest) = (Vec::new(), HashMap::<u64, Life>::new());
    let mut walk = Walk::new(tables, index);
    while let Some((table, numbers)) = walk.next_slots()
        && let names @ [required, ..] = table.schema.process_labels
    {
        let slots = table.slots.active(numbers);
        for slot in slots.filter(|slot| slot.labels().get(required).is_some()) {
            let mut hasher = DefaultHasher::new();
            for name in names {
                slot.labels().get(name).hash(&mut hasher);
            }
            let process = hasher.finish();
            let life = Life {
                updated_ms: slot.head.updated_ms,
                started_ms: slot.head.started_ms,
            };
            let latest = latest.entry(process).or_insert(life);
            *latest = life.max(*latest);
            lives.push((slot.number, process, life));
        }
    }
    drop(walk);
    lives.retain(|(_, process, life)| latest.get(process).is_some_and(|it| it.replaces(*life)));
    lives.iter().map(|(number, ..)| (index, *number)).collect()
}
