//! An HTTP client for one destination: sends a request with credentials, and reloads these if the
//! destination does not accept them.

mod connection;
pub(crate) mod headers;
pub mod response;

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use credentials::http_client::Transport;
use credentials::response_body::{MAX_RESPONSE_BYTES, read_capped};
use credentials::{Authentication, Environment, Generation, SentSecrets, SetupError};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::BodyExt as _;
use model::Clock;
use tokio::time::timeout;

use self::connection::{Connection, Connector};
use self::response::Response;
use self::response::otlp::{GRPC_MESSAGE, MAX_MESSAGE_BYTES};
pub(crate) use self::response::{Attempt, FailureCause};
use crate::config::EndpointConfig;
use crate::encode::otlp::framing::without_compression;
use crate::protocol::Protocol;

/// The time for the body of a response once its status is known, so that a destination that sends it
/// byte by byte does not hold up the queue.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends requests to one endpoint over persistent connections.
#[derive(Debug)]
pub(crate) struct Client {
    connector: Connector,
    url: reqwest::Url,
    authentication: Authentication,
    clock: Clock,
}

impl Client {
    /// Makes a client. It connects with the first request, and only to addresses that the author
    /// of the endpoint may reach. Behind a proxy, that is checked for the proxy alone: the proxy
    /// resolves the destination's name.
    ///
    /// # Errors
    ///
    /// A setting or file that cannot be used.
    pub(crate) fn new(config: &EndpointConfig, clock: Clock) -> Result<Self, SetupError> {
        Self::within(&Environment::of_process(), config, clock)
    }

    /// Makes a client as [`new`](Self::new) does, with other environment variables than those of
    /// the process.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new).
    fn within(
        environment: &Environment,
        config: &EndpointConfig,
        clock: Clock,
    ) -> Result<Self, SetupError> {
        let mut url = connection::endpoint_url(config)?;
        if config.sigv4.is_some() {
            credentials::normalize_path(&mut url);
        }
        Ok(Self {
            connector: Connector::new(config, environment)?,
            url,
            authentication: Authentication::new(config, environment, &clock)?,
            clock,
        })
    }

    /// Returns whether the endpoint's settings have a header.
    pub(crate) fn has_header(&self, name: &HeaderName) -> bool {
        self.connector.has_header(name)
    }

    /// Returns the `Date` header of the response to a `HEAD` request, in milliseconds since the Unix
    /// epoch. The request needs no credentials, because responses with status 4xx have the header
    /// too (<https://www.rfc-editor.org/rfc/rfc9110#section-6.6.1>). Cancel-safe.
    pub(crate) async fn date_ms(&self) -> Option<i64> {
        let connection = self.connector.connection().await;
        let response = connection.http.head(self.url.clone()).send().await.ok()?;
        let date = response.headers().get(header::DATE)?.to_str().ok()?;
        let date = httpdate::parse_http_date(date).ok()?;
        i64::try_from(date.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    /// Makes one attempt, with a tenant's headers in addition to those of the endpoint. If the
    /// destination does not accept the credentials and there are newer ones, it makes a second
    /// attempt. Cancel-safe, but the destination may have got the request.
    pub(crate) async fn send(
        &self,
        headers: &HeaderMap,
        protocol: Protocol,
        body: Bytes,
    ) -> Attempt {
        let connection = self.connector.connection().await;
        let (attempt, used) = self
            .attempt(&connection, headers, protocol, body.clone())
            .await;
        if attempt.failure_cause() != Some(FailureCause::Unauthorized) {
            return attempt;
        }
        let is_renewed = used.is_some_and(|used| self.authentication.renew(used));
        if !self.connector.reload(&connection).await && !is_renewed {
            return attempt;
        }
        let connection = self.connector.connection().await;
        let (attempt, _) = self.attempt(&connection, headers, protocol, body).await;
        attempt
    }

    /// Makes one attempt. Returns also which of the endpoint's credentials it was made with, if
    /// there may be newer ones.
    async fn attempt(
        &self,
        connection: &Connection,
        own: &HeaderMap,
        protocol: Protocol,
        body: Bytes,
    ) -> (Attempt, Option<Generation>) {
        let mut headers = connection.headers.clone();
        headers.extend(own.clone());
        headers::set_protocol(&mut headers, protocol);
        // A tenant's own credentials take precedence. If the destination does not accept them, those
        // of the endpoint are still good.
        let used = match headers.contains_key(header::AUTHORIZATION) {
            true => Ok(None),
            false => {
                self.authentication
                    .authorize(&self.url, &mut headers, &body)
                    .await
            }
        };
        let used = match used {
            Ok(used) => used,
            Err(error) => {
                let problem = format!("no credentials: {}", telemetry::error_chain(&*error));
                // The requests of all tenants fail, as without a connection.
                return (Attempt::failed(problem, FailureCause::NoResponse), None);
            }
        };
        let attempt = self.exchange(connection, headers, protocol, body).await;
        let attempt = attempt.unwrap_or_else(|error| {
            let cause = match error.is_connect() {
                true => FailureCause::NoResponse,
                false => FailureCause::Interrupted,
            };
            Attempt::failed(
                telemetry::error_chain(&error.without_url()).to_string(),
                cause,
            )
        });
        (attempt, used)
    }

    /// Sends a request, and interprets the response without the secrets that it may repeat.
    async fn exchange(
        &self,
        connection: &Connection,
        headers: HeaderMap,
        protocol: Protocol,
        body: Bytes,
    ) -> reqwest::Result<Attempt> {
        let secrets = SentSecrets::of_write(&self.url, &headers);
        let request = connection.http.post(self.url.clone());
        let mut response = request.headers(headers).body(body).send().await?;
        let (status, mut headers) = (response.status(), std::mem::take(response.headers_mut()));
        // Read to its end, so that the connection can be used again.
        let mut body = Vec::new();
        if protocol.codec().transport() == Transport::Grpc && status.is_success() {
            // The status of gRPC comes last, so only the timeout of the request applies.
            read_with_trailers(response, &mut body, &mut headers).await?;
            body = without_compression(&body, MAX_MESSAGE_BYTES);
        } else {
            let _ = timeout(BODY_TIMEOUT, read_capped(&mut response, &mut body)).await;
        }
        if let Some(message) = headers.get_mut(GRPC_MESSAGE) {
            let mut text = message.as_bytes().to_vec();
            secrets.remove_from(&mut text);
            *message = HeaderValue::from_bytes(&text).unwrap_or(HeaderValue::from_static(""));
        }
        match protocol.codec().has_binary_responses() {
            true => secrets.overwrite_in(&mut body),
            false => secrets.remove_from(&mut body),
        }
        let outcome = Response {
            status,
            headers: &headers,
            body: &body,
        };
        let now = self.clock.unix_nanos();
        Ok(Attempt::from_response(&outcome, protocol, now))
    }
}

/// Reads the body of a response into `body`, up to [`MAX_RESPONSE_BYTES`], and adds its trailers to
/// `headers`.
///
/// # Errors
///
/// The connection or the time ended before the body did.
async fn read_with_trailers(
    response: reqwest::Response,
    body: &mut Vec<u8>,
    headers: &mut HeaderMap,
) -> reqwest::Result<()> {
    let mut frames = reqwest::Body::from(response);
    while let Some(frame) = frames.frame().await {
        match frame?.into_data() {
            Ok(chunk) => {
                let room = MAX_RESPONSE_BYTES - body.len();
                body.extend_from_slice(chunk.get(..room).unwrap_or(&chunk));
            }
            Err(frame) => headers.extend(frame.into_trailers().unwrap_or_default()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
