//! The lines of the targets ([`Lines`]), shared between those that accept messages and the task that measures the lines.

use std::collections::HashMap;
use std::fmt::Display;

use hub_core::id::ServiceName;
use hub_core::message::{Line, Lines, NewMessage};
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// `None` while this node gives out no places in the lines.
#[derive(Default)]
pub(crate) struct SharedLines {
    lines: Mutex<Option<Lines>>,
    joined: Notify,
}

impl SharedLines {
    /// This node gives out places from now on.
    pub(crate) fn begin(&self, now: Timestamp) {
        self.lines.lock().get_or_insert_with(|| Lines::new(now));
    }

    /// This node gives out no more places.
    pub(crate) fn end(&self) {
        *self.lines.lock() = None;
    }

    /// When a message that has to wait from `now` on counts as due, unless it stands at the end of its line.
    pub(crate) fn place(&self, message: &NewMessage, now: Timestamp) -> Option<Timestamp> {
        let place = self.lines.lock().as_mut()?.place(&message.target, &message.sender, now);
        self.joined.notify_one();
        place
    }

    /// Whether the sender of this message has little in the line, compared with others.
    pub(crate) fn has_little(&self, message: &NewMessage) -> bool {
        self.lines.lock().as_ref().is_some_and(|lines| lines.has_little(&message.target, &message.sender))
    }

    /// Waits until a message has joined a line.
    pub(crate) async fn joined(&self) {
        self.joined.notified().await;
    }

    /// Measures the lines that messages have joined. `look` finds those of some targets.
    pub(crate) async fn measure<E: Display, F>(&self, clock: &dyn Clock, look: impl Fn(Vec<ServiceName>) -> F)
    where
        F: Future<Output = Result<HashMap<ServiceName, Line>, E>>,
    {
        let moved = self.lines.lock().as_ref().map(|lines| lines.moved(clock.now())).unwrap_or_default();
        if moved.is_empty() {
            return;
        }
        match look(moved.clone()).await {
            Ok(found) => {
                let now = clock.now();
                if let Some(lines) = self.lines.lock().as_mut() {
                    for target in &moved {
                        lines.measure(target, found.get(target).copied(), now);
                    }
                }
            }
            Err(error) => tracing::debug!(%error, "the lines of the targets could not be measured"),
        }
    }
}
