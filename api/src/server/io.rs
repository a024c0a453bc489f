//! A connection with time limits: for a header to arrive, for the wait until the next request, and for a
//! client that watches to take what it is sent. The HTTP library drops a request as soon as it reads the end
//! of the input, so the connection holds that end back until the response is written.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hub_core::error::code;
use hub_core::port::Clock;
use hub_core::reloadable::Reloadable;
use hub_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::options::ServerOptions;
use super::raw;
use crate::extract::HalfClose;
use crate::problem::Problem;

/// Shared between the requests of one connection and its I/O.
#[derive(Debug)]
pub(super) struct Activity {
    opened: Instant,
    in_flight: AtomicUsize,
    requests_started: AtomicUsize,
    idle_since_ms: AtomicU64,
    expired: AtomicUsize,
    /// Set when the input of an HTTP/1 connection has ended.
    pub(super) half_close: HalfClose,
}

const TIMEOUT_LABELS: [&str; 4] = ["", "header_timeout", "idle_timeout", "write_timeout"];
const HEADER_TIMEOUT: usize = 1;
const IDLE_TIMEOUT: usize = 2;
const WRITE_TIMEOUT: usize = 3;

/// A request in progress.
pub(super) struct RequestGuard {
    activity: Arc<Activity>,
}

impl Activity {
    pub(super) fn new(opened: Instant) -> Self {
        Self {
            opened,
            in_flight: AtomicUsize::new(0),
            requests_started: AtomicUsize::new(0),
            idle_since_ms: AtomicU64::new(0),
            expired: AtomicUsize::new(0),
            half_close: HalfClose::default(),
        }
    }

    pub(super) fn begin(self: &Arc<Self>) -> RequestGuard {
        self.half_close.begin_request();
        self.requests_started.fetch_add(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        RequestGuard { activity: Arc::clone(self) }
    }

    /// Why the connection was ended for taking too long, if it was.
    pub(super) fn expired(&self) -> Option<&'static str> {
        TIMEOUT_LABELS.get(self.expired.load(Ordering::Relaxed)).copied().filter(|reason| !reason.is_empty())
    }

    fn idle_since(&self) -> Instant {
        self.opened + Duration::from_millis(self.idle_since_ms.load(Ordering::Relaxed))
    }
}

impl RequestGuard {
    /// Records that the request has been answered.
    pub(super) fn end(self, now: Instant) {
        let since = now.saturating_duration_since(self.activity.opened);
        let since = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        self.activity.idle_since_ms.store(since, Ordering::Relaxed);
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.activity.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The stream of a connection, with its time limits.
pub(super) struct TimeoutStream {
    stream: Stream,
    activity: Arc<Activity>,
    clock: Arc<dyn Clock>,
    header_timeout: Reloadable<Duration>,
    idle_timeout: Duration,
    write_timeout: Duration,
    /// Runs while a client that watches takes nothing.
    write_timer: Option<Pin<Box<Sleep>>>,
    /// When the current header began to arrive, and how many requests had begun by then.
    header: Option<(Instant, usize)>,
    /// Whether the first line of that header is still arriving.
    first_line: bool,
    /// Whether the connection uses HTTP/2, whose frames also arrive between requests. `None` until the first
    /// bytes have arrived.
    http2: Option<bool>,
    timer: Option<(Pin<Box<Sleep>>, Instant)>,
    /// Our own output, which is sent before anything else.
    raw_response: Vec<u8>,
    /// Whether the last write or flush could not finish, so that a part of a response is still in a buffer.
    is_write_pending: bool,
    /// Whether the layer above waits to read an end of the input that was held back.
    is_eof_deferred: bool,
    /// Whether the last read found nothing during a request, and so started no timer.
    needs_timer: bool,
}

impl TimeoutStream {
    pub(super) fn new(
        stream: Stream,
        activity: Arc<Activity>,
        clock: Arc<dyn Clock>,
        options: &ServerOptions,
    ) -> Self {
        Self {
            stream,
            activity,
            clock,
            header_timeout: options.header_timeout.clone(),
            idle_timeout: options.idle_timeout,
            write_timeout: options.write_timeout,
            write_timer: None,
            header: None,
            first_line: false,
            http2: None,
            timer: None,
            raw_response: Vec::new(),
            is_write_pending: false,
            is_eof_deferred: false,
            needs_timer: false,
        }
    }

    /// Whether a request is in progress, or its response is not written completely.
    fn has_pending_response(&self) -> bool {
        self.is_write_pending || self.activity.in_flight.load(Ordering::Relaxed) > 0
    }

    fn on_read(&mut self, bytes: &[u8]) {
        let http2 = *self.http2.get_or_insert_with(|| bytes.starts_with(b"PRI"));
        let begun = self.activity.requests_started.load(Ordering::Relaxed);
        let same_header = self.header.is_some_and(|(_, then)| then == begun);
        if !http2 && !same_header && self.activity.in_flight.load(Ordering::Relaxed) == 0 {
            self.header = Some((self.clock.instant(), begun));
            self.first_line = true;
        }
        self.first_line = self.first_line && !bytes.contains(&b'\n');
    }

    /// When the connection times out, and why. `None` while a request is in progress: it has its own
    /// deadline.
    fn deadline(&mut self) -> Option<(Instant, usize)> {
        if self.activity.in_flight.load(Ordering::Relaxed) > 0 {
            self.header = None;
            return None;
        }
        let begun = self.activity.requests_started.load(Ordering::Relaxed);
        match self.header {
            Some((since, then)) if then == begun => {
                return Some((since + *self.header_timeout.get(), HEADER_TIMEOUT));
            }
            _ => self.header = None,
        }
        if begun == 0 {
            return Some((self.activity.opened + *self.header_timeout.get(), HEADER_TIMEOUT));
        }
        Some((self.activity.idle_since() + self.idle_timeout, IDLE_TIMEOUT))
    }

    /// Called when there is nothing to read. Ready once that has lasted too long. The timer is reset only
    /// when it has fired or would fire too late, not for every request.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let deadline = self.deadline();
            self.needs_timer = deadline.is_none();
            let Some((deadline, reason)) = deadline else { return Poll::Pending };
            let now = self.clock.instant();
            if now >= deadline {
                self.expire(cx, reason);
                return Poll::Ready(());
            }
            let late = match &mut self.timer {
                None => true,
                Some((_, armed)) => *armed > deadline || *armed <= now,
            };
            if late {
                let at = tokio::time::Instant::from_std(deadline);
                match &mut self.timer {
                    Some((sleep, armed)) => {
                        sleep.as_mut().reset(at);
                        *armed = deadline;
                    }
                    None => self.timer = Some((Box::pin(tokio::time::sleep_until(at)), deadline)),
                }
            }
            let Some((sleep, _)) = &mut self.timer else { return Poll::Pending };
            ready!(sleep.as_mut().poll(cx));
        }
    }

