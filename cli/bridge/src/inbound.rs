//! A route from a queue to the hub. A message is acked only once the hub or the error queue has it, so a
//! crash at any point repeats messages with their idempotency keys, and loses none.
//!
//! A quorum queue drops a message that was requeued too often. So the route consumes only once the hub
//! responds, and holds its messages for as long as the hub or the error queue does not take them. It forwards
//! them even if the channel closes meanwhile, because the queue may have dropped them then. Before the route
//! stops or changes its prefetch, it cancels its consumer and forwards what has arrived.

use std::cell::Cell;
use std::collections::HashSet;
use std::time::Duration;

use futures::FutureExt as _;
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_storage::rabbitmq::bridge::{Consumer, Delivery, Publication, QueueVerdict, Session};
use hub_types::message::{BatchInput, BatchView};
use hub_types::shell::one_line;
use message_hub_client::batch::{
    BATCH_PATH, MAX_BATCH_BYTES, MessageOutcome, atomic_results, into_outcomes, is_batch_refusal,
    is_key_reused, may_accept_smaller, request_body,
};
use message_hub_client::{Call, Error, MessageInput, Problem, source};
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use crate::convert::{self, AmqpCaller, BatchItem};
use crate::prefetch::{MAX_PREFETCH, Prefetch};
use crate::replies::InboundRequest;
use crate::routes::InboundRoute;
use crate::supervisor::{RouteError, Supervisor};

const BATCH_SIZE: usize = MAX_PREFETCH as usize / 2;
/// How long a busy route waits for the rest of its prefetch, before it raises that.
const FILL_WAIT: Duration = Duration::from_millis(50);
/// How often a standby asks for the lock. The broker logs each refusal.
const LOCK_INTERVAL: Duration = Duration::from_secs(5);
/// How often an idle route checks the hub and its token.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// A consumer that fails sooner may have failed because of a message.
const MIN_STABLE_TIME: Duration = Duration::from_secs(5);
const CONFIRM_WARNING_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Inbound<'a> {
    route: InboundRoute,
    supervisor: Supervisor<'a>,
    /// Where the messages go whose callers wait for a reply.
    requests: Option<Sender<InboundRequest>>,
    /// Whether the queue of the current connection is known to be no stream.
    is_no_stream: Cell<bool>,
}

/// A message that the hub does not have yet.
struct Pending {
    delivery: Delivery,
    item: BatchItem,
}

impl<'a> Inbound<'a> {
    pub(crate) const fn new(
        supervisor: Supervisor<'a>,
        route: InboundRoute,
        requests: Option<Sender<InboundRequest>>,
    ) -> Self {
        Self { route, supervisor, requests, is_no_stream: Cell::new(false) }
    }

    pub(crate) async fn run(self) -> Result<(), Error> {
        let mut prefetch = Prefetch::new();
        let work = async |session: &Session| {
            self.prepare(session).await?;
            loop {
                self.run_consumer(session, &mut prefetch).await?;
            }
        };
        self.supervisor.keep_connected(work).await
    }

    /// Returns `Ok` once the prefetch has changed.
    async fn run_consumer(&self, session: &Session, prefetch: &mut Prefetch) -> Result<(), RouteError> {
        let stop = &self.supervisor.bridge.stop;
        if stop.is_cancelled() {
            return Err(RouteError::Stopped);
        }

        let (consumer, receiving) = session.consume(&self.route.queue, prefetch.count(), crate::now).await?;
        let started = source::instant();

        // A stop cancels at once, rather than after the current batch. Its ack would start new deliveries,
        // and the queue requeues those that are in flight at the cancel.
        let cancel = consumer.cancel();
        let result = tokio::select! {
            biased;
            never = receiving => match never {},
            Err(error) = stop.cancelled().then(|()| cancel) => Err(error.into()),
            result = self.consume(session, consumer, prefetch) => result,
        };

        // One message may break the connection again, or the broker's consumer timeout may close the channel
        // again. The others must not be requeued each time.
        let may_recur = source::instant() < started + MIN_STABLE_TIME || session.is_open();
        match &result {
            Err(RouteError::Broker(error)) if prefetch.is_probing() && error.is_unreadable() => {
                return Err(RouteError::Unreadable);
            }
            Err(_) if may_recur => prefetch.start_probing(),
            Ok(()) if !prefetch.is_probing() => prefetch.adjust(),
            _ => prefetch.reset(),
        }
        result
    }

