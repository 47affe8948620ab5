//! The receiver for Zipkin over HTTP: version 1 in JSON, version 2 in JSON and protobuf.

use http::request::Parts;
use server::{DeclaredRouter, Route};

use super::converting_http::ConvertingHttpReceiver;
use super::intake::Format;
use super::{BodyLimits, content_type, media_type, writer_route};
use crate::Distributor;
use crate::config::ZipkinConfig;
use crate::conversion::zipkin::{self, Options};
use crate::error::ReceiveError;
use crate::metrics::Receiver;

const V1_SPANS: &str = "/api/v1/spans";
const V2_SPANS: &str = "/api/v2/spans";

impl Distributor {
    /// Declares the routes of the Zipkin port.
    pub fn declared_zipkin_routes() -> Vec<Route> {
        [V1_SPANS, V2_SPANS].map(writer_route).into()
    }

    /// Returns the routes of the Zipkin port: POST to the paths for spans of both versions.
    pub fn zipkin_router(&self, config: &ZipkinConfig) -> DeclaredRouter {
        let parse_string_tags = config.parse_string_tags;
        let receiver = ConvertingHttpReceiver {
            distributor: self.clone(),
            receiver: Receiver::Zipkin,
            paths: &[V1_SPANS, V2_SPANS],
            body: BodyLimits {
                max_bytes: config.max_body_bytes(),
                read_timeout: config.body_read_timeout(),
            },
            choose_conversion: Box::new(move |parts| choose_conversion(parts, parse_string_tags)),
        };
        receiver.router(&config.cors)
    }
}

fn choose_conversion(parts: &Parts, parse_string_tags: bool) -> Result<Format, ReceiveError> {
    let is_v1 = parts.uri.path() == V1_SPANS;
    let media_type = media_type(&parts.headers);
    // Any other media type counts as JSON, as in the OpenTelemetry Collector.
    let (format, convert): (_, fn(&[u8], Options<'_>) -> _) = match media_type.as_str() {
        "application/x-thrift" => {
            return Err(ReceiveError::UnsupportedMediaType {
                accepted: "application/json, application/x-protobuf",
                content_type: content_type(&parts.headers),
            });
        }
        _ if is_v1 => ("Zipkin JSON of version 1", zipkin::v1_json),
        "application/x-protobuf" | "application/protobuf" => {
            ("Zipkin protobuf", zipkin::list_of_spans)
        }
        _ => ("Zipkin JSON", zipkin::v2_json),
    };
    let convert = move |body: &[u8], resource_tags: &[String]| {
        let options = Options {
            parse_string_tags,
            resource_tags,
        };
        convert(body, options)
    };
    Ok(Format::Converted(format, Box::new(convert)))
}
