//! A route from a pull service to an exchange. A message is acked only once the broker has confirmed it, or
//! its reply has arrived. So a crash at any point repeats messages with their ids, and loses none. The hub
//! hands out one message of an ordering key at a time.

use std::cell::Cell;
use std::time::Duration;

use futures::channel::mpsc::{self, UnboundedSender};
use futures::future::{join, join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hub_core::time::Timestamp;
use hub_storage::rabbitmq;
use hub_storage::rabbitmq::bridge::{NotPublished, Publication, Publisher, Session};
use message_hub_client::batch::MAX_BATCH_BYTES;
use message_hub_client::{Error, ReceivedMessage};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::convert::{self, MessageField};
use crate::leases::{EXTEND_INTERVAL, Leases};
use crate::requests::{OutboundRequests, ReplyReceiver};
use crate::routes::OutboundRoute;
use crate::supervisor::{RouteError, Supervisor};

/// How many batches are on their way at a time.
const WORKERS: usize = 4;
const MAX_BATCH_SIZE: u32 = 100;
/// Before any size is known.
const FIRST_BATCH_SIZE: u32 = 4;
/// How many messages of a batch are read from the hub at a time, for their expiry.
const CONCURRENT_READS: usize = 16;

pub(crate) struct Outbound<'a> {
    route: OutboundRoute,
    supervisor: Supervisor<'a>,
    /// Whether the broker has closed a channel, and has confirmed nothing since. Each try uses a retry, so
    /// the route then takes one message at a time.
    is_probing: Cell<bool>,
    /// Whether a worker has waited long for its confirms.
    is_late: Cell<bool>,
    /// Follows the sizes of the last batch, so that large messages take little memory.
    batch_size: Cell<u32>,
}

/// Where a route that waits for replies leaves its confirmed messages.
struct RequestQueue<'a> {
    requests: &'a OutboundRequests<'a>,
    confirmed: UnboundedSender<(ReceivedMessage<'static>, ReplyReceiver)>,
}

impl<'a> Outbound<'a> {
    pub(crate) const fn new(supervisor: Supervisor<'a>, route: OutboundRoute) -> Self {
        Self {
            route,
            supervisor,
            is_probing: Cell::new(false),
            is_late: Cell::new(false),
            batch_size: Cell::new(FIRST_BATCH_SIZE),
        }
    }

    pub(crate) async fn run(&self) -> Result<(), Error> {
        let work = async |session: &Session| {
            session.find_exchange(&self.route.exchange).await?;
            if self.route.uses(MessageField::ExpiresAt) {
                self.supervisor.wait_for_read_scope().await?;
            }

            // When one worker fails, the others finish their batches.
            let stop = self.supervisor.bridge.stop.child_token();
            let workers = if self.is_probing.get() || self.route.reply.get().is_some() { 1 } else { WORKERS };
            join_all((0..workers).map(|_| self.work(session, &stop))).await.into_iter().collect()
        };
        self.supervisor.keep_connected(work).await
    }

    async fn work(&self, session: &Session, stop: &CancellationToken) -> Result<(), RouteError> {
        let _stops_others = stop.drop_guard_ref();
        let mut publisher = session.publisher().await?;
        let Some(mapping) = self.route.reply.get() else {
            return self.forward_all(session, &mut publisher, None, stop).await;
        };

        let replies = publisher.consume_replies().await?;
        let requests = OutboundRequests::new(&self.supervisor, mapping, &self.route.content_type);
        let (confirmed, open) = mpsc::unbounded();

        let queue = RequestQueue { requests: &requests, confirmed };
        let forwarding = self.forward_all(session, &mut publisher, Some(queue), stop);
        let completing = open.for_each_concurrent(None, |(message, reply)| requests.complete(message, reply));
        tokio::select! {
            (result, ()) = join(forwarding, completing) => result,
            never = requests.dispatch(replies) => match never {},
        }
    }

    async fn forward_all(
        &self,
        session: &Session,
        publisher: &mut Publisher,
        queue: Option<RequestQueue<'_>>,
        stop: &CancellationToken,
    ) -> Result<(), RouteError> {
        let is_probe = self.is_probing.get();

        while !stop.is_cancelled() && publisher.is_open() && self.is_probing.get() == is_probe {
            let received = if session.is_blocked() {
                Err(RouteError::Unconfirmed)
            } else {
                self.receive(queue.as_ref()).await
            };
            match received {
                // The route has failed during the poll.
                Ok(messages) if self.is_probing.get() != is_probe || !publisher.is_open() => {
                    self.leases().release(&messages).await?;
                }
                Ok(messages) => {
                    let messages = self.skip(messages).await?;
                    if !messages.is_empty() {
                        self.forward(publisher, &messages, queue.as_ref()).await?;
                        if is_probe {
                            self.is_probing.set(false);
                        }
                    }
                    if !self.is_late.get() && !self.is_probing.get() {
                        self.supervisor.record_success();
                    }
                }
                Err(error) => self.supervisor.back_off(error).await?,
            }
        }
        if stop.is_cancelled() || publisher.is_open() { Ok(()) } else { Err(RouteError::Closed) }
    }

