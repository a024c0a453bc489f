//! The stream of a connection. It reports its progress, and holds the end of the input back until the
//! response is written.
//!
//! Neither value of hyper's `half_close` serves. Without it, a client that closes its sending side after the
//! request gets no response. With it, nobody notices that a consumer has hung up, and it gets a lease.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hub_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::activity::Activity;

pub(super) struct TrackedStream {
    stream: Stream,
    activity: Arc<Activity>,
    /// Whether hyper waits to read an end of the input that was held back.
    is_eof_deferred: bool,
}

impl TrackedStream {
    pub(super) const fn new(stream: Stream, activity: Arc<Activity>) -> Self {
        Self { stream, activity, is_eof_deferred: false }
    }
}

impl AsyncRead for TrackedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.activity.record_read();
            return read;
        }

        let is_eof = match &read {
            Poll::Ready(Ok(())) => buf.remaining() > 0,
            // A TLS client may close its side of TCP without `close_notify`.
            Poll::Ready(Err(error)) => error.kind() == io::ErrorKind::UnexpectedEof,
            Poll::Pending => false,
        };
        if is_eof && self.activity.owes_http1_response() {
            self.activity.half_close.set();
            self.is_eof_deferred = true;
            return Poll::Pending;
        }
        read
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.activity.record_write(written.is_pending());
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.activity.record_write(written.is_pending());
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.activity.record_write(flushed.is_pending());
        // hyper reads again only when it is woken, and the socket reports the end of the input only once.
        if self.is_eof_deferred && !self.activity.owes_http1_response() {
            self.is_eof_deferred = false;
            cx.waker().wake_by_ref();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
