//! Reports of states that the code rules out, such as the number of a slot that does not exist.
//!
//! A debug build panics, so that tests fail. A release build counts and logs the place, and the
//! caller skips its work, because a panic would affect all tenants.

use std::panic::Location;
use std::sync::LazyLock;

use prometheus_client::metrics::counter::Counter;

use crate::MetricsRegistry;

static BROKEN: LazyLock<Counter> = LazyLock::new(Counter::default);

/// A value that is missing only if spanmill has a bug. Input, files and other nodes must not be
/// able to cause that.
pub trait Expected {
    /// Returns the value unchanged, and calls [`broken_invariant`] if it is missing.
    #[must_use]
    #[track_caller]
    fn expected(self) -> Self;
}

impl<T> Expected for Option<T> {
    #[inline(always)]
    fn expected(self) -> Self {
        if self.is_none() {
            broken_invariant();
        }
        self
    }
}

/// Reports that the caller has reached a state that the code rules out.
///
/// # Panics
///
/// In debug builds.
#[cold]
#[track_caller]
pub fn broken_invariant() {
    let place = Location::caller();
    let count = BROKEN.inc() + 1;
    // The place may be on the path of every span.
    if count.is_power_of_two() {
        tracing::error!(%place, count, "an invariant is broken and data may be lost; please report this bug");
    }
    debug_assert!(false, "broken invariant at {place}");
}

/// Adds the counter `spanmill_broken_invariants_total`.
pub fn register_invariant_counter(registry: &mut MetricsRegistry) {
    let help = "States that the code rules out. Each is a bug, and the log names its place";
    registry.register("broken_invariants", help, BROKEN.clone());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{encode_metrics, new_metrics_registry};

    #[test]
    fn missing_value_is_counted_and_panics_with_its_place_in_debug_builds() {
        let mut registry = new_metrics_registry();
        register_invariant_counter(&mut registry);
        assert_eq!(Some(1).expected(), Some(1));
        assert!(encode_metrics(&registry).contains("spanmill_broken_invariants_total 0\n"));

        let (line, result) = (line!(), std::panic::catch_unwind(|| None::<u8>.expected()));
        assert!(encode_metrics(&registry).contains("spanmill_broken_invariants_total 1\n"));
        assert_eq!(result.is_err(), cfg!(debug_assertions));
        if let Err(panic) = result {
            let message = panic.downcast::<String>().unwrap();
            assert!(
                message.contains(&format!("invariant.rs:{line}:")),
                "{message}"
            );
        }
    }
}
