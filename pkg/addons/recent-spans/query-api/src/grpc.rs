//! Tempo's gRPC services for queries of recent spans: `StreamingQuerier`, which Grafana uses, and `Metrics`.
//!
//! A request becomes the parameters of the same request over HTTP. A stream begins when the result is complete.

pub(crate) mod generator_service;
pub(super) mod messages;
mod requests;
mod streaming;

use bytes::Bytes;
use http::request::Parts;
use prost::Message;
use proto::tempopb;
use server::grpc::call_routes;
use server::{Access, DeclaredRouter, Route};
use tonic::Status;

use self::messages::{METRICS, found_trace, instant_series, summary, time_series};
use self::streaming::{MAX_MESSAGE_BYTES, Messages, Pieces};
use super::error::QueryError;
use super::{ApiRequest, TraceqlApi};

/// The size of a request. Its largest part is the text of the query.
const MAX_REQUEST_BYTES: usize = 1 << 20;

const SEARCH: &str = "/tempopb.StreamingQuerier/Search";
const TAGS: &str = "/tempopb.StreamingQuerier/SearchTags";
const SCOPED_TAGS: &str = "/tempopb.StreamingQuerier/SearchTagsV2";
const TAG_VALUES: &str = "/tempopb.StreamingQuerier/SearchTagValues";
const TYPED_TAG_VALUES: &str = "/tempopb.StreamingQuerier/SearchTagValuesV2";
const STREAMED_RANGE: &str = "/tempopb.StreamingQuerier/MetricsQueryRange";
const STREAMED_INSTANT: &str = "/tempopb.StreamingQuerier/MetricsQueryInstant";
const RANGE: &str = "/tempopb.Metrics/QueryRange";
const SUMMARY: &str = "/tempopb.Metrics/SpanMetricsSummary";

const METHODS: [&str; 9] = [
    SEARCH,
    TAGS,
    SCOPED_TAGS,
    TAG_VALUES,
    TYPED_TAG_VALUES,
    STREAMED_RANGE,
    STREAMED_INSTANT,
    RANGE,
    SUMMARY,
];

impl TraceqlApi {
    /// Declares the services for the port of the HTTP API.
    pub fn declared_grpc_routes() -> Vec<Route> {
        METHODS
            .map(|path| Route::any(path, Access::MultiTenantSpanReader))
            .into()
    }

    /// Returns the services for the port of the HTTP API.
    pub fn grpc_routes(self) -> DeclaredRouter {
        let methods = Self::declared_grpc_routes();
        call_routes(methods, MAX_REQUEST_BYTES, move |parts, body| {
            let api = self.clone();
            async move {
                let messages = match parts.uri.path() {
                    RANGE | SUMMARY => Messages::One(i32::MAX as usize),
                    // Grafana shows only the last message of an instant query.
                    STREAMED_INSTANT => Messages::One(MAX_MESSAGE_BYTES),
                    _ => Messages::Several,
                };
                let result = async { api.call(&parts, body.only_message().await?).await }.await;
                result.map_or_else(Status::into_http, |pieces| pieces.into_response(messages))
            }
        })
    }

    async fn call(&self, parts: &Parts, message: Bytes) -> Result<Pieces, Status> {
        let (mut request, path) = (self.request(parts)?, parts.uri.path());
        request.parameters = match path {
            SEARCH => decode::<tempopb::SearchRequest>(message)?.into(),
            TAGS | SCOPED_TAGS => decode::<tempopb::SearchTagsRequest>(message)?.into(),
            TAG_VALUES | TYPED_TAG_VALUES => {
                decode::<tempopb::SearchTagValuesRequest>(message)?.into()
            }
            STREAMED_RANGE | RANGE => decode::<tempopb::QueryRangeRequest>(message)?.into(),
            STREAMED_INSTANT => decode::<tempopb::QueryInstantRequest>(message)?.into(),
            SUMMARY => decode::<tempopb::SpanMetricsSummaryRequest>(message)?.into(),
            _ => return Err(unknown_method()),
        };
        Ok(match path {
            SEARCH => search(request).await?,
            TAGS => tags(request).await?,
            SCOPED_TAGS => scoped_tags(request).await?,
            TAG_VALUES => tag_values(request).await?,
            TYPED_TAG_VALUES => typed_tag_values(request).await?,
            STREAMED_RANGE | RANGE => range(request).await?,
            STREAMED_INSTANT => instant(request).await?,
            SUMMARY => summarize(request).await?,
            _ => return Err(unknown_method()),
        })
    }
}

async fn range(request: ApiRequest) -> Result<Pieces, QueryError> {
    let answer = request.range().await?;
    let common = tempopb::QueryRangeResponse {
        series: Vec::new(),
        metrics: Some(METRICS),
        status: partial_status(answer.incomplete.as_deref()),
        message: answer.incomplete.unwrap_or_default(),
    };
    let series = answer.result.series.into_iter().map(time_series);
    Ok(Pieces::new(&common, |message| &mut message.series, series))
}

