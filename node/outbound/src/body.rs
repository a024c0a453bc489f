//! Request bodies that record whether the request may have left this machine, and response bodies read up to a limit.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hub_core::delivery::TransportError;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper_util::client::legacy::connect::CaptureConnection;
use parking_lot::Mutex;

/// The request was abandoned before it left.
#[derive(Debug, thiserror::Error)]
#[error("the request was abandoned before it left")]
pub(super) struct GivenUp;

/// A body that is completely in memory.
#[derive(Debug)]
pub(super) struct Outgoing {
    data: Option<Bytes>,
    departure: Departure,
}

impl Outgoing {
    pub(super) fn new(data: Bytes, departure: Departure) -> Self {
        Self { data: (!data.is_empty()).then_some(data), departure }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = GivenUp;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, GivenUp>>> {
        if !self.departure.start() {
            return Poll::Ready(Some(Err(GivenUp)));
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
pub const KEPT: usize = 1024;
/// Bodies of up to this length are read to the end, so that the connection can be reused. Answers that count only as a whole,
/// such as those of participants, may be this long.
pub const DRAINED: usize = 64 * 1024;

/// How reading a response body ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// All of it was kept.
    Whole,
    /// It was longer than the call keeps.
    Cut,
    /// The rest did not arrive.
    Failed(TransportError),
}

/// Reads the response body, and puts its first `keep` bytes into `kept`. Stops after [`DRAINED`].
pub(super) async fn read(mut body: Incoming, keep: usize, kept: &mut BytesMut) -> Ending {
    let mut seen = 0_usize;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return Ending::Failed(TransportError::Broken) };
        let Ok(data) = frame.into_data() else { continue };
        seen = seen.saturating_add(data.len());
        let room = keep.saturating_sub(kept.len()).min(data.len());
        kept.extend_from_slice(data.get(..room).unwrap_or_default());
        if seen > DRAINED {
            break;
        }
    }
    if seen > keep { Ending::Cut } else { Ending::Whole }
}

/// Undecided: the request has neither left nor been held back.
const WAITS: u8 = 0;
/// The connection asked for the body: the head is about to be written.
const LEAVES: u8 = 1;
/// The caller was told that the request has not left.
const STAYS: u8 = 2;

/// Whether a request may have left this machine. The answer is final: if the request has not left when the question is asked, it
/// never will.
#[derive(Clone, Debug, Default)]
pub struct Departure(Arc<State>);

#[derive(Debug, Default)]
struct State {
    stage: AtomicU8,
    /// With HTTP/2, the head can leave before the connection asks for the body. Where HTTP/2 is possible, the request
    /// therefore counts as gone as soon as a connection has taken it.
    captured: Mutex<Option<CaptureConnection>>,
}

impl Departure {
    /// Notes that the request is about to be written. Returns `false` if it must not be.
    pub(super) fn start(&self) -> bool {
        self.settle(LEAVES) == LEAVES
    }

    pub(super) fn capture(&self, connection: CaptureConnection) {
        *self.0.captured.lock() = Some(connection);
    }

    /// Notes that the target has not processed the request, which therefore counts as not sent. A request that was held back
    /// stays held back.
    pub(super) fn reset(&self) {
        *self.0.captured.lock() = None;
        let _was_not_started =
            self.0.stage.compare_exchange(LEAVES, WAITS, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Whether some of the request may have been written. If not, none of it ever will be.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.0.captured.lock().as_ref().is_some_and(|connection| connection.connection_metadata().is_some())
            || self.settle(STAYS) == LEAVES
    }

    /// The first stage that is set is final.
    fn settle(&self, stage: u8) -> u8 {
        let settled = self.0.stage.compare_exchange(WAITS, stage, Ordering::AcqRel, Ordering::Acquire);
        settled.map_or_else(|known| known, |_| stage)
    }
}
