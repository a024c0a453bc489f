//! Serves consumers: leases messages to those that pull, and settles acks and nacks by the rules of their
//! service.

mod recovery;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Reply};
use hub_core::delivery::{
    Ack, Ahead, Nack, RetryPolicy, SettleOutcome, Settlement, may_wait, retry_before_expiry,
};
use hub_core::id::{RequestId, ServiceName};
use hub_core::message::{AttemptOutcome, DeadReason, Flow, Summary};
use hub_core::port::{
    AckOutcome, Claimed, Clock, ConsumerQueue, Consumers, IdSource, Receive, Replicator, RetryScope,
    ReturnedLease, StoreError, Submitted, Take,
};
use hub_core::registry::{DeliveryMode, Service};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use uuid::Uuid;

use self::recovery::{Outcome, RecoveryDetector};
pub use self::waiting::WaitingConsumers;
use super::StateReceiver;
use super::dead_letter_log::{self, DeadLetterEvent};
use super::delivery::Metrics;
use super::failure_log::log_failure;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Most bytes of content and metadata that one call receives.
const MAX_RECEIVED_BYTES: u64 = 16 << 20;
/// A response has messages ahead only up to this size, which bounds the memory of its consumer.
const MAX_AHEAD_BYTES: u64 = 2 << 20;
/// How often to look for messages whose last lease has expired, and for how many of each service.
const EXHAUSTED_SCAN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_EXHAUSTED_PER_SCAN: u32 = 100;
/// How long the report of a recovery may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

const EXHAUSTED: SettleOutcome = SettleOutcome::Dead(DeadReason::Exhausted);

/// The ports and settings of the consumers' side of a node.
pub struct Ports {
    pub queue: Arc<dyn ConsumerQueue>,
    pub control_state: StateReceiver,
    /// Proposes commands.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Retries after the first attempt, unless the message or the service says otherwise.
    pub max_retries: Reloadable<u8>,
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub ids: Arc<dyn IdSource>,
    pub metrics: Arc<Metrics>,
    /// Counts the traffic.
    pub stats: Recorder,
}

impl Ports {
    /// Creates the manager, and the worker that it needs.
    ///
    /// # Errors
    /// Its metrics are already registered.
    pub fn build(
        self,
        registry: &prometheus::Registry,
    ) -> Result<(Arc<ConsumerManager>, ConsumerWorker), prometheus::Error> {
        let waiting = Arc::new(WaitingConsumers::new(registry)?);
        let (dead, dead_letters) = unbounded_channel();
        let manager = Arc::new(ConsumerManager { ports: self, waiting, dead, recoveries: Mutex::default() });
        Ok((Arc::clone(&manager), ConsumerWorker { manager, dead_letters }))
    }
}

/// Answers the calls of consumers.
pub struct ConsumerManager {
    ports: Ports,
    waiting: Arc<WaitingConsumers>,
    dead: UnboundedSender<DeadLetterEvent>,
    recoveries: Mutex<RecoveryDetector>,
}

impl ConsumerManager {
    /// The consumers that wait, for the store's listener.
    #[must_use]
    pub fn waiting(&self) -> Arc<WaitingConsumers> {
        Arc::clone(&self.waiting)
    }

    /// The service, if its consumers may get messages now.
    fn receiving_service(&self, target: &ServiceName) -> Option<Arc<Service>> {
        let state = self.ports.control_state.borrow();
        let service = state.services.get(target).filter(|_| state.restore_hold.is_none())?;
        (service.delivery.mode == DeliveryMode::Pull && !service.paused).then(|| Arc::clone(service))
    }

    fn allowed_retries(&self, policy: &RetryPolicy, of_message: Option<u8>) -> u32 {
        policy.allowed_retries(of_message, *self.ports.max_retries.get())
    }

