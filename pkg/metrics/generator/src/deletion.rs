//! Deletes a tenant from this generator: ends its series and removes its instance and saved state.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use model::TenantId;

use crate::collection::CollectionKind;
use crate::homes::Homes;
use crate::tenants::Tenants;
use crate::tenants::instance::Instance;
use crate::time::{CorrectedTime, WallTime};

/// How often a deletion checks whether the instance is still in use.
const IN_USE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A tenant deletion in progress. While this value exists, the generator rejects the tenant's
/// spans. After it is dropped, the tenant's next span starts a new instance.
///
/// If it is dropped before [`end_series`](Self::end_series), the deletion is canceled and the
/// tenant continues with its old instance.
#[derive(Debug)]
#[must_use = "dropping this cancels the deletion"]
pub struct TenantDeletion {
    tenants: Arc<Tenants>,
    homes: Option<Homes>,
    tenant: TenantId,
    instance: Option<Arc<Instance>>,
    /// When the tenant's next series may have begun on other generators.
    next_life: Option<CorrectedTime>,
}

/// An error for a tenant that cannot be deleted now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantDeletionError {
    /// Another deletion of the tenant is in progress.
    #[error("the tenant is being deleted")]
    InProgress,
    /// A scrape or another operation that reads the tenant's series takes too long.
    #[error("the tenant's series are in use, for example by a scrape; try again")]
    InUse,
    /// This generator has the tenant's series, but may not write their staleness markers.
    #[error(
        "the generator with the tenant's series reaches no majority of the voters, so it cannot end them; \
         `spanmillctl ring` names the generators that do not answer"
    )]
    NoQuorum,
}

impl TenantDeletion {
    pub(crate) fn begin(
        tenants: Arc<Tenants>,
        homes: Option<Homes>,
        tenant: &TenantId,
    ) -> Result<Self, TenantDeletionError> {
        let instance = tenants.begin_deletion(tenant);
        Ok(Self {
            instance: instance.map_err(|_| TenantDeletionError::InProgress)?,
            tenants,
            homes,
            tenant: tenant.clone(),
            next_life: None,
        })
    }

    /// Makes this a late deletion, which keeps the states that other generators have saved after this time, in
    /// milliseconds since the Unix epoch.
    pub fn keep_states_after(&mut self, wall_ms: u64) {
        let time = WallTime::from_ms(i64::try_from(wall_ms).unwrap_or(i64::MAX));
        self.next_life = Some(time.assume_correct());
    }

    fn deleted_until(&self) -> CorrectedTime {
        let now = self.tenants.corrected_time();
        self.next_life.map_or(now, |time| time.min(now))
    }

    /// Returns the tenant.
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns whether the tenant has an instance whose series have to be ended.
    pub fn has_instance(&self) -> bool {
        self.instance.is_some()
    }

    /// Waits up to `patience` for pushes and scrapes in progress, ends every series with a
    /// staleness marker, and frees the instance's memory. Returns the number of series that ended,
    /// or `None` if there was no instance. Blocks.
    ///
    /// # Errors
    ///
    /// [`TenantDeletionError::InUse`] or [`TenantDeletionError::NoQuorum`]. Then nothing has changed.
    pub fn end_series(&mut self, patience: Duration) -> Result<Option<u64>, TenantDeletionError> {
        let begin = Instant::now();
        if let Some(homes) = &self.homes {
            self.check_quorum()?;
            homes.release_instance(&self.tenant);
        }
        let instance = loop {
            // `begin_deletion` took the instance out of the map, so no new references appear.
            // References that existed before are dropped when their push or scrape ends.
            match self.instance.take().map(Arc::try_unwrap).transpose() {
                Ok(instance) => break instance,
                Err(used) => self.instance = Some(used),
            }
            if begin.elapsed() >= patience {
                return Err(TenantDeletionError::InUse);
            }
            thread::sleep(IN_USE_CHECK_INTERVAL);
            self.check_quorum()?;
        };
        // Only now, because a deletion that is refused must keep the counts.
        if let Some(homes) = &self.homes {
            homes.forget(&self.tenant);
        }
        let Some(instance) = instance else {
            if self.homes.is_some() {
                // A copy may still arrive, and must not be continued.
                self.tenants
                    .note_deletion(&self.tenant, self.deleted_until(), None);
            }
            return Ok(None);
        };
        instance.fallback().collect(&self.tenants, true);
        let ended_fallback = instance.fallback().end(&self.tenants);
        // No generator continues these counts, so they need no safe state.
        instance.usage.publish(&instance.usage.take());
        let collected = instance.collect(CollectionKind::Deletion);
        let collected = collected.unwrap_or_default();
        instance.usage.count_samples(collected.unheld);
        let last_sample = Some(instance.collector.last_sample());
        self.tenants
            .note_deletion(&self.tenant, self.deleted_until(), last_sample);
        Ok(Some(collected.ended + ended_fallback))
    }

