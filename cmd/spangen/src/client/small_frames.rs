//! Sends request bodies in small HTTP/2 frames. hyper makes a frame of each piece of a body.

use std::num::NonZeroUsize;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::transport::Channel;

/// A channel with a largest frame size; `None` for that of the server.
#[derive(Clone, Debug)]
pub(super) struct FramedChannel(pub(super) Channel, pub(super) Option<NonZeroUsize>);

struct Pieces {
    body: Body,
    size: usize,
    rest: Bytes,
}

impl GrpcService<Body> for FramedChannel {
    type ResponseBody = Body;
    type Error = <Channel as GrpcService<Body>>::Error;
    type Future = <Channel as GrpcService<Body>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let request = request.map(|body| match self.1 {
            Some(size) => Body::new(Pieces {
                body,
                size: size.get(),
                rest: Bytes::new(),
            }),
            None => body,
        });
        self.0.call(request)
    }
}

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        let size = self.size.min(self.rest.len());
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(size)))))
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;

    use super::*;

    #[test]
    fn body_is_cut_into_pieces() {
        let mut pieces = Pieces {
            body: Body::new("abcdefg".to_owned()),
            size: 3,
            rest: Bytes::new(),
        };
        let context = &mut Context::from_waker(std::task::Waker::noop());
        let mut got = Vec::new();
        while let Poll::Ready(Some(frame)) = Pin::new(&mut pieces).poll_frame(context) {
            got.push(frame.unwrap().into_data().unwrap());
        }
        assert_eq!(got, ["abc", "def", "g"]);
    }
}