    /// Returns once this bridge may consume.
    async fn prepare(&self, session: &Session) -> Result<(), RouteError> {
        let InboundRoute { queue, error_queue, .. } = &self.route;
        self.is_no_stream.set(!self.route.skip_queue_check);
        session.consumer_count(queue).await?;
        session.ensure_queue(error_queue).await?;
        self.wait_for_hub().await?;
        if self.requests.is_some() {
            self.supervisor.wait_for_read_scope().await?;
        }
        self.check_queue(session).await?;
        if !self.route.is_ordered() {
            return Ok(());
        }

        // Quorum queues have no exclusive consumers.
        if !self.try_lock(session).await? {
            self.supervisor.monitor.log("another bridge has the queue's lock, so this one stands by");
            self.supervisor.record_success();
            while !self.try_lock(session).await? {
                self.supervisor.sleep(LOCK_INTERVAL).await?;
            }
            self.supervisor.monitor.log("takes over from the other bridge");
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

    /// Returns `Ok` once it has cancelled the consumer for another prefetch, and has forwarded what arrived.
    async fn consume(
        &self,
        session: &Session,
        mut consumer: Consumer,
        prefetch: &mut Prefetch,
    ) -> Result<(), RouteError> {
        self.supervisor.record_success();
        let mut is_cancelled = false;

        loop {
            let Ok(batch) = timeout(IDLE_PROBE_INTERVAL, consumer.next_batch(BATCH_SIZE)).await else {
                // Unlike a dry run, this counts under no rate limit and no access rule.
                match self.probe(BATCH_PATH, &json!(BatchInput::default())).await {
                    Ok(()) => self.supervisor.record_success(),
                    // Messages may have arrived during the probe.
                    Err(RouteError::Stopped) => {}
                    Err(error) => return Err(error),
                }
                continue;
            };

            let mut batch = match batch? {
                Some(batch) => batch,
                None if self.supervisor.bridge.stop.is_cancelled() => return Err(RouteError::Stopped),
                None if is_cancelled && consumer.is_open() => return Ok(()),
                None => return Err(RouteError::Closed),
            };
            self.check_consumer(&consumer, &batch).await?;

            // Cancels before the ack, which would bring another message.
            for delivery in &batch {
                prefetch.record_size(delivery.size());
            }
            if !is_cancelled && needs_other_prefetch(&mut consumer, &mut batch, prefetch).await {
                consumer.cancel().await?;
                is_cancelled = true;
            }

            let mut batch = batch.into_iter();
            while batch.len() > 0 {
                let pending = self.convert(session, &consumer, &mut batch).await?;
                self.forward(session, &consumer, pending).await?;
            }
            self.supervisor.record_success();
        }
    }

    /// Fails if the route would miss or reorder messages.
    async fn check_consumer(&self, consumer: &Consumer, batch: &[Delivery]) -> Result<(), RouteError> {
        if !self.is_no_stream.get() && batch.iter().any(Delivery::has_stream_offset) {
            if self.supervisor.bridge.broker.is_stream(&self.route.queue).await? {
                return Err(RouteError::Stream);
            }
            self.is_no_stream.set(true);
        }

        if self.route.is_ordered() && consumer.is_open() && consumer.consumer_count().await? > 1 {
            return Err(RouteError::OtherConsumer);
        }
        Ok(())
    }

    /// Takes about one request's bytes from the batch, because a body may grow a thousandfold when it is
    /// decompressed. Acks the messages that the hub does not need, moves those that cannot be converted to
    /// the error queue, and returns the others.
    async fn convert(
        &self,
        session: &Session,
        consumer: &Consumer,
        batch: &mut impl Iterator<Item = Delivery>,
    ) -> Result<Vec<Pending>, RouteError> {
        let (mut pending, mut refused) = (Vec::new(), Vec::new());
        let mut bytes = 0;

        while bytes < MAX_BATCH_BYTES
            && let Some(delivery) = batch.next()
        {
            match convert::to_hub(&delivery.message(), &self.route, self.supervisor.bridge.sender.as_ref()) {
                Ok(Some(mut item)) if !item.has_expired(crate::now()) => {
                    // A random key at least keeps this bridge's own retries from doubling the message.
                    if item.context.idempotency_key.is_none() {
                        self.supervisor.monitor.record_missing_id();
                        item.context.idempotency_key = Some(source::request_key().map_err(Error::from)?);
                    }
                    if item.drops_reply_to {
                        self.supervisor.monitor.record_dropped_reply_to();
                    }
                    bytes += item.message.len();
                    pending.push(Pending { delivery, item });
                }
                Ok(item) => self.skip(consumer, &delivery, item.and_then(|item| item.caller)).await?,
                Err(error) => {
                    bytes += delivery.size();
                    refused.push((delivery, error.to_string()));
                }
            }
        }

        self.refuse(session, consumer, &refused).await?;
        Ok(pending)
    }

    /// Of the skipped messages, only an expired one has a caller.
    async fn skip(
        &self,
        consumer: &Consumer,
        delivery: &Delivery,
        caller: Option<AmqpCaller>,
    ) -> Result<(), RouteError> {
        self.supervisor.monitor.skipped.inc();
        consumer.ack(delivery).await?;
        self.reply(caller, Err("the request has expired".to_owned())).await;
        Ok(())
    }

    async fn reply(&self, caller: Option<AmqpCaller>, id: Result<MessageId, String>) {
        if let Some((requests, caller)) = self.requests.as_ref().zip(caller) {
            // Only a stop ends the replies before the route.
            drop(requests.send(InboundRequest { id, caller }).await);
        }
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

    async fn send(&self, part: &[Pending]) -> Result<Vec<MessageOutcome>, RouteError> {
        let body = request_body(part.iter().map(|one| (one.item.message.as_str(), &one.item.context)));

        let results = match self.supervisor.bridge.client.send(Call::post(BATCH_PATH).json(body)).await {
            Ok(response) => response.json::<BatchView>()?.results,
            Err(Error::Refused(problem)) if let Some(results) = atomic_results(&problem, part.len()) => {
                results
            }
            Err(Error::Refused(problem)) if part.len() == 1 => return Ok(vec![Err(problem)]),
            Err(error) => return Err(error.into()),
        };

        into_outcomes(results, part.len()).ok_or(RouteError::Mismatch)
    }

    /// Acks the messages that have ended, and removes them from `part`. Returns why others have not.
    async fn settle(
        &self,
        session: &Session,
        consumer: &Consumer,
        part: &mut Vec<Pending>,
        outcomes: Vec<MessageOutcome>,
    ) -> Result<Option<RouteError>, RouteError> {
        let accepts_all = outcomes.iter().all(Result::is_ok);
        if let Some(last) = part.last().filter(|_| accepts_all) {
            consumer.ack_up_to(&last.delivery).await?;
        }

        let mut failure = None;
        let mut refused = Vec::new();
        for (one, outcome) in std::mem::take(part).into_iter().zip(outcomes) {
            let outcome = match outcome {
                Err(problem) if is_key_reused(&problem) => self.find_repeated(&one.item, problem).await,
                outcome => outcome,
            };
            match outcome {
                Ok(id) => {
                    if !accepts_all {
                        consumer.ack(&one.delivery).await?;
                    }
                    self.supervisor.monitor.forwarded.inc();
                    self.reply(one.item.caller, Ok(id)).await;
                }
                Err(problem) if is_batch_refusal(&problem) => part.push(one),
                Err(problem) if !is_final(&problem) => {
                    failure = Some((*problem).into());
                    part.push(one);
                }
                // It has expired while it waited for the hub.
                Err(_) if one.item.has_expired(crate::now()) => {
                    self.skip(consumer, &one.delivery, one.item.caller).await?
                }
                Err(problem) => refused.push((one.delivery, reason(&problem))),
            }
        }

        self.refuse(session, consumer, &refused).await?;
        Ok(failure)
    }

    /// The hub also compares the metadata, but a publisher's retry often has other headers. If the first
    /// message cannot be read, the refusal stands, and the error queue keeps this one.
    async fn find_repeated(&self, item: &BatchItem, problem: Box<Problem>) -> MessageOutcome {
        let Some(id) = problem.message_id.as_ref().and_then(|id| id.parse().ok()).map(MessageId) else {
            return Err(problem);
        };

        match self.supervisor.bridge.read_message(id, Duration::ZERO).await {
            Ok(Some(first)) if item.repeats(&first) => Ok(id),
            _ => Err(problem),
        }
    }

    /// Moves messages to the error queue, each with its reason.
    async fn refuse(
        &self,
        session: &Session,
        consumer: &Consumer,
        refused: &[(Delivery, String)],
    ) -> Result<(), RouteError> {
        let queue = &self.route.error_queue;
        let mut copies: Vec<_> =
            refused.iter().map(|(delivery, reason)| delivery.to_error(queue, &one_line(reason))).collect();
        while !copies.is_empty()
            && let Err(error) = self.publish_errors(session, &mut copies).await
        {
            if !session.is_open() {
                return Err(error);
            }
            self.supervisor.back_off_despite_stop(error).await?;
        }

        for (delivery, reason) in refused {
            let what = one_line(&format!("a message went to {}: {reason}", queue.as_str()));
            self.supervisor.monitor.record_refusal(&what);
            consumer.ack(delivery).await?;
            self.reply(convert::caller_of_refused(&delivery.message(), &self.route), Err(what)).await;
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

/// Whether to cancel the consumer now, for one with another prefetch. May add messages to the batch.
async fn needs_other_prefetch(
    consumer: &mut Consumer,
    batch: &mut Vec<Delivery>,
    prefetch: &Prefetch,
) -> bool {
    if prefetch.is_probing() {
        return !batch.iter().all(Delivery::is_redelivered);
    }

    // While the route holds its whole prefetch, no message is in flight that the cancel would requeue. It
    // cannot wait for that if the messages are too large.
    let count = usize::from(prefetch.count());
    if prefetch.is_too_low() && 2 * batch.len() >= count {
        consumer.fill(batch, count, FILL_WAIT).await;
        return batch.len() == count;
    }
    prefetch.is_too_high()
}

fn reason(problem: &Problem) -> String {
    if is_key_reused(problem) {
        format!("{}: an earlier message had this message_id, but another body or other headers", problem.code)
    } else {
        problem.to_string()
    }
}

/// How many of the first messages go into one request; at least one. A repeat waits for the next request,
/// because it can only be compared with a message that the hub has stored.
fn request_size(pending: &[Pending], max_size: usize) -> usize {
    let (mut bytes, mut keys) = (0, HashSet::new());
    let fitting = pending.iter().take(max_size).take_while(|one| {
        bytes += one.item.message.len();
        bytes <= MAX_BATCH_BYTES / 2 && keys.insert(&one.item.context.idempotency_key)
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
        && !problem
            .errors
            .iter()
            .any(|field| ROUTE_FIELDS.iter().any(|name| field.pointer.starts_with(name)));
    is_invalid || problem.status == 413 || problem.code == code::ACCESS_DENIED.to_string()
}
