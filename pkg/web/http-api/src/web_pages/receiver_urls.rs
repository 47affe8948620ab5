//! The URLs to which clients can send traces, for the page that explains it.

use api::receivers::{IngestProgress, OtherReceiver, ReceiversResponse};
use axum::http::HeaderMap;
use axum::http::header::HOST;
use axum::http::uri::Authority;
use model::TenantId;

use super::Ui;
use crate::listener::{ListenerKind, OpenListener};

impl Ui {
    /// Returns the data of the page. For a receiver on all interfaces, shows the host name that the
    /// browser used for this page.
    pub(super) async fn receivers(
        &self,
        tenant: &TenantId,
        headers: &HeaderMap,
    ) -> ReceiversResponse {
        let config = self.overrides.for_tenant(tenant);
        let response = self.services.map(tenant).await;
        let progress = match &response {
            response if !response.services.is_empty() => IngestProgress::HasSeries,
            _ if config.processors.iter().next().is_none() => IngestProgress::NoProcessors,
            response if response.has_spans => IngestProgress::NoSeries,
            _ => IngestProgress::NoSpans,
        };
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let host = host.and_then(|host| host.parse::<Authority>().ok());
        let host = host.as_ref().map(Authority::host);
        let (grpc, http) = (
            &self.config.public_otlp_grpc_url,
            &self.config.public_otlp_http_url,
        );
        // Clients that need a public address cannot reach the listeners.
        let is_public = !grpc.is_empty() || !http.is_empty();
        let url = |kind: ListenerKind, public: &str| {
            if is_public {
                return (!public.is_empty()).then(|| public.to_owned());
            }
            let found = self
                .listeners
                .iter()
                .find(|receiver| receiver.kind == kind)?;
            Some(receiver_url(found, host))
        };
        let others = self.listeners.iter().filter(|receiver| {
            !is_public
                && !matches!(
                    receiver.kind,
                    ListenerKind::OtlpGrpc
                        | ListenerKind::OtlpHttp
                        | ListenerKind::Api
                        | ListenerKind::Internal
                        | ListenerKind::Admin
                )
        });
        ReceiversResponse {
            otlp_grpc: url(ListenerKind::OtlpGrpc, grpc),
            otlp_http: url(ListenerKind::OtlpHttp, http),
            other_receivers: others
                .map(|receiver| OtherReceiver {
                    protocol: receiver.kind.name().to_owned(),
                    address: receiver_url(receiver, host),
                })
                .collect(),
            tenant: self
                .tenancy
                .multitenancy_enabled
                .then(|| tenant.to_string()),
            tenant_source: self.tenant_source.clone(),
            needs_credentials: self.has_authentication,
            progress,
            time_rejections: response.time_rejections,
        }
    }
}

fn receiver_url(receiver: &OpenListener, host: Option<&str>) -> String {
    let host = match host.filter(|_| receiver.address.ip().is_unspecified()) {
        Some(host) => format!("{host}:{}", receiver.address.port()),
        None => receiver.address.to_string(),
    };
    match receiver.kind {
        ListenerKind::JaegerThriftCompact
        | ListenerKind::JaegerThriftBinary
        | ListenerKind::JaegerGrpc => host,
        _ => format!("{}://{host}{}", receiver.scheme(), receiver.path),
    }
}
