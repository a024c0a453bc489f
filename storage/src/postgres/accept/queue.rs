//! The queue of messages to write: callers add units, and each flush takes what has accumulated.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, AcceptRefusal, Accepted, StoreError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// Maximum number of rows and bytes in one flush. A larger unit is written alone.
pub(super) const MAX_FLUSH_ROWS: usize = 512;
pub(super) const MAX_FLUSH_BYTES: usize = 2 << 20;
/// Maximum number of rows and bytes waiting.
const MAX_QUEUED_ROWS: usize = 50_000;
const MAX_QUEUED_BYTES: usize = 256 << 20;
/// While one flush is in progress, another begins only when this many rows are waiting, because a few large
/// statements have a much higher throughput than many small ones.
const CONCURRENT_FLUSH_MIN_ROWS: usize = MAX_FLUSH_ROWS / 2;
/// Another flush also begins when the current one has taken this long.
const MAX_LINGER: Duration = Duration::from_millis(20);

/// The answer to one message.
pub(super) type AcceptResult = Result<Accepted, AcceptRefusal>;

/// Messages of one caller that are written in one statement.
pub(super) struct WriteUnit {
    pub(super) messages: Vec<NewMessage>,
    pub(super) mode: AcceptMode,
    pub(super) bytes: usize,
    pub(super) deadline: Instant,
    pub(super) response: oneshot::Sender<Result<Vec<AcceptResult>, StoreError>>,
    pub(super) ticket: Arc<Ticket>,
}

/// Records whether a unit was taken for writing, or its caller gave up first.
#[derive(Default)]
pub(super) struct Ticket(AtomicU8);

impl Ticket {
    const TAKEN: u8 = 1;
    const CANCELLED: u8 = 2;

    fn try_transition(&self, new_state: u8) -> bool {
        self.0.compare_exchange(0, new_state, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Gives up because the caller's deadline has passed. `true` if the unit will certainly not be written.
    pub(super) fn try_cancel(&self) -> bool {
        self.try_transition(Self::CANCELLED)
    }
}

/// The queue in front of the flushers.
#[derive(Default)]
pub(in crate::postgres) struct WriteQueue {
    state: Mutex<State>,
    notify: Notify,
}

#[derive(Default)]
struct State {
    units: VecDeque<WriteUnit>,
    rows: usize,
    bytes: usize,
    closed: bool,
    /// Number of flushes in progress.
    flushes_in_flight: usize,
    /// Number of flushes started so far.
    flushes_started: u64,
}

impl WriteQueue {
    pub(super) fn push(&self, unit: WriteUnit) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(StoreError::Unavailable {
                reason: "the store is stopping".to_owned(),
                retryable: false,
            });
        }
        if state.rows >= MAX_QUEUED_ROWS || state.bytes >= MAX_QUEUED_BYTES {
            return Err(StoreError::Overloaded);
        }
        state.rows += unit.messages.len();
        state.bytes += unit.bytes;
        // The flusher notified of the first unit waits until it is time to write.
        let notified = state.units.is_empty() || state.should_flush();
        state.units.push_back(unit);
        drop(state);
        if notified {
            self.notify.notify_one();
        }
        Ok(())
    }

    /// Waits for units and takes the next flush. `None` when the queue is closed and empty.
    pub(super) async fn take(&self) -> Option<Flush<'_>> {
        let mut waited_since = None;
        loop {
            let notified = self.notify.notified();
            let next = self.state.lock().next_action(waited_since);
            match next {
                FlusherAction::Write { units, more } => {
                    if more {
                        // Another flusher handles the rest.
                        self.notify.notify_one();
                    }
                    return Some(Flush { queue: self, units });
                }
                FlusherAction::Exit => {
                    self.notify.notify_one();
                    return None;
                }
                FlusherAction::Linger { flushes_started } => {
                    waited_since =
                        tokio::time::timeout(MAX_LINGER, notified).await.err().map(|_| flushes_started);
                }
                FlusherAction::Sleep => {
                    notified.await;
                    waited_since = None;
                }
            }
        }
    }

    /// Removes everything that waits. It will not be written.
    pub(super) fn drain(&self) -> Vec<WriteUnit> {
        let mut state = self.state.lock();
        (state.rows, state.bytes) = (0, 0);
        state.units.drain(..).filter(|unit| unit.ticket.try_transition(Ticket::TAKEN)).collect()
    }

    /// Stops accepting units; those already waiting are still written.
    pub(in crate::postgres) fn close(&self) {
        self.state.lock().closed = true;
        self.notify.notify_one();
    }
}

/// What a flusher does next.
enum FlusherAction {
    /// Write these units. `more`: others are waiting.
    Write { units: Vec<WriteUnit>, more: bool },
    /// Let more units accumulate during the current flush. `flushes_started`: the number of flushes started
    /// so far.
    Linger { flushes_started: u64 },
    /// Wait for the first unit.
    Sleep,
    /// End, because the queue is closed and empty.
    Exit,
}

