//! Finds the series of an info metric that another series of the same process has replaced, as after a deploy or a
//! rollback. A join in PromQL needs one series for each process. See docs/concepts/span-metrics.md#target-info.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use parking_lot::Mutex;

use crate::tables::Tables;
use crate::walk::Walk;

/// The least time in milliseconds for which only the other series must have got spans. SDKs export every five seconds.
const LEAST_ALONE_MS: i64 = 20_000;

/// The maximum size of [`Tables::replaced`].
const MAX_REMEMBERED: usize = 4_096;

/// The last and the first span of a series, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Life {
    updated_ms: i64,
    started_ms: i64,
}

impl Life {
    /// Returns whether this series has got spans for long enough while another one has not.
    fn replaces(self, other: Self) -> bool {
        let both_since_ms = self.started_ms.max(other.started_ms);
        let together_ms = other.updated_ms.saturating_sub(both_since_ms).max(0);
        let alone_since_ms = other.updated_ms.max(self.started_ms);
        // The longer both have got spans, the more likely a silence is only a pause.
        let needed_ms = together_ms.saturating_mul(2).saturating_add(LEAST_ALONE_MS);
        self.updated_ms.saturating_sub(alone_since_ms) >= needed_ms
    }
}

/// Returns the replaced label sets of a table, by table and slot.
///
/// A quiet series can end by mistake, and then returns as the newer one. It has to stay then, so an older series
/// replaces only one that has not been replaced lately.
pub(super) fn find(tables: &Mutex<Tables>, index: usize, now_ms: i64) -> Vec<(usize, u32)> {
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
    let ends = |&(number, process, life): &(u32, u64, Life)| {
        let latest = latest.get(&process).filter(|it| it.replaces(life))?;
        let mut tables = tables.lock();
        let slots = &tables.get(index)?.slots;
        let key = slots.identity().fingerprint(slots.get(number)?.labels());
        let remembered = &mut tables.replaced;
        let has_room = remembered.len() < MAX_REMEMBERED;
        let is_first_time = has_room && remembered.insert(key, now_ms).is_none();
        (latest.started_ms > life.started_ms || is_first_time).then_some((index, number))
    };
    lives.iter().filter_map(ends).collect()
}
