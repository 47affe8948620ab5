//! Serves the page with the recent changes of all tenants.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;

use super::{Ui, problem, render, viewer};
use crate::operator_api::changes::ChangesQuery;

pub(super) async fn page(
    State(ui): State<Ui>,
    Query(query): Query<ChangesQuery>,
    request: Parts,
) -> Response {
    let frame = viewer::frame(&ui, &request);
    match query.list(ui.operator_api).await {
        Ok(list) => render(
            &request.headers,
            ui::changes::page(&frame, &list, query.named),
        ),
        Err(rejection) => {
            let status =
                StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            problem(&frame, status, "Changes are not available", &rejection.why)
        }
    }
}
