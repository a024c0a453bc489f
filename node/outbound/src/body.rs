//! Request bodies that record whether the request may have left this machine, and response bodies read up to
//! a limit.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hub_core::delivery::TransportError;
use hub_core::message::Attempt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper_util::client::legacy::connect::CaptureConnection;
use parking_lot::Mutex;

/// The request was abandoned before it left.
#[derive(Debug, thiserror::Error)]
#[error("the request was abandoned before it left")]
pub(super) struct Abandoned;

/// A body that is completely in memory.
#[derive(Debug)]
pub(super) struct RequestBody {
    data: Option<Bytes>,
    send_state: SendState,
}

impl RequestBody {
    pub(super) fn new(data: Bytes, send_state: SendState) -> Self {
        Self { data: (!data.is_empty()).then_some(data), send_state }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Abandoned;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Abandoned>>> {
        if !self.send_state.start() {
            return Poll::Ready(Some(Err(Abandoned)));
        }
        Poll::Ready(self.data.take().map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.data.as_ref().map_or(0, |data| data.len() as u64))
    }
}

/// How much of the body of a target's response is kept.
pub const MAX_KEPT_BODY: usize = Attempt::MAX_RESPONSE_BYTES;
/// Bodies of up to this length are read to the end, so that the connection can be reused. Responses that
/// count only as a whole, such as those of participants, may be this long.
pub const MAX_DRAINED_BODY: usize = 64 * 1024;

/// How reading a response body ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyEnd {
    /// All of it was kept.
    Complete,
    /// It was longer than the call keeps.
    Truncated,
    /// The rest did not arrive.
    Failed(TransportError),
}

/// Reads the response body, and puts its first `limit` bytes into `kept`. Stops after [`MAX_DRAINED_BODY`].
pub(super) async fn read(mut body: Incoming, limit: usize, kept: &mut BytesMut) -> BodyEnd {
    let mut received = 0_usize;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return BodyEnd::Failed(TransportError::Broken) };
        let Ok(data) = frame.into_data() else { continue };
        received = received.saturating_add(data.len());
        let remaining = limit.saturating_sub(kept.len()).min(data.len());
        kept.extend_from_slice(data.get(..remaining).unwrap_or_default());
        if received > MAX_DRAINED_BODY {
            break;
        }
    }
    if received > limit { BodyEnd::Truncated } else { BodyEnd::Complete }
}

/// Undecided: the request has neither left nor been held back.
const PENDING: u8 = 0;
/// The connection asked for the body: the head is about to be written.
const SENT: u8 = 1;
/// The caller was told that the request has not left.
const CANCELLED: u8 = 2;

/// Whether a request may have left this machine. The result is final: if the request has not left when a
/// caller checks, it never will.
#[derive(Clone, Debug, Default)]
pub struct SendState(Arc<State>);

#[derive(Debug, Default)]
struct State {
    stage: AtomicU8,
    /// With HTTP/2, the head can leave before the connection asks for the body. Where HTTP/2 is possible, the
    /// request therefore counts as gone as soon as a connection has taken it.
    captured: Mutex<Option<CaptureConnection>>,
}

impl SendState {
    /// Notes that the request is about to be written. Returns `false` if it must not be.
    pub(super) fn start(&self) -> bool {
        self.resolve(SENT) == SENT
    }

    pub(super) fn capture(&self, connection: CaptureConnection) {
        *self.0.captured.lock() = Some(connection);
    }

    /// Notes that the target has not processed the request, which therefore counts as not sent. A request
    /// that was held back stays held back.
    pub(super) fn reset(&self) {
        *self.0.captured.lock() = None;
        let _was_not_started =
            self.0.stage.compare_exchange(SENT, PENDING, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Whether some of the request may have been written. If not, none of it ever will be.
    #[must_use]
    pub fn maybe_sent(&self) -> bool {
        self.0.captured.lock().as_ref().is_some_and(|connection| connection.connection_metadata().is_some())
            || self.resolve(CANCELLED) == SENT
    }

    /// The first stage that is set is final.
    fn resolve(&self, stage: u8) -> u8 {
        let resolved = self.0.stage.compare_exchange(PENDING, stage, Ordering::AcqRel, Ordering::Acquire);
        resolved.map_or_else(|earlier| earlier, |_| stage)
    }
}
