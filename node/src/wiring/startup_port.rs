//! Serves the REST port while the node is starting, and reports what the node is waiting for.

use std::sync::Arc;

use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::address::share;
use super::base::Base;
use crate::coded::CodedError;
use crate::supervisor;

const KIND: TaskKind =
    TaskKind { name: "startup", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Answers for the node until it is closed. Cheap to clone.
#[derive(Clone)]
pub struct StartupPort {
    reason: Arc<watch::Sender<Arc<str>>>,
    stop: CancellationToken,
}

impl StartupPort {
    /// Starts answering on this listener. The receiver closes after the last answer.
    ///
    /// # Errors
    /// The listener cannot be used.
    pub fn open(base: &Base, rest: &TcpListener) -> Result<(Self, oneshot::Receiver<()>), CodedError> {
        let listener = share(rest)?;
        let (reason, said) = watch::channel(Arc::from("the node is starting"));
        let (over, left) = oneshot::channel();
        let stop = CancellationToken::new();
        let served = hub_api::serve_startup(listener, Arc::clone(&base.encryption.rest), said, stop.clone());
        base.tasks.once(KIND, |_| async move {
            let served = served.await;
            drop(over);
            Ok(served?)
        });
        Ok((Self { reason: Arc::new(reason), stop }, left))
    }

    /// Reports what the node is waiting for, and logs it when it changes.
    pub fn say(&self, reason: &str) {
        let changed = self.reason.send_if_modified(|known| {
            let changed = **known != *reason;
            if changed {
                *known = reason.into();
            }
            changed
        });
        if changed {
            info!(reason, "this node is not up yet");
            supervisor::waiting(reason);
        }
    }

    /// From now on, the node itself answers.
    pub fn close(&self) {
        self.stop.cancel();
    }
}
