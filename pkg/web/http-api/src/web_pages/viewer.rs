//! Identifies the viewer of a page and selects the tenant that it shows.

use std::sync::Arc;
use std::time::Duration;

use api::attention::AttentionKind;
use api::condition::{DeliveryState, HarmfulRules};
use api::services::ServicesResponse;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use model::TenantId;
use overrides::Processor;
use server::authentication::{AllowedTenants, Permissions, Role, SignedIn};
use ui::{Frame, SpanAccess};

use super::{Ui, problem, render};
use crate::html::html_page;
use crate::services_api::EnvironmentQuery;
use crate::tenants::ListQuery;

/// Timeout for another node. A notice must not hold up its page.
pub(super) const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of tenants to choose from.
const MAX_CHOICES: usize = 1_000;

/// The viewer of a page about one tenant. Handlers take it as an argument. If the request names no
/// tenant and there are several, the response is a page to choose one.
#[derive(Clone, Debug)]
pub(super) struct Viewer {
    pub(super) frame: Frame,
    pub(super) tenant: TenantId,
    pub(super) headers: HeaderMap,
}

fn access(request: &Parts) -> Option<&Permissions> {
    let access = request.extensions.get::<Arc<Permissions>>();
    access.map(|access| &**access)
}

/// Returns the frame of a page about all tenants.
pub(super) fn frame(ui: &Ui, request: &Parts) -> Frame {
    let access = access(request);
    let signed_in = access.filter(|_| request.extensions.get::<SignedIn>().is_some());
    let may_read_spans = access.is_none_or(|access| access.has(Role::Spans));
    let is_operator = access.is_none_or(|access| access.is_staff());
    Frame {
        tenant: None,
        environment: None,
        reached_limits: Vec::new(),
        token_problems: Vec::new(),
        harmful_rules: Vec::new(),
        delivery: DeliveryState::default(),
        attention: Vec::new(),
        forbidden_processors: Vec::new(),
        has_tenants: ui.tenancy.multitenancy_enabled,
        sees_all_tenants: ui.tenants.is_some() && is_operator,
        is_read_only: access.is_some_and(|access| !access.has(Role::Admin)),
        is_person: access.is_some_and(|access| access.is_person()),
        has_cluster: ui.ring.is_some(),
        spans: match may_read_spans {
            true => SpanAccess::NotStored,
            false => SpanAccess::Denied,
        },
        signed_in_as: signed_in.map(|access| access.name().to_owned()),
    }
}

impl FromRequestParts<Ui> for Viewer {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, ui: &Ui) -> Result<Self, Response> {
        let mut frame = frame(ui, request);
        let named = ui
            .tenancy
            .named(&request.uri, &request.headers)
            .map_err(|error| {
                let text = error.to_string();
                problem(&frame, StatusCode::BAD_REQUEST, "No such tenant", &text)
            })?;
        let Some(tenant) = named else {
            let next = request.uri.path_and_query();
            return Err(choice(ui, request, next.map_or("/", |next| next.as_str())).await);
        };
        frame.tenant = Some(tenant.to_string());
        if let Ok(query) = Query::<EnvironmentQuery>::try_from_uri(&request.uri) {
            frame.environment = query.selected().map(str::to_owned);
        }
        let config = ui.overrides.for_tenant(&tenant);
        let forbidden = Processor::ALL.into_iter().filter(|it| !config.allows(*it));
        frame.forbidden_processors = forbidden.map(Processor::name).collect();
        if frame.spans == SpanAccess::NotStored && ui.queries.stores(&tenant) {
            frame.spans = SpanAccess::Stored;
        }
        if let Some(tenants) = &ui.tenants {
            let status = tenants.describe_any(&tenant, NOTICE_TIMEOUT).await;
            let condition = status.condition.unwrap_or_default();
            frame.delivery = condition.delivery;
            frame.harmful_rules = condition.harmful_rules;
            if !frame.sees_all_tenants {
                frame
                    .harmful_rules
                    .iter_mut()
                    .for_each(HarmfulRules::restrict_to_tenant);
            }
            let items = status.attention.into_iter();
            (frame.token_problems, frame.reached_limits) =
                items.partition(|item| item.kind.is_about_token());
            frame
                .reached_limits
                .retain(|item| item.kind == AttentionKind::AtLimit);
        }
        let headers = request.headers.clone();
        Ok(Self {
            frame,
            tenant,
            headers,
        })
    }
}

impl Viewer {
    /// Returns the services in the viewer's environment.
    pub(super) async fn services(&self, ui: &Ui) -> ServicesResponse {
        let environment = self.frame.environment.as_deref();
        ui.services.map_in(&self.tenant, environment).await
    }

    /// Renders a page in the viewer's frame.
    pub(super) fn render(&self, page: impl FnOnce(&Frame) -> String) -> Response {
        render(&self.headers, page(&self.frame))
    }
}

/// Returns the page to choose a tenant. `next` is the page that follows.
pub(super) async fn choice(ui: &Ui, request: &Parts, next: &str) -> Response {
    let frame = frame(ui, request);
    let allowed = access(request).map(Permissions::tenants);
    let are_all = matches!(allowed, Some(AllowedTenants::Only(_)));
    let tenants = match (allowed, &ui.tenants) {
        (Some(AllowedTenants::Only(allowed)), _) => {
            allowed.iter().map(ToString::to_string).collect()
        }
        (_, Some(tenants)) => {
            let query = ListQuery {
                limit: Some(MAX_CHOICES),
                ..ListQuery::default()
            };
            let listed = tenants.list_tenants(query).await.unwrap_or_default();
            listed.tenants.into_iter().map(|it| it.tenant).collect()
        }
        (_, None) => Vec::new(),
    };
    html_page(ui::session::choose_tenant_page(
        &frame, &tenants, are_all, next,
    ))
}