/// Units that are written together. The flush counts as in progress until this is dropped.
pub(super) struct Flush<'a> {
    queue: &'a WriteQueue,
    pub(super) units: Vec<WriteUnit>,
}

impl Drop for Flush<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        state.flushes_in_flight = state.flushes_in_flight.saturating_sub(1);
    }
}

impl State {
    /// `waited_since`: the number of flushes started before the flusher's linger time ran out.
    fn next_action(&mut self, waited_since: Option<u64>) -> FlusherAction {
        // No flush has started in all that time: the current one is holding up the others.
        let is_stuck = waited_since == Some(self.flushes_started);
        let units = if is_stuck || self.should_flush() { self.next_flush() } else { Vec::new() };
        let more = !self.units.is_empty();
        if !units.is_empty() {
            self.flushes_in_flight += 1;
            self.flushes_started += 1;
            return FlusherAction::Write { units, more };
        }
        match (more, self.closed) {
            (true, _) => FlusherAction::Linger { flushes_started: self.flushes_started },
            (false, true) => FlusherAction::Exit,
            (false, false) => FlusherAction::Sleep,
        }
    }

    /// Whether to write the waiting units now.
    fn should_flush(&self) -> bool {
        self.closed || self.flushes_in_flight == 0 || self.rows >= CONCURRENT_FLUSH_MIN_ROWS
    }

    fn next_flush(&mut self) -> Vec<WriteUnit> {
        let mut flush = Vec::new();
        let mut rows = 0;
        let mut bytes = 0;
        while let Some(unit) = self.units.front() {
            rows += unit.messages.len();
            bytes += unit.bytes;
            let atomic = unit.mode == AcceptMode::Atomic;
            let alone = atomic && !flush.is_empty();
            if alone || (!flush.is_empty() && (rows > MAX_FLUSH_ROWS || bytes > MAX_FLUSH_BYTES)) {
                break;
            }
            let Some(unit) = self.units.pop_front() else { break };
            self.rows = self.rows.saturating_sub(unit.messages.len());
            self.bytes = self.bytes.saturating_sub(unit.bytes);
            if !unit.ticket.try_transition(Ticket::TAKEN) {
                rows -= unit.messages.len();
                bytes -= unit.bytes;
                continue;
            }
            flush.push(unit);
            if atomic {
                break;
            }
        }
        flush
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn unit(bytes: usize, atomic: bool) -> WriteUnit {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let deadline = Instant::now();
        let (response, _) = oneshot::channel();
        let mode = if atomic { AcceptMode::Atomic } else { AcceptMode::Each };
        WriteUnit { messages: Vec::new(), mode, bytes, deadline, response, ticket: Arc::default() }
    }

    #[tokio::test]
    async fn a_flush_is_bounded_and_an_atomic_unit_goes_alone() {
        let queue = WriteQueue::default();
        for (bytes, atomic) in [(1, false), (2, false), (3, true), (MAX_FLUSH_BYTES, false), (4, false)] {
            queue.push(unit(bytes, atomic)).unwrap();
        }
        let cancelled = unit(5, false);
        assert!(cancelled.ticket.try_cancel());
        let ticket = Arc::clone(&cancelled.ticket);
        queue.push(cancelled).unwrap();
        queue.close();
        let mut flushes = Vec::new();
        while let Some(flush) = queue.take().await {
            flushes.push(flush.units.iter().map(|unit| unit.bytes).collect::<Vec<_>>());
        }
        assert_eq!(flushes, [vec![1, 2], vec![3], vec![MAX_FLUSH_BYTES], vec![4]]);
        assert!(!ticket.try_cancel(), "given up only once");
        assert!(queue.push(unit(1, false)).is_err());
    }

    /// The flush that starts immediately, if any.
    fn begins(queue: &WriteQueue) -> Option<Flush<'_>> {
        queue.take().now_or_never().flatten()
    }

    #[tokio::test]
    async fn a_second_flush_begins_if_many_messages_wait_or_the_first_is_stuck() {
        let queue = WriteQueue::default();
        let push = || queue.push(unit(1, false)).unwrap();
        push();
        let first = begins(&queue).expect("nothing is under way");
        push();
        assert!(begins(&queue).is_none(), "waiting units accumulate");
        queue.state.lock().rows = CONCURRENT_FLUSH_MIN_ROWS;
        let second = begins(&queue).expect("a crowd");
        queue.state.lock().rows = 0;
        push();
        drop(first);
        assert!(begins(&queue).is_none(), "one is still under way");
        let third = queue.take().await.expect("it is stuck");
        assert_eq!(third.units.len(), 1);
        push();
        drop((second, third));
        assert!(begins(&queue).is_some(), "none is under way any more");
    }
}