    /// Rejects the deletion of series without a quorum. Their home may have a successor, so it must not write, and
    /// without them no generator might be able to end the series.
    fn check_quorum(&self) -> Result<(), TenantDeletionError> {
        let Some(homes) = self.homes.as_ref().filter(|homes| !homes.has_quorum()) else {
            return Ok(());
        };
        let is_home = self.instance.as_ref().is_some_and(|it| it.is_home());
        match is_home || homes.has_final_state(&self.tenant) {
            true => Err(TenantDeletionError::NoQuorum),
            false => Ok(()),
        }
    }

    /// Deletes the tenant's recent spans. Blocks.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub fn remove_spans(&self) -> io::Result<()> {
        if let Some(store) = &self.tenants.dependencies.span_store {
            store.delete_tenant(&self.tenant)?;
        }
        Ok(())
    }

    /// Deletes the tenant's saved state. Blocks.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub fn remove_state(&self) -> io::Result<()> {
        match &self.tenants.state_dir {
            Some(state_dir) => state_dir.remove(&self.tenant),
            None => Ok(()),
        }
    }
}

impl Drop for TenantDeletion {
    fn drop(&mut self) {
        let instance = self.instance.take();
        self.tenants.end_deletion(&self.tenant, instance);
    }
}

#[cfg(test)]
mod tests {
    use model::Clock;
    use overrides::TenantConfig;

    use super::*;
    use crate::Generator;
    use crate::tenants::instance::tests::dependencies;
    use crate::time::TenantTime;

    #[test]
    fn late_deletion_keeps_the_states_of_the_next_series() {
        let clock = Clock::manual(9_000_000_000);
        let generator = Generator::new(dependencies(TenantConfig::default(), &clock));
        let (tenants, tenant) = (&generator.tenants, TenantId::parse("acme").unwrap());
        // The second time is from a clock that is ahead.
        for (allowed_ms, want_ms) in [(5_000, 5_000), (60_000, 9_000)] {
            tenants.with_instance(&tenant, |_| ()).unwrap();
            let mut deletion = generator.begin_deletion(&tenant).unwrap();
            deletion.keep_states_after(allowed_ms);
            deletion.end_series(Duration::ZERO).unwrap();
            assert_eq!(tenants.states_deleted_until(&tenant).unwrap().ms(), want_ms);
        }
    }

    #[test]
    fn deletion_covers_exactly_the_states_that_were_saved_before_it() {
        const NOW_MS: i64 = 1_700_000_000_000;
        for (name, wall_ms, sample_ms) in [
            ("the wall clock is behind", NOW_MS - 300_000, NOW_MS),
            ("the wall clock is ahead", NOW_MS + 300_000, NOW_MS),
            ("samples are ahead", NOW_MS, NOW_MS + 300_000),
        ] {
            let clock = Clock::manual(wall_ms.unsigned_abs() * 1_000_000);
            if wall_ms != NOW_MS {
                clock.set_reference(NOW_MS + 60_000);
            }
            let generator = Generator::new(dependencies(TenantConfig::default(), &clock));
            let (tenants, tenant) = (&generator.tenants, TenantId::parse("acme").unwrap());
            let sample = TenantTime::from_ms(sample_ms);
            tenants
                .with_instance(&tenant, |it| it.collector.start_series_after(sample))
                .unwrap();

            let before = tenants.corrected_time();
            let mut deletion = generator.begin_deletion(&tenant).unwrap();
            deletion.end_series(Duration::ZERO).unwrap();
            drop(deletion);
            let after = tenants.corrected_time();

            let until = tenants.states_deleted_until(&tenant).unwrap();
            assert!((before..=after).contains(&until), "{name}: {until:?}");
            let start = tenants.with_instance(&tenant, |it| it.collector.last_sample());
            assert!(start.unwrap() >= sample, "{name}");
        }
    }
}
