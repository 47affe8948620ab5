//! The receiver for Jaeger's Thrift over UDP, the protocol of the Jaeger agent.

use server::{Admitted, Datagram, TenantError};

use super::intake::{Format, Incoming};
use crate::Distributor;
use crate::conversion::{ThriftEncoding, jaeger};
use crate::metrics::Receiver;

impl Distributor {
    /// Receives one datagram. As UDP has no responses, errors are only counted and logged.
    ///
    /// Not cancel-safe: the spans of a dropped datagram may have been applied all the same.
    pub async fn jaeger_datagram(
        &self,
        admitted: Result<Admitted, TenantError>,
        encoding: ThriftEncoding,
        datagram: Datagram,
    ) {
        let convert = move |bytes: &[u8], _: &[String]| jaeger::datagram(encoding, bytes);
        let format = Format::Converted("Jaeger Thrift", Box::new(convert));
        let incoming = Incoming::datagram(admitted, datagram);
        let _counted = self.receive(receiver(encoding), incoming, Ok(format)).await;
    }
}

fn receiver(encoding: ThriftEncoding) -> Receiver {
    match encoding {
        ThriftEncoding::Compact => Receiver::JaegerThriftCompact,
        ThriftEncoding::Binary => Receiver::JaegerThriftBinary,
    }
}