    /// After a response, the layer above reads again only when it is woken. The socket does not do that for
    /// an idle connection, nor a second time for the end of the input.
    fn resume_reading(&mut self, cx: &mut Context<'_>) {
        let is_overdue = self.needs_timer && self.poll_timeout(cx).is_ready();
        if is_overdue || (self.is_eof_deferred && !self.has_pending_response()) {
            self.is_eof_deferred = false;
            cx.waker().wake_by_ref();
        }
    }

    fn expire(&mut self, cx: &mut Context<'_>, reason: usize) {
        self.activity.expired.store(reason, Ordering::Relaxed);
        if reason == HEADER_TIMEOUT && self.http2 != Some(true) {
            let seconds = self.header_timeout.get().as_secs_f32();
            let detail = format!("the request's header did not arrive within {seconds} s");
            let response = raw::problem_response(&Problem::new(code::HEADER_TIMEOUT, detail));
            // A peer that sends nothing may not read either. Whatever it does not read is lost with the
            // connection.
            let _best_effort = Pin::new(&mut self.stream).poll_write(cx, &response).is_ready()
                && Pin::new(&mut self.stream).poll_flush(cx).is_ready();
        }
    }

    /// Replaces `output` if it is the library's own response to a header that never became a request; `false`
    /// if it is not. The replacement is sent before all other output.
    fn replace_error_response(&mut self, output: &[u8]) -> bool {
        let begun = self.activity.requests_started.load(Ordering::Relaxed);
        if self.http2 == Some(true)
            || self.activity.in_flight.load(Ordering::Relaxed) > 0
            || self.header.is_none_or(|(_, then)| then != begun)
        {
            return false;
        }
        let Some(response) = raw::replacement_for(output, self.first_line) else { return false };
        self.raw_response = response;
        true
    }

    /// Passes on the result of a write. Fails once a client that watches has taken nothing for too long: its
    /// response would stay in memory. It can come back and resume.
    fn with_write_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.is_write_pending = written.is_pending();
        if written.is_ready() || !self.activity.half_close.has_waiter() {
            self.write_timer = None;
            return written;
        }
        let limit = self.write_timeout;
        let stalled = self.write_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        ready!(stalled.as_mut().poll(cx));
        self.activity.expired.store(WRITE_TIMEOUT, Ordering::Relaxed);
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Writes our own output.
    fn poll_raw_response(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.raw_response.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.raw_response))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.raw_response.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for TimeoutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        let is_eof = match &read {
            Poll::Ready(Ok(())) => buf.filled().len() == before && buf.remaining() > 0,
            // A TLS client may close its side of TCP without `close_notify`.
            Poll::Ready(Err(error)) => error.kind() == io::ErrorKind::UnexpectedEof,
            Poll::Pending => false,
        };
        if is_eof && self.http2 != Some(true) && self.has_pending_response() {
            self.activity.half_close.set();
            self.is_eof_deferred = true;
            return self.poll_timeout(cx).map(Ok);
        }
        match read {
            Poll::Ready(result) => {
                if let Some(new) = buf.filled().get(before..).filter(|new| !new.is_empty()) {
                    self.on_read(new);
                }
                Poll::Ready(result)
            }
            // To the layer above, a connection that took too long has simply ended.
            Poll::Pending => self.poll_timeout(cx).map(Ok),
        }
    }
}

impl AsyncWrite for TimeoutStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_raw_response(cx))?;
        if self.replace_error_response(buf) {
            return Poll::Ready(Ok(buf.len()));
        }
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.with_write_timeout(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_raw_response(cx))?;
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        let flushed = self.with_write_timeout(cx, flushed);
        self.resume_reading(cx);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_raw_response(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_raw_response(cx))?;
        if bufs.first().is_some_and(|first| self.replace_error_response(first)) {
            return Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.with_write_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
