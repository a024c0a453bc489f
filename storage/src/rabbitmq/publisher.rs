//! Publishes envelopes: many at a time on one channel. The broker confirms each, and none waits for another.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hub_core::id::ServiceName;
use lapin::options::ConfirmSelectOptions;
use lapin::{Confirmation, Connection, Event};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::broker::Shared;
use super::connection::{channel, with_timeout};
use super::envelope::{Envelope, Payload, decode};
use super::error::Error;
use super::parking::Parker;
use super::queue_name::QueueKind;
use super::sender::{PublishResult, Sender};
use super::topology::Topology;

/// Maximum unconfirmed envelopes.
const MAX_UNCONFIRMED: usize = 1_000;
/// How long to wait for the results of envelopes after the connection has failed.
const CONFIRM_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Publishes the envelopes that it receives, over one connection at a time.
pub(super) struct Publisher {
    pub(super) shared: Arc<Shared>,
    pub(super) envelopes: mpsc::UnboundedReceiver<Envelope>,
    pub(super) dead_letters: mpsc::Receiver<Envelope>,
    /// Envelopes that were received, but not confirmed when the last connection ended.
    pub(super) retries: VecDeque<Envelope>,
    pub(super) parker: Parker,
}

/// The envelopes in progress on one connection.
pub(super) struct PublisherSession {
    sender: Sender,
    /// Envelopes to send.
    queued: VecDeque<Envelope>,
    in_flight: FuturesUnordered<BoxFuture<'static, PublishResult>>,
    blocked: bool,
}

impl Publisher {
    /// Prepares a channel, and continues with the envelopes left by the last connection.
    pub(super) async fn open_session(
        &mut self,
        connection: &Connection,
        topology: &Arc<Topology>,
    ) -> Result<PublisherSession, Error> {
        let channel = channel(connection).await?;
        with_timeout("turn confirmations on", channel.confirm_select(ConfirmSelectOptions::default()))
            .await?;
        let mut session = PublisherSession {
            sender: Sender::new(channel, topology, &self.shared.metrics.published),
            queued: std::mem::take(&mut self.retries),
            in_flight: FuturesUnordered::new(),
            blocked: false,
        };
        self.set_blocked(&mut session, connection.status().blocked());
        Ok(session)
    }

    /// Publishes until the connection fails, or until all is published after `stop`. In either case, pass the
    /// flight to [`Self::close_session`].
    pub(super) async fn run(
        &mut self,
        connection: &Connection,
        topology: &Topology,
        session: &mut PublisherSession,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let mut events = pin!(connection.events_listener());
        let mut gathered = Vec::new();
        loop {
            self.send(session);
            if stop.is_cancelled() && session.is_idle() && self.parker.is_idle() && self.envelopes.is_empty()
            {
                return Ok(());
            }
            let capacity = session.capacity();
            self.shared.metrics.unconfirmed.set(i64::try_from(session.in_flight.len()).unwrap_or(i64::MAX));
            tokio::select! {
                Some(done) = session.in_flight.next(), if !session.in_flight.is_empty() => self.on_result(done, topology, session)?,
                _ = self.envelopes.recv_many(&mut gathered, capacity), if capacity > 0 && session.queued.is_empty() => {
                    session.queued.extend(gathered.drain(..));
                }
                Some(notice) = self.dead_letters.recv(), if capacity > 0 && session.queued.is_empty() => {
                    session.queued.push_back(notice);
                }
                () = self.parker.step() => {}
                () = session.sender.wait_for_late() => {}
                event = events.next() => self.on_event(event, session)?,
                () = stop.cancelled(), if !stop.is_cancelled() => {}
            }
        }
    }

    fn on_event(&self, event: Option<Event>, session: &mut PublisherSession) -> Result<(), Error> {
        match event {
            Some(Event::ConnectionBlocked(reason)) => {
                tracing::warn!(%reason, "RabbitMQ takes nothing for now; publishing pauses");
                self.set_blocked(session, true);
            }
            Some(Event::ConnectionUnblocked) => {
                tracing::info!("RabbitMQ takes messages again");
                self.set_blocked(session, false);
            }
            // A soft error ends only one channel, whose user handles it.
            Some(Event::Error(source)) if !source.is_amqp_soft_error() => {
                return Err(Error::Broker { during: "keep the connection", source });
            }
            Some(_) => {}
            None => return Err(Error::Timeout("keep the connection")),
        }
        Ok(())
    }

    fn set_blocked(&self, session: &mut PublisherSession, blocked: bool) {
        session.blocked = blocked;
        self.shared.flow_control.set_open(!blocked);
        self.shared.metrics.blocked.set(i64::from(blocked));
        if !blocked {
            self.shared.refill.notify_one();
        }
    }

