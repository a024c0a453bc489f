//! The bodies of requests and responses. The first fails if its client stops sending halfway; the second
//! tells its connection when it has ended. What a handler leaves unread of a request is read here.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use super::activity::{Activity, RequestGuard};

/// How long a client that is answered early may go on sending.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The most that is read of it in this time, in bytes.
const MAX_DRAIN_BYTES: usize = 64 << 20;

/// The part of a request's body that no handler has read.
#[derive(Clone, Default)]
pub(super) struct UnreadBody(Arc<Mutex<Option<Incoming>>>);

impl UnreadBody {
    fn replace(&self, body: Option<Incoming>) -> Option<Incoming> {
        std::mem::replace(&mut *self.0.lock(), body)
    }

    /// [Reads on](drain) if something is left.
    pub(super) async fn discard(self, activity: Arc<Activity>) {
        if let Some(body) = self.replace(None) {
            drain(IncomingBody { body: Some(body), activity, expects_continue: false, unread: self }).await;
        }
    }
}

/// Reads on for a moment before a request is answered early. Otherwise, its client would see a broken
/// connection instead of the answer.
pub(crate) async fn drain(mut body: impl HttpBody<Data = Bytes> + Unpin) {
    let all = async {
        let mut left = MAX_DRAIN_BYTES;
        while left > 0
            && let Some(Ok(frame)) = body.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        }
    };
    // The response follows even if the client is still sending.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all).await;
}

/// A request's body. The connection hides the end of its input from the HTTP library, so this detects a body
/// that is cut short.
pub(super) struct IncomingBody {
    /// `None` once it has arrived or broken off.
    body: Option<Incoming>,
    activity: Arc<Activity>,
    /// Whether the client sends it only after `100 Continue`, which it gets when somebody begins to read.
    expects_continue: bool,
    /// Takes what is left.
    unread: UnreadBody,
}

impl IncomingBody {
    /// The body of the request that has just begun.
    pub(super) fn new(
        body: Incoming,
        activity: Arc<Activity>,
        expects_continue: bool,
        unread: UnreadBody,
    ) -> Self {
        Self { body: Some(body).filter(|body| !body.is_end_stream()), activity, expects_continue, unread }
    }
}

impl HttpBody for IncomingBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.expects_continue = false;
        let this = &mut *self;
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let frame = match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(BoxError::from)),
            // The library reads only after it has passed on everything that it had, so nothing more can come.
            // It polls the handler after each read.
            Poll::Pending if this.activity.half_close.is_set() => {
                Some(Err("the client closed the connection".into()))
            }
            Poll::Pending => return Poll::Pending,
        };
        if !matches!(frame, Some(Ok(_))) || body.is_end_stream() {
            this.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for IncomingBody {
    fn drop(&mut self) {
        if !self.expects_continue {
            self.unread.replace(self.body.take());
        }
    }
}

/// The body of a response of unknown length. Its connection counts as busy until the body ends.
pub(super) struct StreamingBody {
    pub(super) body: Body,
    pub(super) _busy: RequestGuard,
}

impl HttpBody for StreamingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
