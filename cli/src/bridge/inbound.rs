//! A route from a queue to the hub. A message is acked only once the hub or the error queue has it, so a
//! crash at any point repeats messages with their idempotency keys, and loses none.
//!
//! A quorum queue drops a message that was requeued too often. So the route consumes only once the hub
//! responds, and holds its messages for as long as the hub or the error queue does not take them. It forwards
//! them even if the channel closes meanwhile, because the queue may have dropped them then. Before the route
//! stops or raises its prefetch, it cancels its consumer and forwards what has arrived.

use std::time::Duration;

use futures::FutureExt as _;
use hub_core::error::code;
use hub_storage::rabbitmq::bridge::{Consumer, Delivery, Publication, QueueVerdict, Session};
use message_hub_client::{Call, Error, MessageInput, Problem, source};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::convert::{self, BatchItem};
use super::routes::InboundRoute;
use super::supervisor::{RouteError, Supervisor};
use crate::batch_policy::{
    BATCH_PATH, BatchResponse, MAX_BATCH_BYTES, atomic_results, is_batch_refusal, is_key_reused,
    may_accept_smaller, parse_results,
};
use crate::{Failure, output};

/// Two batches, so that one arrives while the other is sent.
const PREFETCH: u16 = 1_000;
const BATCH_SIZE: usize = PREFETCH as usize / 2;
/// How often a standby asks for the lock. The broker logs each refusal.
const LOCK_INTERVAL: Duration = Duration::from_secs(5);
/// How often an idle route checks the hub and its token.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// A consumer that fails sooner may have failed because of a message.
const MIN_STABLE_TIME: Duration = Duration::from_secs(5);
const CONFIRM_WARNING_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Inbound<'a> {
    pub(super) route: InboundRoute,
    pub(super) supervisor: Supervisor<'a>,
}

/// A message that the hub does not have yet.
struct Pending {
    delivery: Delivery,
    item: BatchItem,
}

