//! The two roles of an instance. The home, the tenant's leader, has its series, and a helper has only increments.
//! A change of the role replaces the registry. [`Homes`](crate::Homes) decides when.

mod handle;

use std::sync::atomic::{AtomicI64, AtomicU64};

use parking_lot::Mutex;
use registry::Registry;
use streams::Positions;

pub(super) use self::handle::RoleHandle;
use super::Instance;

/// A role with the data that ends with it.
#[derive(Debug)]
pub(super) enum Role {
    Home(Home),
    Helper(Helper),
}

/// Times are in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct Home {
    /// The time of the takeover; 0 outside a cluster.
    since_ms: i64,
    /// The time of the last copy that another generator has confirmed. The response to each push tells it.
    copied_ms: AtomicI64,
    pub(super) records: Mutex<CountedRecords>,
}

/// How far the tenant's records from Kafka are in its series.
#[derive(Debug, Default)]
pub(super) struct CountedRecords {
    pub(super) positions: Positions,
    /// The time up to which all are counted, in milliseconds since the Unix epoch; 0 while the tenant has a position in
    /// a stream for which tenants no longer wait, or producers may be late.
    pub(super) complete_ms: i64,
}

/// The registry's update counter and its number of label sets, when increments were last taken.
#[derive(Debug, Default)]
pub(super) struct Helper {
    taken_updates: AtomicU64,
    taken_label_sets: AtomicU64,
}

/// The counters to which pushes add in either role.
#[derive(Debug, Default)]
pub(super) struct PushCounters {
    /// Spans that are in no copy and in no increments yet.
    uncopied_spans: AtomicU64,
    /// The CPU time of pushes and of merging increments, in nanoseconds.
    busy_nanos: AtomicU64,
}

impl Role {
    /// Returns the role of an instance that starts with this registry.
    pub(super) fn first(registry: &Registry) -> Self {
        match registry.holds_increments() {
            true => Self::Helper(Helper::default()),
            false => Self::Home(Home::default()),
        }
    }
}

impl Instance {
    /// Returns whether it has the tenant's series. That is always so outside a cluster.
    pub(crate) fn is_home(&self) -> bool {
        matches!(**self.role.load(), Role::Home(_))
    }

    pub(crate) fn role(&self) -> RoleHandle<'_> {
        RoleHandle(self)
    }

    /// Runs an operation on the positions in Kafka. Returns `None` for a helper, which has none.
    pub(crate) fn with_positions<T>(&self, run: impl FnOnce(&mut Positions) -> T) -> Option<T> {
        self.with_home(|home| run(&mut home.records.lock().positions))
    }

    /// Returns whether the tenant has records from Kafka, which readers repeat after the cut of a restored state.
    pub(super) fn has_positions(&self) -> bool {
        self.with_positions(|it| it.is_empty()) == Some(false)
    }

    pub(super) fn with_home<T>(&self, run: impl FnOnce(&Home) -> T) -> Option<T> {
        match &**self.role.load() {
            Role::Home(home) => Some(run(home)),
            Role::Helper(_) => None,
        }
    }

    fn with_helper<T>(&self, run: impl FnOnce(&Helper) -> T) -> Option<T> {
        match &**self.role.load() {
            Role::Home(_) => None,
            Role::Helper(helper) => Some(run(helper)),
        }
    }
}
