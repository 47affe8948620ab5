//! A gRPC call without a limit of size, whose timeout starts again with each chunk that is sent or received.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use http::HeaderMap;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use crate::call::{check_trailers, response_body, send_whole};
use crate::chunks::{CHUNK_BYTES, ChunkReader, Chunks};
use crate::connection::OpenConnection;
use crate::grpc_message::GrpcMessage;
use crate::{CallError, Connection};

/// An idle timeout.
struct Progress {
    last: Instant,
    patience: Duration,
}

impl Connection {
    /// Makes a call with the payload in `pieces`, and returns that of the response. It times out if no bytes move
    /// for `patience`. Each piece is compressed by itself, and must have the data of one tenant only.
    ///
    /// Cancel-safe, but a call that was sent may still be executed.
    ///
    /// # Errors
    ///
    /// [`CallError`].
    pub async fn transfer(
        &self,
        path: &str,
        pieces: &[Bytes],
        patience: Duration,
    ) -> Result<Bytes, CallError> {
        let last = Instant::now();
        let mut progress = Progress { last, patience };
        let result = self.try_transfer(path, pieces, &mut progress).await;
        if !matches!(result, Err(CallError::NotSent(_))) {
            return result;
        }
        // The connection may just have reached its maximum age.
        self.try_transfer(path, pieces, &mut progress).await
    }

    async fn try_transfer(
        &self,
        path: &str,
        pieces: &[Bytes],
        progress: &mut Progress,
    ) -> Result<Bytes, CallError> {
        let connection = progress.wait(self.get()).await??;
        if self.compresses(&connection) {
            let chunks = Chunks::compressed(pieces);
            match self.exchange(&connection, path, chunks, progress).await {
                Err(CallError::Status(status)) if connection.rejects_compression(&status) => {}
                result => return result,
            }
        }
        self.exchange(&connection, path, Chunks::plain(pieces), progress)
            .await
    }

    async fn exchange(
        &self,
        connection: &OpenConnection,
        path: &str,
        chunks: Chunks,
        progress: &mut Progress,
    ) -> Result<Bytes, CallError> {
        let mut headers = HeaderMap::new();
        chunks.announce(&mut headers);
        let opening = self.open_stream(connection, self.uri(path), headers);
        let (mut response, mut request) = progress.wait(opening).await??;
        send(&mut request.stream, chunks, &mut response, progress).await?;
        let response = progress.wait(response).await??;
        let mut reader = ChunkReader::new(response.headers());
        let mut body = response_body(response)?;
        while let Some(chunk) = progress.wait(body.data()).await?.transpose()? {
            // Fails only if the connection has ended, which the next read reports.
            let _ = body.flow_control().release_capacity(chunk.len());
            reader.add(&chunk)?;
            reader.pause_if_long().await;
            progress.last = Instant::now();
        }
        progress.wait(check_trailers(&mut body)).await??;
        request.has_response = true;
        Ok(reader.finish()?)
    }
}

impl Progress {
    async fn wait<F: Future>(&self, step: F) -> Result<F::Output, CallError> {
        let result = timeout_at(self.last + self.patience, step).await;
        result.map_err(|_| CallError::TimedOut { was_sent: true })
    }
}

/// Sends a request. It stops early if the stream has ended, and leaves the reason to the response.
async fn send(
    stream: &mut SendStream<GrpcMessage>,
    mut chunks: Chunks,
    response: &mut ResponseFuture,
    progress: &mut Progress,
) -> Result<(), CallError> {
    if chunks.payload_bytes() <= CHUNK_BYTES {
        // One frame, which goes out together with the headers.
        let body = GrpcMessage::part_of_body(chunks);
        return send_whole(stream, body, response);
    }
    while let Some(chunk) = chunks.next() {
        // There is room for a further byte only when flow control has admitted all earlier chunks.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            let granted = poll_fn(|context| stream.poll_capacity(context));
            if !matches!(progress.wait(granted).await?, Some(Ok(_))) {
                return Ok(());
            }
        }
        let chunk = GrpcMessage::part_of_body([chunk]);
        if stream.send_data(chunk, chunks.has_ended()).is_err() {
            break;
        }
        progress.last = Instant::now();
        // Compressed chunks rarely fill the window, and other calls run in the same task.
        yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::net::TcpListener;
    use tonic::Status;

    use super::*;
    use crate::network::Tcp;
    use crate::{NodeClient, Purpose};

    #[tokio::test]
    async fn rejection_of_the_encoding_is_noticed_if_the_stream_is_reset_before_the_body() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = NodeClient::with_network(Arc::new(Tcp));
        let node = client.connection(listener.local_addr().unwrap(), "", Purpose::Homes);
        let reject_calls = async {
            let (socket, _) = listener.accept().await.unwrap();
            let mut calls = h2::server::handshake(socket).await.unwrap();
            while let Some(Ok((_, mut call))) = calls.accept().await {
                let rejection = Status::unimplemented("unknown encoding").into_http();
                call.send_response(rejection, true).unwrap();
            }
        };
        let send_late = async {
            let (last, patience) = (Instant::now(), Duration::from_secs(60));
            let mut progress = Progress { last, patience };
            let connection = node.get().await.unwrap();
            let opening = node.open_stream(&connection, node.uri("/test/Old"), HeaderMap::new());
            let (mut response, mut request) = opening.await.unwrap();
            let reset = poll_fn(|context| request.stream.poll_reset(context));
            progress.wait(reset).await.unwrap().unwrap();
            let chunks = Chunks::compressed(&[Bytes::from("state")]);
            let sent = send(&mut request.stream, chunks, &mut response, &mut progress).await;
            assert!(connection.rejects_compression(&sent.unwrap_err().into()));
        };
        tokio::select! {
            biased;
            () = send_late => {}
            () = reject_calls => panic!("the connection has ended"),
        }
    }
}
