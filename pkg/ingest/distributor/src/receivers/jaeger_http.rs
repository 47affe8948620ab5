//! The receiver for Jaeger's Thrift over HTTP, in the binary encoding.

use http::request::Parts;
use server::{DeclaredRouter, Route};

use super::converting_http::ConvertingHttpReceiver;
use super::intake::Format;
use super::{BodyLimits, content_type, media_type, writer_route};
use crate::Distributor;
use crate::config::ThriftHttpConfig;
use crate::conversion::jaeger;
use crate::error::ReceiveError;
use crate::metrics::Receiver;

const PATH: &str = "/api/traces";

impl Distributor {
    /// Declares the routes of Jaeger's HTTP port.
    pub fn declared_jaeger_http_routes() -> Vec<Route> {
        vec![writer_route(PATH)]
    }

    /// Returns the routes of Jaeger's HTTP port: `POST /api/traces`.
    pub fn jaeger_http_router(&self, config: &ThriftHttpConfig) -> DeclaredRouter {
        let receiver = ConvertingHttpReceiver {
            distributor: self.clone(),
            receiver: Receiver::JaegerThriftHttp,
            paths: &[PATH],
            body: BodyLimits {
                max_bytes: config.max_body_bytes(),
                read_timeout: config.body_read_timeout(),
            },
            choose_conversion: Box::new(choose_conversion),
        };
        receiver.router(&config.cors)
    }
}

fn choose_conversion(parts: &Parts) -> Result<Format, ReceiveError> {
    match media_type(&parts.headers).as_str() {
        "application/x-thrift" | "application/vnd.apache.thrift.binary" => Ok(Format::Converted(
            "Jaeger Thrift",
            Box::new(|body, _| jaeger::batch(body)),
        )),
        _ => Err(ReceiveError::UnsupportedMediaType {
            accepted: "application/x-thrift, application/vnd.apache.thrift.binary",
            content_type: content_type(&parts.headers),
        }),
    }
}