    /// Sends as many envelopes as may be in progress. Envelopes to a queue that cannot be used are given up.
    fn send(&self, session: &mut PublisherSession) {
        let now = self.shared.now();
        while session.capacity() > 0 {
            let Some(envelope) = session.queued.pop_front() else { break };
            if envelope.deadline <= now {
                envelope.abandon(&self.shared);
                continue;
            }
            let queue = envelope.payload.queue(&self.shared.options.prefix);
            let sent = session.sender.clone().deliver(queue, envelope);
            session.in_flight.push(sent.boxed());
        }
    }

    fn on_result(
        &mut self,
        done: PublishResult,
        topology: &Topology,
        session: &mut PublisherSession,
    ) -> Result<(), Error> {
        let PublishResult { envelope, result } = done;
        let metrics = &self.shared.metrics;
        let confirmation = match result {
            Some(Ok(confirmation)) => confirmation,
            Some(Err(error)) if error.is_queue_error() => {
                let (kind, target) = envelope.destination();
                topology.mark_unusable(kind, target, error);
                envelope.abandon(&self.shared);
                return Ok(());
            }
            Some(Err(error)) => {
                session.queued.push_back(envelope);
                return Err(error);
            }
            None => {
                tracing::debug!(service = %envelope.destination().1, "RabbitMQ did not confirm ids in time");
                envelope.abandon(&self.shared);
                return Ok(());
            }
        };
        match confirmation {
            Confirmation::Ack(None) | Confirmation::NotRequested => envelope.on_confirmed(&self.shared),
            Confirmation::Ack(Some(back)) => {
                // The returned message names its own envelope: when several are confirmed at once, their
                // results arrive in any order.
                let (kind, target) = envelope.destination();
                topology.invalidate(kind, target);
                envelope.abandon(&self.shared);
                if let Some(batch) = decode(&self.shared.options.prefix, &back.delivery) {
                    metrics.returned.inc_by(batch.count().into());
                    topology.invalidate(QueueKind::Work, &batch.target);
                    self.shared.publish_unreserved(batch.into_messages().collect());
                }
            }
            Confirmation::Nack(_) => {
                metrics.refused.inc_by(envelope.count().into());
                if let Payload::Work(batch) = envelope.payload {
                    self.shared.flow_control.on_rejected(&batch.target, batch.count());
                    self.parker.add(batch);
                }
            }
        }
        Ok(())
    }

    /// Called when the connection has ended: unconfirmed envelopes are sent over the next one.
    pub(super) async fn close_session(&mut self, mut session: PublisherSession) {
        let shared = &self.shared;
        shared.flow_control.set_open(false);
        let lost = async {
            while let Some(PublishResult { envelope, result }) = session.in_flight.next().await {
                match result {
                    Some(Ok(Confirmation::Ack(None))) => envelope.on_confirmed(shared),
                    _ => session.queued.push_back(envelope),
                }
            }
        };
        if tokio::time::timeout(CONFIRM_DRAIN_TIMEOUT, lost).await.is_err() {
            // A broker that is frozen or cut off does not answer. Flow control still counts what was sent, so
            // no envelope may be forgotten.
            session.sender.cancel();
            let silent =
                std::mem::take(&mut session.in_flight).map(|done| done.envelope).collect::<Vec<_>>().await;
            session.queued.extend(silent);
        }
        self.retries = session.queued;
    }
}

impl PublisherSession {
    /// How many more envelopes may be sent now.
    fn capacity(&self) -> usize {
        let counted = self.in_flight.len().saturating_sub(self.sender.late_count());
        if self.blocked { 0 } else { MAX_UNCONFIRMED.saturating_sub(counted) }
    }

    fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.in_flight.is_empty()
    }
}

impl Envelope {
    pub(super) fn destination(&self) -> (QueueKind, &ServiceName) {
        match &self.payload {
            Payload::Work(batch) => (QueueKind::Work, &batch.target),
            Payload::DeadLetter(notice) => (QueueKind::DeadLetter, &notice.target),
        }
    }

    /// Records that the broker has the envelope.
    fn on_confirmed(&self, shared: &Shared) {
        shared.metrics.confirmed.inc_by(self.count().into());
        match &self.payload {
            Payload::Work(batch) => shared.flow_control.on_confirmed(&batch.target, batch.count()),
            Payload::DeadLetter(_) => shared.metrics.dead_letters.inc(),
        }
    }

    /// Records that this node no longer publishes the envelope.
    fn abandon(&self, shared: &Shared) {
        match &self.payload {
            Payload::Work(batch) => shared.flow_control.cancel(&batch.target, batch.count()),
            Payload::DeadLetter(_) => shared.metrics.dead_letters_dropped.inc(),
        }
    }

    /// Its number of messages.
    pub(super) fn count(&self) -> u32 {
        match &self.payload {
            Payload::Work(batch) => batch.count(),
            Payload::DeadLetter(_) => 1,
        }
    }
}
