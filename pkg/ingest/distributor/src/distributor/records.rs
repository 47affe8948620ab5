//! Validates and accounts for records from Kafka. Rate limits and forwarders do not apply to them, because a record
//! can be read more than once.

use std::borrow::Cow;

use model::TenantId;
use otlp::WireError;
use otlp::truncate_attributes::truncate_attributes;
use otlp::validate::{self, SpanRejection};
use strum::VariantArray;

use super::Distributor;
use crate::metrics::Receiver;

impl Distributor {
    /// Returns the length to which a tenant's attributes are truncated.
    pub fn max_attribute_bytes(&self, tenant: &TenantId) -> usize {
        self.limits
            .max_attribute_bytes(&self.limits.tenant_config(tenant).ingestion)
    }

    /// Returns the valid spans of a record with their number. Only its first reading counts the others as rejected.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the record is no OTLP request.
    pub fn check_record<'a>(
        &self,
        tenant: &TenantId,
        request: &'a [u8],
        max_attribute_bytes: usize,
        is_first_reading: bool,
    ) -> Result<(Cow<'a, [u8]>, u64), WireError> {
        let checked = validate::check(request)?;
        let rejected = checked.rejected.total();
        if rejected > 0 && is_first_reading {
            let metrics = self.metrics.for_tenant(tenant);
            metrics.received(rejected, 0);
            for reason in SpanRejection::VARIANTS {
                metrics.rejected((*reason).into(), checked.rejected.count(*reason));
            }
            self.metrics
                .count_receiver_spans(Receiver::Kafka, 0, rejected);
        }
        let mut request = checked.rewritten.map_or(Cow::Borrowed(request), Cow::Owned);
        if checked.longest_attribute > max_attribute_bytes
            // An error is ignored here: the generator counts it when it reads the spans.
            && let Ok(Some(shorter)) = truncate_attributes(&request, max_attribute_bytes)
        {
            if is_first_reading {
                self.metrics
                    .for_tenant(tenant)
                    .truncated(shorter.attributes);
            }
            request = Cow::Owned(shorter.request);
        }
        Ok((request, checked.spans - rejected))
    }

    /// Adds records to the tenant's metrics and usage, once its home has counted them.
    pub fn count_records(&self, tenant: &TenantId, request: &[u8], spans: u64) {
        let metrics = self.metrics.for_tenant(tenant);
        metrics.received(spans, request.len());
        metrics.pushed(spans);
        self.metrics.count_receiver_spans(Receiver::Kafka, spans, 0);
        self.usage.received(tenant, request);
    }
}
