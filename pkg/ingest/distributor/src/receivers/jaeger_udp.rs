//! The receiver for Jaeger's Thrift over UDP, the protocol of the Jaeger agent.

use std::time::Instant;

use http::HeaderMap;
use model::{Push, PushOutcome, TenantId};
use server::{BodyError, Datagram, RequestMemory};

use super::{conversion_error, convert_request};
use crate::Distributor;
use crate::conversion::{ThriftEncoding, jaeger};
use crate::error::ReceiveError;
use crate::metrics::Receiver;

impl Distributor {
    /// Receives one datagram. As UDP has no responses, errors are only counted and logged.
    ///
    /// A datagram has no tenant id, so that all are rejected with `multitenancy_enabled`.
    ///
    /// Not cancel-safe: the spans of a dropped datagram may have been applied all the same.
    pub async fn jaeger_datagram(&self, encoding: ThriftEncoding, datagram: Datagram) {
        let started = Instant::now();
        let (result, tenant) = match self.tenancy.tenant(&HeaderMap::new()) {
            Ok(tenant) => (
                self.receive_datagram(tenant.clone(), encoding, datagram)
                    .await,
                Some(tenant),
            ),
            Err(error) => (Err(error.into()), None),
        };
        self.count_request(receiver(encoding), tenant.as_ref(), &result, started);
    }

    async fn receive_datagram(
        &self,
        tenant: TenantId,
        encoding: ThriftEncoding,
        datagram: Datagram,
    ) -> Result<PushOutcome, ReceiveError> {
        let datagram = match datagram {
            Datagram::Whole(bytes) => bytes,
            Datagram::TooLarge { limit } => return Err(BodyError::TooLarge { limit }.into()),
        };
        let memory = RequestMemory::default();
        self.reserve_memory(&tenant, datagram.len(), &memory)
            .map_err(BodyError::from)?;
        let convert = move |bytes: &[u8]| jaeger::datagram(encoding, bytes);
        let to_error = conversion_error("Jaeger Thrift");
        let request = convert_request(datagram, &memory, convert, to_error).await?;
        let push = Push {
            tenant,
            request: request.into(),
            skip_metrics: false,
        };
        self.push_from(receiver(encoding), push, memory).await
    }
}

fn receiver(encoding: ThriftEncoding) -> Receiver {
    match encoding {
        ThriftEncoding::Compact => Receiver::JaegerThriftCompact,
        ThriftEncoding::Binary => Receiver::JaegerThriftBinary,
    }
}
