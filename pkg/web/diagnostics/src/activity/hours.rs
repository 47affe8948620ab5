//! The last hour of all services of a tenant, or of one of its environments.

use std::collections::HashMap;

use encoding::{FieldError, Fields, put_bytes};

use super::last_hour::LastHour;
use super::registry_reader::TracedRequest;
use super::report::ActivityReport;

/// The most services for which the last hour is kept.
const MAX_SERVICES: usize = 1_000;

/// The last hour, by the name of the service.
#[derive(Debug, Default)]
pub(super) struct Hours(HashMap<Box<str>, LastHour>);

impl Hours {
    /// Adds the rates of a report on the time from `since_ms` on.
    pub(super) fn add(&mut self, report: &ActivityReport, since_ms: i64) {
        for service in &report.services {
            if let Some(hour) = self.of(&service.name) {
                hour.add(since_ms, report.until_ms, &service.requests);
            }
        }
        self.0.retain(|_, hour| !hour.is_over(report.until_ms));
    }

    pub(super) fn add_trace(&mut self, request: &TracedRequest<'_>) {
        if let Some(hour) = self.of(request.service) {
            hour.add_trace(request);
        }
    }

    /// Sets the minutes and the traces of a report.
    pub(super) fn fill(&self, report: &mut ActivityReport) {
        for service in &mut report.services {
            if let Some(hour) = self.0.get(service.name.as_str()) {
                service.minutes = hour.minutes(report.until_ms);
            }
        }
        if let Some(detail) = &mut report.detail {
            let hour = self.0.get(detail.name.as_str());
            detail.traces = hour.map(LastHour::traces).unwrap_or_default();
        }
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        self.0
            .iter()
            .map(|(name, hour)| name.len() + hour.size())
            .sum()
    }

    /// Appends the services, as in docs/internals/formats.md.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut hours: Vec<_> = self.0.iter().collect();
        hours.sort_by_key(|(service, _)| *service);
        for (service, hour) in hours {
            put_bytes(out, service.as_bytes());
            hour.encode(out);
        }
    }

    /// Reads what [`encode`](Self::encode) appended, up to the end.
    pub(super) fn decode(fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        let mut hours = HashMap::new();
        while !fields.is_empty() {
            hours.insert(fields.text()?.into(), LastHour::decode(fields)?);
        }
        Ok(Self(hours))
    }

    fn of(&mut self, service: &str) -> Option<&mut LastHour> {
        if !self.0.contains_key(service) && self.0.len() < MAX_SERVICES {
            self.0.insert(service.into(), LastHour::default());
        }
        self.0.get_mut(service)
    }
}
