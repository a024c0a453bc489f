//! Lets sends share requests. A send goes at once while fewer than [`MAX_REQUESTS`] are in flight. Otherwise
//! it waits, and the next request takes all that wait.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hyper::header::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use url::Url;

use super::exchange::{NodeOutcome, exchange};
use super::merged_request::{self, Part};
use super::options::Connector;
use super::source;

/// More than one, so that a request that hangs does not stall all sends.
const MAX_REQUESTS: usize = 4;
const MAX_REQUEST_SENDS: usize = 500;
/// Proxies often refuse a body of 1 MB.
const MAX_REQUEST_BYTES: usize = 512 << 10;
const MAX_QUEUED_SENDS: usize = 100_000;
const MAX_QUEUED_BYTES: usize = 512 << 20;

/// Only sends to the same node with the same token share a request.
type Destination = (Url, Option<HeaderValue>);

/// The mergers that are in use.
#[derive(Debug, Default)]
pub(super) struct Mergers(Mutex<HashMap<Destination, Weak<Merger>>>);

impl Mergers {
    pub(super) fn get(&self, connector: &Connector, destination: Destination) -> Arc<Merger> {
        let mut mergers = self.0.lock();
        if let Some(merger) = mergers.get(&destination).and_then(Weak::upgrade) {
            return merger;
        }

        mergers.retain(|_, merger| merger.strong_count() > 0);
        let merger = Arc::new(Merger {
            connector: connector.clone(),
            destination: destination.clone(),
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
            queue: Mutex::default(),
        });
        mergers.insert(destination, Arc::downgrade(&merger));
        merger
    }
}

/// What became of a send's attempt.
pub(super) enum Attempt {
    Ended(NodeOutcome),
    /// The caller must make a request of its own, and hold the permit meanwhile.
    Alone(Option<OwnedSemaphorePermit>),
}

/// How a send leaves the queue.
#[derive(Debug)]
enum Turn {
    Alone(OwnedSemaphorePermit),
    /// Its outcome follows, or `None` if it must go alone after all.
    Merged(oneshot::Receiver<Option<NodeOutcome>>),
}

#[derive(Debug)]
pub(super) struct Merger {
    connector: Connector,
    destination: Destination,
    requests: Arc<Semaphore>,
    queue: Mutex<Queue>,
}

impl Merger {
    /// Dropping the future leaves the other sends of its request undisturbed.
    pub(super) async fn attempt(self: &Arc<Self>, part: Part, timeout: Duration) -> Attempt {
        let url = &self.destination.0;
        let deadline = source::instant() + timeout;
        let not_sent =
            |cause| Attempt::Ended(NodeOutcome::NotSent(format!("{url}: not asked, since {cause}")));

        let (sender, receiver) = oneshot::channel();
        if !self.queue.lock().try_push(Queued { part, deadline, turn: sender }) {
            return not_sent("too many sends wait for it");
        }

        match self.wait_for_turn(receiver, deadline).await {
            None => not_sent("it has not answered earlier sends"),
            Some(Turn::Alone(permit)) => Attempt::Alone(Some(permit)),
            Some(Turn::Merged(outcome)) => match tokio::time::timeout_at(deadline.into(), outcome).await {
                Ok(Ok(outcome)) => outcome.map_or(Attempt::Alone(None), Attempt::Ended),
                Ok(Err(_)) | Err(_) => Attempt::Ended(NodeOutcome::late(url, timeout)),
            },
        }
    }

    /// Whichever waiting send gets a permit starts the next request.
    async fn wait_for_turn(
        self: &Arc<Self>,
        mut turn: oneshot::Receiver<Turn>,
        deadline: Instant,
    ) -> Option<Turn> {
        let mut timeout = pin!(tokio::time::sleep_until(deadline.into()));
        loop {
            tokio::select! {
                biased;
                turn = &mut turn => return turn.ok(),
                () = &mut timeout => break,
                permit = Arc::clone(&self.requests).acquire_owned() => self.start_request(permit.ok()?),
            }
        }

        // Another thread may be taking it just now.
        turn.close();
        turn.try_recv().ok()
    }

    fn start_request(self: &Arc<Self>, permit: OwnedSemaphorePermit) {
        let sends = match <[Queued; 1]>::try_from(self.queue.lock().take_request()) {
            Ok([only]) => return drop(only.turn.send(Turn::Alone(permit))),
            Err(sends) => sends,
        };
        let Some(deadline) = sends.iter().map(|send| send.deadline).max() else { return };

        let start = |Queued { part, turn, .. }| {
            let (sender, receiver) = oneshot::channel();
            turn.send(Turn::Merged(receiver)).ok().map(|()| (part, sender))
        };
        let (parts, callers): (Vec<_>, Vec<_>) = sends.into_iter().filter_map(start).unzip();

        let merger = Arc::clone(self);
        #[expect(
            clippy::disallowed_methods,
            reason = "a client has no lifecycle, and the task has a deadline"
        )]
        tokio::spawn(async move {
            let mut outcomes = merger.send(&parts, deadline).await.into_iter().flatten();
            for caller in callers {
                // The caller may have stopped waiting.
                let _ = caller.send(outcomes.next());
            }
            drop(permit);
        });
    }

    async fn send(&self, parts: &[Part], deadline: Instant) -> Option<Vec<NodeOutcome>> {
        let (url, authorization) = &self.destination;
        // Each send then meets this error by itself.
        let request = merged_request::request(url, authorization.as_ref(), parts).ok()?;

        let timeout = deadline.saturating_duration_since(source::instant());
        merged_request::split(url, exchange(&self.connector, url, request, timeout).await, parts.len())
    }
}

#[derive(Debug)]
struct Queued {
    part: Part,
    deadline: Instant,
    turn: oneshot::Sender<Turn>,
}

#[derive(Debug, Default)]
struct Queue {
    sends: VecDeque<Queued>,
    bytes: usize,
}

impl Queue {
    fn try_push(&mut self, send: Queued) -> bool {
        let fits = self.sends.len() < MAX_QUEUED_SENDS && self.bytes + send.part.size() <= MAX_QUEUED_BYTES;
        if fits {
            self.bytes += send.part.size();
            self.sends.push_back(send);
        }
        fits
    }

    /// The first sends that fit into one request, without those whose callers have left.
    fn take_request(&mut self) -> Vec<Queued> {
        let (mut sends, mut bytes) = (Vec::new(), 0);
        while sends.len() < MAX_REQUEST_SENDS
            && let Some(send) = self.sends.pop_front_if(|send| bytes + send.part.size() <= MAX_REQUEST_BYTES)
        {
            self.bytes -= send.part.size();
            if !send.turn.is_closed() {
                bytes += send.part.size();
                sends.push(send);
            }
        }
        sends
    }
}