    const fn leases(&self) -> Leases<'_> {
        Leases(&self.supervisor)
    }

    async fn receive(
        &self,
        queue: Option<&RequestQueue<'_>>,
    ) -> Result<Vec<ReceivedMessage<'static>>, RouteError> {
        let max = match queue {
            _ if self.is_probing.get() => 1,
            Some(queue) => queue.requests.free_slots().await.min(self.batch_size.get()),
            None => self.batch_size.get(),
        };
        let messages = self.leases().receive(self.route.service.as_str(), max).await?;

        let bytes: usize = messages.iter().map(|message| message.content.get().len()).sum();
        if let Some(fitting) = (MAX_BATCH_BYTES * messages.len()).checked_div(bytes) {
            self.batch_size.set(u32::try_from(fitting).unwrap_or(u32::MAX).clamp(1, MAX_BATCH_SIZE));
        }
        Ok(messages)
    }

    /// Acks the messages that the route does not carry, and returns the others.
    async fn skip(
        &self,
        messages: Vec<ReceivedMessage<'static>>,
    ) -> Result<Vec<ReceivedMessage<'static>>, RouteError> {
        let (skipped, carried): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|message| convert::is_skipped(message, &self.route));

        self.leases().ack_all(&Vec::from_iter(&skipped)).await?;
        self.supervisor.monitor.skipped.inc_by(skipped.len() as u64);
        Ok(carried)
    }

    async fn forward(
        &self,
        publisher: &mut Publisher,
        messages: &[ReceivedMessage<'static>],
        queue: Option<&RequestQueue<'_>>,
    ) -> Result<(), RouteError> {
        let (valid, publications) = self.convert(messages).await?;
        let replies: Vec<_> =
            valid.iter().map(|message| queue.map(|queue| queue.requests.open(message))).collect();

        let published = tokio::select! {
            published = publisher.publish(&publications) => published,
            never = self.keep_leases(&valid) => match never {},
        };
        self.is_late.set(false);
        if published.as_ref().is_err_and(rabbitmq::Error::is_channel_error) {
            self.is_probing.set(true);
        }

        let (mut done, mut failed) = (Vec::new(), Vec::new());
        for (index, (message, reply)) in valid.into_iter().zip(replies).enumerate() {
            match published.as_ref().ok().and_then(|results| results.get(index)) {
                Some(Ok(())) => {
                    self.supervisor.monitor.forwarded.inc();
                    match queue.zip(reply) {
                        Some((queue, reply)) => (queue.confirmed.unbounded_send((message.clone(), reply)))
                            .map_err(|_| RouteError::Stopped)?,
                        None => done.push(message),
                    }
                }
                Some(Err(cause)) => failed.push((message, nack_reason(message, Some(*cause)))),
                None => failed.push((message, nack_reason(message, None))),
            }
        }

        self.leases().ack_all(&done).await?;
        for (message, reason) in failed {
            self.supervisor.monitor.record_refusal(&format!("{reason} (message {})", message.id));
            self.leases().nack(message, &reason).await?;
        }
        Ok(published.map(drop)?)
    }

    /// Rejects the messages that cannot be converted, and returns the others with their publications.
    async fn convert<'m>(
        &self,
        messages: &'m [ReceivedMessage<'static>],
    ) -> Result<(Vec<&'m ReceivedMessage<'static>>, Vec<Publication>), RouteError> {
        let expiries: Vec<_> = stream::iter(messages)
            .map(|message| self.expiry(message))
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        let (mut valid, mut publications) = (Vec::new(), Vec::new());
        for (message, expires_at) in messages.iter().zip(expiries) {
            match convert::to_amqp(message, expires_at, &self.route) {
                Ok(publication) => {
                    valid.push(message);
                    publications.push(publication);
                }
                Err(error) => {
                    self.supervisor.monitor.record_refusal(&format!("{error} (message {})", message.id));
                    self.leases().reject(message, &error.to_string()).await?;
                }
            }
        }
        Ok((valid, publications))
    }

    /// A received message does not include its expiry, so it is read only if a template needs it.
    async fn expiry(&self, message: &ReceivedMessage<'_>) -> Result<Option<Timestamp>, RouteError> {
        if !self.route.uses(MessageField::ExpiresAt) {
            return Ok(None);
        }

        loop {
            match Box::pin(self.supervisor.bridge.read_message(message.id, Duration::ZERO)).await {
                Ok(stored) => return Ok(stored.and_then(|stored| stored.expires_at)),
                Err(error) => self.supervisor.back_off(error.into()).await?,
            }
        }
    }

    /// Runs while the confirms are awaited.
    async fn keep_leases(&self, messages: &[&ReceivedMessage<'_>]) -> ! {
        loop {
            sleep(EXTEND_INTERVAL).await;
            self.is_late.set(true);
            self.supervisor.record_failure(&RouteError::Unconfirmed);

            for message in messages {
                if let Err(error) = self.leases().extend(message).await {
                    self.supervisor.record_failure(&error);
                    break;
                }
            }
        }
    }
}

/// `cause` is `None` if the broker has not responded.
fn nack_reason(message: &ReceivedMessage<'_>, cause: Option<NotPublished>) -> String {
    match cause {
        Some(NotPublished::Unroutable) => format!(
            "the broker has no queue for the type {}: bind one, or add the type to the route's `skip_types`",
            message.message_type
        ),
        Some(cause @ NotPublished::Refused) => cause.to_string(),
        None => "the broker has not confirmed it, but may have it: see the bridge's log".to_owned(),
    }
}