async fn instant(request: ApiRequest) -> Result<Pieces, QueryError> {
    let answer = request.instant().await?;
    let common = tempopb::QueryInstantResponse {
        series: Vec::new(),
        metrics: Some(METRICS),
        status: partial_status(answer.incomplete.as_deref()),
        message: answer.incomplete.unwrap_or_default(),
    };
    let series = answer.result.series.into_iter().map(instant_series);
    Ok(Pieces::new(&common, |message| &mut message.series, series))
}

async fn summarize(request: ApiRequest) -> Result<Pieces, QueryError> {
    let (by, groups, _) = request.groups().await?;
    let groups = groups.into_iter().map(move |group| summary(&by, &group));
    let common = tempopb::SpanMetricsSummaryResponse::default();
    Ok(Pieces::new(
        &common,
        |message| &mut message.summaries,
        groups,
    ))
}

async fn search(request: ApiRequest) -> Result<Pieces, QueryError> {
    let (found, incomplete) = request.traces().await?;
    let common = tempopb::SearchResponse {
        traces: Vec::new(),
        metrics: Some(tempopb::SearchMetrics {
            // An unfinished job marks an incomplete result, because this message has no status.
            total_jobs: if incomplete.is_none() { 1 } else { 2 },
            ..METRICS
        }),
    };
    let traces = found.traces.into_iter().map(|trace| found_trace(&trace));
    Ok(Pieces::new(&common, |message| &mut message.traces, traces))
}

async fn tags(request: ApiRequest) -> Result<Pieces, QueryError> {
    let (names, incomplete) = request.tag_names().await?;
    let common = tempopb::SearchTagsResponse {
        tag_names: Vec::new(),
        metrics: tag_metrics(incomplete),
    };
    Ok(Pieces::new(
        &common,
        |message| &mut message.tag_names,
        names.into_iter(),
    ))
}

async fn scoped_tags(request: ApiRequest) -> Result<Pieces, QueryError> {
    let (names, incomplete) = request.scoped_tag_names().await?;
    let mut scopes = Vec::new();
    for (name, tags) in names {
        let mut tags = tags.into_iter().peekable();
        // A scope that may not fit into a message is listed several times.
        while tags.peek().is_some() {
            let (name, mut bytes, mut part) = (name.clone(), 0, Vec::new());
            while bytes < MAX_MESSAGE_BYTES / 2
                && let Some(tag) = tags.next()
            {
                bytes += tag.encoded_len();
                part.push(tag);
            }
            scopes.push(tempopb::SearchTagsV2Scope { name, tags: part });
        }
    }
    let common = tempopb::SearchTagsV2Response {
        scopes: Vec::new(),
        metrics: tag_metrics(incomplete),
    };
    Ok(Pieces::new(
        &common,
        |message| &mut message.scopes,
        scopes.into_iter(),
    ))
}

async fn tag_values(request: ApiRequest) -> Result<Pieces, QueryError> {
    let name = request.parameters.get("tagName").unwrap_or_default();
    let (values, incomplete) = request.tag_values(name).await?;
    let common = tempopb::SearchTagValuesResponse {
        tag_values: Vec::new(),
        metrics: tag_metrics(incomplete),
    };
    Ok(Pieces::new(
        &common,
        |message| &mut message.tag_values,
        values.into_iter(),
    ))
}

async fn typed_tag_values(request: ApiRequest) -> Result<Pieces, QueryError> {
    let name = request.parameters.get("tagName").unwrap_or_default();
    let (values, incomplete) = request.typed_tag_values(name).await?;
    let values = values.into_iter().map(|tag| tempopb::TagValue {
        r#type: tag.kind,
        value: tag.value,
    });
    let common = tempopb::SearchTagValuesV2Response {
        tag_values: Vec::new(),
        metrics: tag_metrics(incomplete),
    };
    Ok(Pieces::new(
        &common,
        |message| &mut message.tag_values,
        values,
    ))
}

/// Marks an incomplete list of tags by an unfinished job. Tempo's response has no other field for that.
fn tag_metrics(incomplete: Option<String>) -> Option<tempopb::MetadataMetrics> {
    incomplete.map(|_| tempopb::MetadataMetrics {
        completed_jobs: 1,
        total_jobs: 2,
        ..Default::default()
    })
}

/// Returns the status for a path that has a route but no handler.
#[track_caller]
fn unknown_method() -> Status {
    telemetry::broken_invariant();
    Status::unimplemented("unknown method")
}

fn partial_status(incomplete: Option<&str>) -> i32 {
    let status = match incomplete {
        Some(_) => tempopb::PartialStatus::Partial,
        None => tempopb::PartialStatus::Complete,
    };
    status.into()
}

fn decode<M: Message + Default>(request: Bytes) -> Result<M, Status> {
    M::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn encode<M: Message>(response: Result<M, QueryError>) -> Result<Bytes, Status> {
    let response = response?;
    scheduler::reserve(response.encoded_len()).map_err(QueryError::from)?;
    Ok(response.encode_to_vec().into())
}