    /// A message that waits in a consumer needs a retry to lose, and would count under its tenant's limit.
    fn allowed_ahead(&self, service: &Service, count: u32) -> Ahead {
        let is_allowed =
            self.allowed_retries(&service.retry, None) > 0 && service.delivery.tenant_concurrency.is_none();
        if is_allowed { Ahead { count, max_bytes: MAX_AHEAD_BYTES } } else { Ahead::default() }
    }

    /// Leases what is due now. Messages whose expired leases have used up their retries become dead letters.
    async fn take(
        &self,
        service: &Service,
        take: &Take,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        loop {
            let taken = self.ports.queue.take(take.clone(), deadline).await?;
            let (live, refused) = self.screen(service, taken);
            if refused.is_empty() {
                return Ok(live);
            }

            // After a failure, whoever takes them after their leases tries again.
            if let Err(error) = self.settle_refused(&service.name, refused, deadline).await {
                log_failure!(%error, "messages that no consumer may get could not be set aside");
                return Ok(live);
            }
            if !live.is_empty() {
                return Ok(live);
            }
        }
    }

    /// Returns the messages that a consumer may get, and the settlements of the others.
    fn screen(&self, service: &Service, taken: Vec<Claimed>) -> (Vec<Claimed>, Vec<Settlement>) {
        let state = self.ports.control_state.borrow();
        let now = self.ports.clock.now();
        let (mut live, mut refused) = (Vec::new(), Vec::new());

        for one in taken {
            if let Some(withheld) = state.settlement_if_withheld(&one) {
                refused.push(withheld);
            } else if let Some(publication) = state.settlement_if_publication(&one, now) {
                refused.push(publication);
            } else if one.retry_count > self.allowed_retries(&service.retry, one.message.max_retries) {
                refused
                    .push(Settlement { urgent: true, ..Settlement::without_attempt(one.claim, EXHAUSTED) });
            } else {
                live.push(one);
            }
        }
        (live, refused)
    }

    async fn settle_refused(
        &self,
        target: &ServiceName,
        refused: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let settled = self.ports.queue.settle_leases(refused.clone(), deadline).await?;

        for (settlement, is_settled) in refused.into_iter().zip(settled) {
            if is_settled && let SettleOutcome::Dead(reason) = settlement.outcome {
                self.log_dead_letter(target, reason, settlement.error);
            }
        }
        Ok(())
    }

    /// Makes dead letters of the messages whose last lease has expired. Their consumer may be gone for good.
    async fn end_exhausted(&self) -> Result<(), StoreError> {
        let Ports { queue, control_state, clock, .. } = &self.ports;
        if !control_state
            .borrow()
            .services
            .values()
            .any(|service| service.delivery.mode == DeliveryMode::Pull)
        {
            return Ok(());
        }

        for target in queue.due_targets().await? {
            let Some(service) = self.receiving_service(&target) else { continue };
            let deadline = clock.instant() + EXHAUSTED_SCAN_INTERVAL;
            let take = Take {
                max_bytes: MAX_RECEIVED_BYTES,
                ..Take::new(target, MAX_EXHAUSTED_PER_SCAN, EXHAUSTED_SCAN_INTERVAL)
            };
            let taken =
                queue.take_exhausted(take, self.allowed_retries(&service.retry, None), deadline).await?;

            // One that was replayed meanwhile has retries again.
            let (live, mut refused) = self.screen(&service, taken);
            refused.extend(
                live.into_iter().map(|one| Settlement::without_attempt(one.claim, SettleOutcome::Released)),
            );
            self.settle_refused(&service.name, refused, deadline).await?;
        }
        Ok(())
    }

    /// The pull services that have recovered since the last call. A push service that defers its messages
    /// acks too, but its health check and its circuit breaker say when it is back.
    fn recovered_services(&self) -> Vec<ServiceName> {
        let mut recovered = self.recoveries.lock().end_interval(self.ports.clock.now());
        recovered.retain(|service| self.receiving_service(service).is_some());
        recovered
    }

