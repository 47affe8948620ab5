//! The start page: the attention list for operators of several tenants, or else a service map.

use axum::extract::{FromRequestParts as _, Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use telemetry::Expected as _;
use tokio::time::timeout;

use super::viewer::{self, NOTICE_TIMEOUT, Viewer};
use super::{MapQuery, Ui, map, problem, render};
use crate::tenants::ListQuery;
use crate::tenants::attention_list::AttentionQuery;

/// The number of tenants whose maps the attention list links to.
const LARGEST_TENANTS: usize = 12;

pub(super) async fn start(
    State(ui): State<Ui>,
    Query(query): Query<MapQuery>,
    mut request: Parts,
) -> Response {
    let is_operator = viewer::frame(&ui, &request).sees_all_tenants;
    if is_operator && matches!(ui.tenancy.named(&request.uri, &request.headers), Ok(None)) {
        return attention(State(ui), Query(AttentionQuery::default()), request).await;
    }
    // The operator of a single tenant starts at its map, so the map names the kinds of items.
    let tenants = ui
        .tenants
        .as_ref()
        .filter(|_| is_operator && !ui.tenancy.multitenancy_enabled);
    let listed = async {
        Some(
            tenants?
                .attention_within(AttentionQuery::default(), NOTICE_TIMEOUT)
                .await,
        )
    };
    let (viewer, listed) = tokio::join!(Viewer::from_request_parts(&mut request, &ui), listed);
    match viewer {
        Ok(mut viewer) => {
            let groups = listed.unwrap_or_default().groups;
            viewer.frame.attention = groups.iter().map(|group| group.kind).collect();
            map(ui, query, viewer).await.into_response()
        }
        Err(response) => response,
    }
}

pub(super) async fn attention(
    State(ui): State<Ui>,
    Query(query): Query<AttentionQuery>,
    request: Parts,
) -> Response {
    let frame = viewer::frame(&ui, &request);
    let Some(tenants) = ui.tenants.as_ref().expected() else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let (listed, kafka) = tokio::join!(tenants.attention(query), tenants.kafka_status());
    let response = match listed {
        Ok(response) => response,
        Err(error) => return problem(&frame, StatusCode::BAD_REQUEST, "Unknown kind", &error.why),
    };
    let largest = ListQuery {
        sort: "series".to_owned(),
        limit: Some(LARGEST_TENANTS),
        sending: true,
        ..ListQuery::default()
    };
    // The list of tenants would wait much longer for a node that hangs.
    let largest = timeout(4 * NOTICE_TIMEOUT, tenants.list_tenants(largest)).await;
    let largest = largest.ok().and_then(Result::ok);
    render(
        &request.headers,
        ui::attention::page(&frame, &response, query.kind, largest.as_ref(), &kafka),
    )
}
