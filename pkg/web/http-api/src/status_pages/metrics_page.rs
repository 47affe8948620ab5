//! Streams `/metrics`. With 10,000 tenants, the whole text would take more than 100 MB while it is written.
//!
//! The next piece is written only when the connection asks for it, so a slow client holds no thread and no lock.

use std::io::{self, Write as _};

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::StreamExt as _;
use futures_util::stream::{iter, try_unfold};
use server::gzip;
use telemetry::{METRICS_CONTENT_TYPE, MetricsText};
use tokio::task::spawn_blocking;

use crate::tenant_rollup::Scrape;

/// The least bytes of text in a piece, before a roll-up. A shorter page is sent whole, with its length.
const PIECE_BYTES: usize = 512 << 10;

/// The rest of a response body.
struct Rest {
    text: MetricsText,
    /// `None` if the text is sent as it is.
    rollup: Option<Scrape>,
    /// `None` if the client does not accept gzip.
    encoder: Option<GzEncoder<Vec<u8>>>,
}

impl Rest {
    /// Returns the next bytes, and what follows them. Blocks.
    fn split(mut self) -> io::Result<(Vec<u8>, Option<Self>)> {
        let mut piece = self.text.next_piece(PIECE_BYTES);
        if let Some(rollup) = &mut self.rollup {
            piece = rollup.roll_up(&piece);
        }
        let mut bytes = piece.into_bytes();
        if let Some(encoder) = &mut self.encoder {
            encoder.write_all(&bytes)?;
            if self.text.is_finished() {
                encoder.try_finish()?;
            }
            bytes = std::mem::take(encoder.get_mut());
        }
        Ok((bytes, (!self.text.is_finished()).then_some(self)))
    }
}

/// Responds with a text, compressed if the client accepts that. `text` may block.
pub(super) async fn respond(
    request: &HeaderMap,
    rollup: Option<Scrape>,
    text: impl FnOnce() -> MetricsText + Send + 'static,
) -> Response {
    let takes_gzip = gzip::is_accepted(request);
    let first = spawn_blocking(move || {
        let encoder = takes_gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        let text = text();
        Rest {
            text,
            rollup,
            encoder,
        }
        .split()
    });
    let body = match first.await {
        Ok(Ok((whole, None))) => Body::from(whole),
        Ok(Ok((first, rest))) => {
            let rest = try_unfold(rest, |rest: Option<Rest>| async move {
                let Some(rest) = rest else {
                    return Ok(None);
                };
                spawn_blocking(move || rest.split()).await?.map(Some)
            });
            Body::from_stream(iter([io::Result::Ok(first)]).chain(rest))
        }
        Ok(Err(_)) | Err(_) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    };
    let headers = [
        (header::CONTENT_TYPE, METRICS_CONTENT_TYPE),
        (header::VARY, "accept-encoding"),
    ];
    let encoding = takes_gzip.then_some([(header::CONTENT_ENCODING, gzip::GZIP)]);
    (headers, encoding, body).into_response()
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::family::Family;
    use prometheus_client::metrics::gauge::Gauge;
    use prometheus_client::registry::Registry;

    use super::*;

    #[tokio::test]
    async fn long_page_is_sent_in_pieces_with_and_without_gzip() {
        let mut registry = telemetry::new_metrics_registry();
        for name in ["a", "b", "c"] {
            let family: Family<[(&str, String); 1], Gauge> = registry.add(name, "Long");
            family
                .get_or_create(&[("label", name.repeat(PIECE_BYTES))])
                .set(1);
        }
        for encoding in ["identity", "gzip"] {
            let request =
                HeaderMap::from_iter([(header::ACCEPT_ENCODING, encoding.parse().unwrap())]);
            let text = MetricsText::new(&registry, &[], Registry::default());
            let body = respond(&request, None, || text).await.into_body();
            let pieces: Vec<_> = body.into_data_stream().map(Result::unwrap).collect().await;
            assert_eq!(pieces.len(), 4, "{encoding}");
            let body = pieces.concat();
            let text = match encoding {
                "gzip" => io::read_to_string(flate2::read::GzDecoder::new(&*body)),
                _ => io::read_to_string(&*body),
            };
            assert!(
                text.unwrap() == telemetry::encode_metrics(&registry),
                "{encoding}"
            );
        }
    }
}