    /// Has the rescheduler bring retries forward for each service that recovers, as for a new consumer.
    async fn report_recoveries(&self) {
        let Ports { control, clock, .. } = &self.ports;
        let mut unreported = BTreeSet::new();

        loop {
            tokio::time::sleep(recovery::INTERVAL).await;
            unreported.extend(self.recovered_services());

            while let Some(service) = unreported.pop_first() {
                // A repeat does no harm, so the command needs no request id.
                let command =
                    Command::ExpediteRetries { service: service.clone(), retries: RetryScope::Nacked };
                let proposal = Submitted { request: RequestId(Uuid::nil()), command };
                if let Err(error) = control.propose(proposal, clock.instant() + REPORT_TIMEOUT).await {
                    log_failure!(%service, %error, "a service is back, but its retries are not due yet");
                    unreported.insert(service);
                    break;
                }
            }
        }
    }

    fn settlement(
        &self,
        ReturnedLease { lease, summary, nack }: &ReturnedLease,
        now: Timestamp,
    ) -> Settlement {
        let Some(nack) = nack else { return lease.release(now) };
        let Ports { control_state, ids, .. } = &self.ports;
        let state = control_state.borrow();
        let policy =
            state.services.get(&summary.target).map(|service| service.retry.clone()).unwrap_or_default();
        let max_retries = self.allowed_retries(&policy, summary.max_retries);

        let mut settlement =
            lease.nack(nack.clone(), &policy, max_retries, now, |bound| ids.random_below(bound));
        if let SettleOutcome::RetryAt { at, .. } = &mut settlement.outcome {
            if !nack.sets_delay() {
                *at = retry_before_expiry(*at, summary.created_at, summary.expires_at, now);
            }
            *at = now.plus(state.jobs.min_backoff(&summary.target, summary.created_at)).max(*at);
        }
        settlement
    }

    /// Counts a nack that is stored.
    fn record_nack(&self, summary: &Summary, nack: &Nack, settlement: &Settlement, now: Timestamp) {
        let (target, metrics) = (&summary.target, &self.ports.metrics);
        // A snooze is no failure, neither for the statistics nor for the detection of recoveries.
        if nack.is_snooze() {
            metrics.count_snooze(target);
            return;
        }
        if let Some(attempt) = &settlement.attempt {
            self.count_attempt(summary, attempt.outcome, now);
        }

        // A rejection is about the message, and says nothing about the service.
        if settlement.outcome != SettleOutcome::Dead(DeadReason::Rejected) {
            let is_first = summary.attempt == 1 && !nack.sets_delay();
            self.recoveries
                .lock()
                .record(target, if is_first { Outcome::FirstNack } else { Outcome::OtherNack });
        }

        if let SettleOutcome::Dead(reason) = settlement.outcome {
            self.log_dead_letter(target, reason, settlement.error.clone());
        } else if summary.has_ordering_key {
            metrics.key_blocked(target);
        }
    }

    fn count_attempt(&self, summary: &Summary, outcome: AttemptOutcome, now: Timestamp) {
        self.ports.metrics.count_attempt(&summary.target, outcome);
        let flow = Flow::new(&summary.sender, &summary.target, summary.extras.as_deref());
        self.ports.stats.count_attempt(
            &flow,
            outcome,
            summary.claim.map(|claim| now.since(claim.claimed_at)),
        );
    }

    fn log_dead_letter(&self, service: &ServiceName, reason: DeadReason, error: Option<Arc<str>>) {
        // The receiver is gone only while the node stops.
        let _ = self.dead.send(DeadLetterEvent { service: service.clone(), reason, count: 1, error });
    }
}