impl Inbound<'_> {
    pub(super) async fn run(&self) -> Result<(), Failure> {
        let stop = &self.supervisor.bridge.stop;
        let mut prefetch = PREFETCH;

        let work = async |session: &Session| {
            self.prepare(session).await?;
            if stop.is_cancelled() {
                return Err(RouteError::Stopped);
            }

            let consumer = session.consume(&self.route.queue, prefetch).await?;
            let started = source::instant();

            // A stop cancels at once, rather than after the current batch. Its ack would start new
            // deliveries, and the queue requeues those that are in flight at the cancel.
            let cancel = consumer.cancel();
            let result = tokio::select! {
                result = self.consume(session, consumer, prefetch) => result,
                Err(error) = stop.cancelled().then(|()| cancel) => Err(error.into()),
            };

            if prefetch == 1 && matches!(&result, Err(RouteError::Broker(error)) if error.is_unreadable()) {
                return Err(RouteError::Unreadable);
            }

            // One message may break the connection again, or the broker's consumer timeout may close the
            // channel again. The others must not be requeued each time.
            let may_recur = source::instant() < started + MIN_STABLE_TIME || session.is_open();
            prefetch = if result.is_err() && may_recur { 1 } else { PREFETCH };
            result
        };
        self.supervisor.keep_connected(work).await
    }

    /// Returns once this bridge may consume.
    async fn prepare(&self, session: &Session) -> Result<(), RouteError> {
        let InboundRoute { queue, error_queue, ordering_key_header, .. } = &self.route;
        session.consumer_count(queue).await?;
        session.ensure_queue(error_queue).await?;
        self.wait_for_hub().await?;
        self.check_queue(session).await?;
        if ordering_key_header.is_none() {
            return Ok(());
        }

        // Quorum queues have no exclusive consumers.
        if !self.try_lock(session).await? {
            output::note(&format!(
                "{}: another bridge has the queue's lock, so this one stands by",
                self.supervisor.monitor.name
            ));
            self.supervisor.record_success();
            while !self.try_lock(session).await? {
                self.supervisor.sleep(LOCK_INTERVAL).await?;
            }
            output::note(&format!("{}: takes over from the other bridge", self.supervisor.monitor.name));
            self.wait_for_hub().await?;
            self.check_queue(session).await?;
        }
        while session.consumer_count(queue).await? > 0 {
            self.supervisor.back_off(RouteError::OtherConsumer).await?;
        }
        Ok(())
    }

    /// Returns `false` if another bridge has the lock.
    async fn try_lock(&self, session: &Session) -> Result<bool, RouteError> {
        let InboundRoute { queue, lock_queue, .. } = &self.route;
        let broker = &self.supervisor.bridge.broker;

        // An internal error may also hide a missing permission, so it counts as a lock only while the queue
        // has a consumer.
        if broker.needs_lock_check(lock_queue)?
            && session.consumer_count(queue).await? > 0
            && broker.is_locked(lock_queue).await?
        {
            return Ok(false);
        }

        Ok(session.try_lock(lock_queue).await?)
    }

    async fn check_queue(&self, session: &Session) -> Result<(), RouteError> {
        if self.route.skip_queue_check {
            return Ok(());
        }

        match self.supervisor.bridge.broker.check_queue(&self.route.queue).await? {
            QueueVerdict::Suitable => Ok(()),
            QueueVerdict::Lossy(reason) => Err(RouteError::LossyQueue(reason)),
            QueueVerdict::Unknown(refusal) => {
                // The broker also refuses the check of a queue that was deleted meanwhile.
                session.consumer_count(&self.route.queue).await?;
                Err(RouteError::UncheckedQueue(refusal))
            }
        }
    }

    /// Waits until a dry run shows that the hub knows the token and the target.
    async fn wait_for_hub(&self) -> Result<(), RouteError> {
        let bridge = self.supervisor.bridge;
        let probe = MessageInput {
            message_type: Some("bridge.probe".to_owned()),
            content: Some("null".into()),
            ..convert::addressed(&self.route, bridge.sender.as_ref())
        };

        self.probe("/api/v1/messages?dry_run=true", &json!(probe)).await
    }

    async fn probe(&self, path: &str, body: &Value) -> Result<(), RouteError> {
        loop {
            match self.supervisor.bridge.client.send(Call::post(path).json(body.to_string())).await {
                Ok(_) => return Ok(()),
                Err(Error::Refused(problem)) if is_final(&problem) || problem.status == 429 => return Ok(()),
                Err(error) => self.supervisor.back_off(error.into()).await?,
            }
        }
    }

    /// Returns `Ok` once a reduced prefetch is no longer needed.
    async fn consume(
        &self,
        session: &Session,
        mut consumer: Consumer,
        prefetch: u16,
    ) -> Result<(), RouteError> {
        self.supervisor.record_success();

        loop {
            let Ok(batch) = timeout(IDLE_PROBE_INTERVAL, consumer.next_batch(BATCH_SIZE)).await else {
                // Unlike a dry run, this counts under no rate limit and no access rule.
                match self.probe(BATCH_PATH, &json!({"messages": []})).await {
                    Ok(()) => self.supervisor.record_success(),
                    // Messages may have arrived during the probe.
                    Err(RouteError::Stopped) => {}
                    Err(error) => return Err(error),
                }
                continue;
            };

            let batch = match batch? {
                Some(batch) => batch,
                None if self.supervisor.bridge.stop.is_cancelled() => return Err(RouteError::Stopped),
                None => return Err(RouteError::Closed),
            };
            if batch.iter().any(Delivery::is_from_stream) {
                return Err(RouteError::Stream);
            }
            if self.route.ordering_key_header.is_some()
                && consumer.is_open()
                && consumer.consumer_count().await? > 1
            {
                return Err(RouteError::OtherConsumer);
            }

            // Cancels before the ack, which would bring another message.
            let is_last = prefetch < PREFETCH && !batch.iter().all(Delivery::is_redelivered);
            if is_last {
                consumer.cancel().await?;
            }

            let pending = self.convert(session, &consumer, batch).await?;
            self.forward(session, &consumer, pending).await?;
            self.supervisor.record_success();
            if is_last && consumer.is_open() {
                return Ok(());
            }
        }
    }

    /// Moves the messages that cannot be converted to the error queue, and returns the others.
    async fn convert(
        &self,
        session: &Session,
        consumer: &Consumer,
        batch: Vec<Delivery>,
    ) -> Result<Vec<Pending>, RouteError> {
        let (mut pending, mut refused) = (Vec::new(), Vec::new());
        for delivery in batch {
            match convert::to_hub(&delivery.message(), &self.route, self.supervisor.bridge.sender.as_ref()) {
                Ok(mut item) => {
                    // A random key at least keeps this bridge's own retries from doubling the message.
                    if item.context.idempotency_key.is_none() {
                        self.supervisor.monitor.record_missing_id();
                        item.context.idempotency_key = Some(source::request_key().map_err(Error::from)?);
                    }
                    pending.push(Pending { delivery, item });
                }
                Err(reason) => refused.push((delivery, reason)),
            }
        }

        self.refuse(session, consumer, &refused).await?;
        Ok(pending)
    }

    /// Returns once all are acked. Each request has the first of them, and the hub takes a batch with an
    /// ordering key whole or not at all. So no message overtakes one of its key.
    async fn forward(
        &self,
        session: &Session,
        consumer: &Consumer,
        mut pending: Vec<Pending>,
    ) -> Result<(), RouteError> {
        let mut max_size = BATCH_SIZE;

        while !pending.is_empty() {
            let size = request_size(&pending, max_size);
            let rest = pending.split_off(size);
            let failure = match self.send(&pending).await {
                Ok(results) => self.settle(session, consumer, &mut pending, results).await?,
                Err(error) => Some(error),
            };
            let has_progress = pending.len() < size;
            pending.extend(rest);

            match failure {
                _ if has_progress => {
                    max_size = BATCH_SIZE.min(max_size * 2);
                    self.supervisor.record_success();
                }
                Some(RouteError::Hub(Error::Refused(problem)))
                    if size > 1 && may_accept_smaller(&problem) =>
                {
                    max_size = size / 2
                }
                failure => {
                    self.supervisor.back_off_despite_stop(failure.unwrap_or(RouteError::Mismatch)).await?
                }
            }
        }
        Ok(())
    }

    /// Returns the problem of each message that has one.
    async fn send(&self, part: &[Pending]) -> Result<Vec<Option<Problem>>, RouteError> {
        let (messages, contexts): (Vec<_>, Vec<_>) =
            part.iter().map(|one| (one.item.message.as_str(), &one.item.context)).unzip();
        let body = format!(r#"{{"messages":[{}],"contexts":{}}}"#, messages.join(","), json!(contexts));

        let results = match self.supervisor.bridge.client.send(Call::post(BATCH_PATH).json(body)).await {
            Ok(response) => response.json::<BatchResponse>()?.results,
            Err(Error::Refused(problem)) if let Some(results) = atomic_results(&problem, part.len()) => {
                results
            }
            Err(Error::Refused(problem)) if part.len() == 1 => return Ok(vec![Some(*problem)]),
            Err(error) => return Err(error.into()),
        };
        parse_results(results, part.len()).ok_or(RouteError::Mismatch)
    }

    /// Acks the messages that have ended, and removes them from `part`. Returns why others have not.
    async fn settle(
        &self,
        session: &Session,
        consumer: &Consumer,
        part: &mut Vec<Pending>,
        results: Vec<Option<Problem>>,
    ) -> Result<Option<RouteError>, RouteError> {
        let accepted = results.iter().filter(|problem| problem.is_none()).count();
        self.supervisor.monitor.forwarded.inc_by(accepted as u64);
        if let Some(last) = part.last().filter(|_| accepted == part.len()) {
            consumer.ack_up_to(&last.delivery).await?;
            part.clear();
            return Ok(None);
        }

        let mut failure = None;
        let mut refused = Vec::new();
        for (one, problem) in std::mem::take(part).into_iter().zip(results) {
            match problem {
                None => consumer.ack(&one.delivery).await?,
                Some(problem) if is_batch_refusal(&problem) => part.push(one),
                Some(problem) if is_final(&problem) => refused.push((one.delivery, reason(&problem))),
                Some(problem) => {
                    failure = Some(problem.into());
                    part.push(one);
                }
            }
        }

        self.refuse(session, consumer, &refused).await?;
        Ok(failure)
    }

    /// Moves messages to the error queue, each with its reason.
    async fn refuse(
        &self,
        session: &Session,
        consumer: &Consumer,
        refused: &[(Delivery, String)],
    ) -> Result<(), RouteError> {
        let queue = &self.route.error_queue;
        let mut copies: Vec<_> = refused
            .iter()
            .map(|(delivery, reason)| delivery.to_error(queue, &output::one_line(reason)))
            .collect();
        while !copies.is_empty()
            && let Err(error) = self.publish_errors(session, &mut copies).await
        {
            if !session.is_open() {
                return Err(error);
            }
            self.supervisor.back_off_despite_stop(error).await?;
        }

        for (delivery, reason) in refused {
            self.supervisor
                .monitor
                .record_refusal(&format!("a message went to {}: {reason}", queue.as_str()));
            consumer.ack(delivery).await?;
        }
        Ok(())
    }

    /// Leaves in `copies` what the error queue has not confirmed.
    async fn publish_errors(
        &self,
        session: &Session,
        copies: &mut Vec<Publication>,
    ) -> Result<(), RouteError> {
        // An operator may have deleted it, to empty it.
        session.ensure_queue(&self.route.error_queue).await?;
        let mut publisher = session.publisher().await?;

        let warn = async {
            loop {
                sleep(CONFIRM_WARNING_DELAY).await;
                self.supervisor.record_failure(&RouteError::Unconfirmed);
            }
        };
        let results = tokio::select! {
            results = publisher.publish(copies) => results?,
            never = warn => never,
        };

        *copies = copies
            .drain(..)
            .zip(&results)
            .filter(|(_, result)| result.is_err())
            .map(|(copy, _)| copy)
            .collect();
        results.into_iter().collect::<Result<_, _>>().map_err(RouteError::ErrorQueue)
    }
}

fn reason(problem: &Problem) -> String {
    if is_key_reused(problem) {
        format!("{}: an earlier message had this message_id, but another body or other headers", problem.code)
    } else {
        problem.to_string()
    }
}

/// How many of the first messages go into one request; at least one.
fn request_size(pending: &[Pending], max_size: usize) -> usize {
    let mut bytes = 0;
    let fitting = pending.iter().take(max_size).take_while(|one| {
        bytes += one.item.message.len();
        bytes <= MAX_BATCH_BYTES / 2
    });
    fitting.count().max(1)
}

/// Whether the hub refuses this message for good. What is wrong with the whole route must not empty the queue
/// into the error queue.
fn is_final(problem: &Problem) -> bool {
    const ROUTE_FIELDS: [&str; 4] = ["/sender_service", "/target_service", "/topic", "/contexts"];

    // A proxy's response has no code.
    let is_invalid = matches!(problem.status, 400 | 422)
        && !problem.code.is_empty()
        && !problem.errors.iter().any(|field| ROUTE_FIELDS.contains(&field.pointer.as_str()));
    is_invalid || problem.status == 413 || problem.code == code::ACCESS_DENIED.to_string()
}
