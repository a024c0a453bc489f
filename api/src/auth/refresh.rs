//! Lets a request wait until a key set has been read again.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

/// Anybody can send a token with an unknown key, so few requests may wait, and not for long.
const MAX_WAITING: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(4);

/// Gets `()` once keys are in use that were read after the request. Dropping it reports a failure.
pub type RefreshRequest = oneshot::Sender<()>;

/// Asks the task that keeps a key set up to date.
#[derive(Clone, Debug)]
pub struct KeyRefresher(mpsc::Sender<RefreshRequest>);

impl KeyRefresher {
    /// A refresher, and the requests for that task.
    pub fn channel() -> (Self, mpsc::Receiver<RefreshRequest>) {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        (Self(sender), receiver)
    }

    /// Returns whether the keys were read again.
    pub(super) async fn refresh(&self) -> bool {
        let (request, done) = oneshot::channel();
        self.0.try_send(request).is_ok() && matches!(tokio::time::timeout(TIMEOUT, done).await, Ok(Ok(())))
    }
}
