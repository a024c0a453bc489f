//! Store operations that must not be left half done: a row marked as published must really be published.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

/// How long to wait for an operation when nothing else can continue.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one operation at a time. If its caller stops waiting, the operation continues with the next call.
pub(super) struct CancelSafeOp<T>(Option<BoxFuture<'static, T>>);

impl<T> Default for CancelSafeOp<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> CancelSafeOp<T> {
    pub(super) const fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    /// Runs the operation after the current one has ended.
    pub(super) async fn run(&mut self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        self.join().await;
        self.start(work);
        self.join().await
    }

    /// Starts the operation, replacing the current one.
    pub(super) fn start(&mut self, work: impl Future<Output = T> + Send + 'static) {
        self.0 = Some(work.boxed());
    }

    /// Waits for the current operation, if there is one; returns its result.
    pub(super) async fn join(&mut self) -> Option<T> {
        let output = self.0.as_mut()?.await;
        self.0 = None;
        Some(output)
    }

    /// Like [`Self::join`], but waits only briefly.
    pub(super) async fn join_with_timeout(&mut self) -> Option<T> {
        tokio::time::timeout(FINISH_TIMEOUT, self.join()).await.ok().flatten()
    }
}
