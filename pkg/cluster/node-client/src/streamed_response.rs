//! A plain HTTP request to a node, for responses that are passed on as they arrive, such as scrapes.

use bytes::Bytes;
use futures_util::stream::{Stream, poll_fn};
use http::{Request, Response, Uri};

use crate::{CallError, Connection};

impl Connection {
    /// Sends a request without a body, and returns once the response begins. It has no timeout. Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`CallError`] if there is no response.
    pub async fn fetch(
        &self,
        request: Request<()>,
    ) -> Result<Response<impl Stream<Item = Result<Bytes, h2::Error>> + use<>>, CallError> {
        let (head, ()) = request.into_parts();
        let mut uri = self.uri("/").into_parts();
        uri.path_and_query = head.uri.into_parts().path_and_query;
        let uri = Uri::from_parts(uri).map_err(|error| CallError::NotSent(error.to_string()))?;
        let mut sender = self.get().await?.sender.ready().await?;
        let (response, _) =
            sender.send_request(self.request(head.method, uri, head.headers), true)?;
        let (head, mut body) = response.await?.into_parts();
        let chunks = poll_fn(move |context| {
            body.poll_data(context).map_ok(|data| {
                // The window opens only as the reader advances, which bounds the memory for a slow one. This
                // fails only if the connection has ended, which the next read reports.
                let _ = body.flow_control().release_capacity(data.len());
                data
            })
        });
        Ok(Response::from_parts(head, chunks))
    }
}
