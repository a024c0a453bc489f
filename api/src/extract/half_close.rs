//! Tells a handler that waits when its client has closed the sending side of the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use tokio_util::sync::CancellationToken;

/// Whether the client of an HTTP/1 connection has stopped sending. It may have left, or may still read: the
/// server cannot tell. So a long poll responds at once, which serves the one and frees the slot of the other.
#[derive(Clone, Debug, Default)]
pub(crate) struct HalfClose(Arc<InputState>);

#[derive(Debug, Default)]
struct InputState {
    ended: CancellationToken,
    has_waiter: AtomicBool,
}

impl HalfClose {
    /// Records that the connection has a new request.
    pub(crate) fn begin_request(&self) {
        self.0.has_waiter.store(false, Ordering::Relaxed);
    }

    /// Whether the handler of the current request may wait. It says so by extracting this.
    pub(crate) fn has_waiter(&self) -> bool {
        self.0.has_waiter.load(Ordering::Relaxed)
    }

    /// Records that the input has ended.
    pub(crate) fn set(&self) {
        self.0.ended.cancel();
    }

    /// Whether the input has ended.
    pub(crate) fn is_set(&self) -> bool {
        self.0.ended.is_cancelled()
    }

    /// Waits until the input has ended.
    pub(crate) async fn wait(&self) {
        self.0.ended.cancelled().await;
    }
}

impl<S: Sync> FromRequestParts<S> for HalfClose {
    type Rejection = !;

    /// A request from within the process has no connection, so its input never ends.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        let half_close: Self = parts.extensions.remove().unwrap_or_default();
        half_close.0.has_waiter.store(true, Ordering::Relaxed);
        Ok(half_close)
    }
}