#[async_trait]
impl Consumers for ConsumerManager {
    async fn receive(&self, receive: Receive<'_>) -> Result<Vec<Claimed>, StoreError> {
        let Receive { target, count, ahead, lease, timeout, is_long_poll, mut wait } = receive;
        let consumer = self.waiting.register(&target);
        let clock = &self.ports.clock;

        let mut should_take = !is_long_poll || consumer.should_take(clock.instant());
        loop {
            self.ports.stats.note_poll(&target);
            if should_take && let Some(service) = self.receiving_service(&target) {
                let ahead = self.allowed_ahead(&service, ahead);
                let take =
                    Take { target: target.clone(), count, ahead, max_bytes: MAX_RECEIVED_BYTES, lease };
                if take.total() == 0 {
                    return Ok(Vec::new());
                }

                let taken = self.take(&service, &take, clock.instant() + timeout).await;
                // A take only of messages ahead may find none although others are due.
                if count > 0 {
                    consumer.on_taken(taken.as_ref().is_ok_and(Vec::is_empty), clock.instant());
                }

                let mut leased = taken?;
                if leased.len() >= count as usize {
                    // More may be due.
                    self.waiting.on_due(&target);
                }
                if leased.len() > count as usize {
                    leased.sort_by_key(|Claimed { retry_count, message, .. }| {
                        may_wait(*retry_count, message.max_retries, message.extras.as_deref())
                    });
                }
                if !leased.is_empty() {
                    self.ports.metrics.pulled(&target, leased.len());
                    return Ok(leased);
                }
            }
            tokio::select! {
                biased;
                () = &mut wait => return Ok(Vec::new()),
                () = consumer.woken() => should_take = true,
            }
        }
    }

    async fn ack(&self, acks: Vec<(Ack, Summary)>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        let (acks, summaries): (Vec<Ack>, Vec<Summary>) = acks.into_iter().unzip();
        let outcomes = self.ports.queue.ack(acks, deadline).await?;
        let now = self.ports.clock.now();
        for (summary, _) in
            summaries.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == AckOutcome::Delivered)
        {
            self.count_attempt(summary, AttemptOutcome::Delivered, now);
            self.ports.metrics.delivered(&summary.target, now.since(summary.created_at));

            let outcome = Outcome::Ack { retry_count: summary.retry_count, created_at: summary.created_at };
            self.recoveries.lock().record(&summary.target, outcome);
        }
        Ok(outcomes)
    }

    async fn return_leases(
        &self,
        leases: Vec<ReturnedLease>,
        deadline: Instant,
    ) -> Result<Vec<Option<SettleOutcome>>, StoreError> {
        let now = self.ports.clock.now();
        let settlements: Vec<_> = leases.iter().map(|returned| self.settlement(returned, now)).collect();
        let settled = self.ports.queue.settle_leases(settlements.clone(), deadline).await?;

        let mut outcomes = Vec::with_capacity(leases.len());
        for ((returned, settlement), is_settled) in leases.iter().zip(settlements).zip(settled) {
            if is_settled && let Some(nack) = &returned.nack {
                self.record_nack(&returned.summary, nack, &settlement, now);
            }
            outcomes.push(is_settled.then_some(settlement.outcome));
        }
        Ok(outcomes)
    }
}

/// Polls the store for waiting consumers and for exhausted messages, reports the services that recover,
/// and logs the dead letters.
pub struct ConsumerWorker {
    manager: Arc<ConsumerManager>,
    dead_letters: UnboundedReceiver<DeadLetterEvent>,
}

#[async_trait]
impl Worker for ConsumerWorker {
    async fn run(self, tokens: ShutdownTokens) {
        let Self { manager, dead_letters } = self;
        let end_exhausted = async {
            loop {
                tokio::time::sleep(EXHAUSTED_SCAN_INTERVAL).await;
                if let Err(error) = manager.end_exhausted().await {
                    log_failure!(%error, "messages without retries left could not be made dead letters yet");
                }
            }
        };

        tokio::join!(
            manager.waiting.poll(&*manager.ports.queue),
            end_exhausted,
            manager.report_recoveries(),
            dead_letter_log::log(dead_letters, tokens.soft)
        );
    }
}
