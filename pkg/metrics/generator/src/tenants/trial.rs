//! Trials: attaches a [`Shadow`] to a tenant's instance for a while, so that it reads the tenant's pushes.

use std::sync::Arc;

use overrides::{Processor, Processors, TenantConfig};
use registry::{Counts, Survey};

use crate::dry_run::processor_estimate::{
    AddedSeries, ProcessorEstimateError, Shadow, TrialResult, estimate_from_series, with_processors,
};
use crate::tenants::instance::Instance;

/// How the series of a disabled processor can be estimated.
#[derive(Debug)]
pub enum ProcessorEstimate {
    /// The number follows from the existing series.
    Known(AddedSeries),
    /// A trial has started, because the number does not follow from the existing series.
    Trial(Trial),
}

/// A running trial of a processor. Dropping it ends the trial.
#[derive(Debug)]
pub struct Trial {
    instance: Arc<Instance>,
    shadow: Arc<Shadow>,
    spans_before: u64,
}

impl ProcessorEstimate {
    /// Estimates what a processor would add for a tenant, or starts a trial of it.
    pub(crate) fn of(
        instance: Arc<Instance>,
        processor: Processor,
    ) -> Result<Self, ProcessorEstimateError> {
        match estimate_from_series(&instance.aggregator(), processor)? {
            Some(known) => Ok(Self::Known(known)),
            None => {
                let config = with_processors(&instance.config(), Processors::from([processor]));
                Trial::start(instance, &config, None).map(Self::Trial)
            }
        }
    }
}

impl Trial {
    pub(crate) fn start(
        instance: Arc<Instance>,
        tried: &TenantConfig,
        control: Option<&TenantConfig>,
    ) -> Result<Self, ProcessorEstimateError> {
        let (lanes, now_ms) = (instance.max_lanes, instance.clock.unix_millis());
        let shadow = Arc::new(Shadow::new(
            &instance.aggregator(),
            tried,
            control,
            lanes,
            now_ms,
        ));
        let (none, new) = (None::<Arc<Shadow>>, Some(Arc::clone(&shadow)));
        if instance.shadow.compare_and_swap(&none, new).is_some() {
            return Err(ProcessorEstimateError::Busy);
        }
        Ok(Self {
            spans_before: instance.metrics.received().spans,
            instance,
            shadow,
        })
    }

    /// Returns the estimated number of series and label sets so far.
    pub fn so_far(&self) -> Counts {
        self.shadow.registry().stats().demand
    }

    /// Returns the series and labels so far.
    pub fn survey(&self) -> Survey {
        self.shadow.registry().survey(&[])
    }

    /// Ends the trial and returns its result.
    pub fn finish(self) -> TrialResult {
        let spans = self.instance.metrics.received().spans;
        self.end();
        let now_ms = self.instance.clock.unix_millis();
        self.shadow
            .result(spans.saturating_sub(self.spans_before), now_ms)
    }

    /// Takes the shadow from the instance, unless another trial has started since.
    fn end(&self) {
        self.instance.shadow.compare_and_swap(&self.shadow, None);
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        self.end();
    }
}
