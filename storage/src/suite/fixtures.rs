//! Clocks, ids, slots and messages for the suite.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hub_core::backlog::Backlog;
use hub_core::delivery::{Ack, Claim, SettleOutcome, Settlement};
use hub_core::fairness::FlowRules;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, NewMessage, Priority, Record, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, AckOutcome, Claimed, Clock, Consistency, DeliverySlots, FreeSlots,
    IdSource, Take,
};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use uuid::Uuid;

use super::{Failure, Harness};

/// The lease used in the suite.
pub(super) const LEASE: Duration = Duration::from_secs(20);
/// The maximum age of messages in the suite.
pub(super) const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A clock that moves only when told to.
#[derive(Debug)]
pub struct ManualClock {
    millis: AtomicI64,
}

impl Default for ManualClock {
    fn default() -> Self {
        Self { millis: AtomicI64::new(1_800_000_000_000) }
    }
}

impl ManualClock {
    /// Moves the time forward.
    pub fn advance(&self, by: Duration) {
        self.millis.fetch_add(i64::try_from(by.as_millis()).unwrap_or(0), Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.millis.load(Ordering::SeqCst))
    }

    fn wall(&self) -> Timestamp {
        self.now()
    }

    #[expect(clippy::disallowed_methods, reason = "deadlines of the suite are real")]
    fn instant(&self) -> Instant {
        Instant::now()
    }

    fn since_boot(&self) -> Duration {
        self.now().since(Timestamp::EPOCH)
    }
}

/// The real clock, for cases with servers that also use it.
#[derive(Debug)]
pub struct RealClock;

impl Clock for RealClock {
    fn now(&self) -> Timestamp {
        self.wall()
    }

    #[expect(clippy::disallowed_methods, reason = "the servers under test run on the real clock too")]
    fn wall(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp::from_millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    #[expect(clippy::disallowed_methods, reason = "deadlines are real")]
    fn instant(&self) -> Instant {
        Instant::now()
    }

    fn since_boot(&self) -> Duration {
        self.now().since(Timestamp::EPOCH)
    }
}

#[derive(Debug, Default)]
pub struct SequentialIds {
    next: AtomicU64,
}

impl IdSource for SequentialIds {
    fn message_id(&self, now: Timestamp) -> MessageId {
        message_id(now, self.next.fetch_add(1, Ordering::SeqCst))
    }

    fn request_id(&self) -> RequestId {
        RequestId(Uuid::from_u128(u128::from(self.next.fetch_add(1, Ordering::SeqCst)) + (1 << 100)))
    }

    fn random_below(&self, bound: u64) -> u64 {
        bound / 2
    }

    fn fill_secret(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

/// A UUIDv7 for `now` that contains a number.
pub(super) fn message_id(now: Timestamp, number: u64) -> MessageId {
    let millis = u128::try_from(now.as_millis()).unwrap_or(0);
    MessageId(Uuid::from_u128((millis << 80) | (7 << 76) | (0b10 << 62) | u128::from(number)))
}

/// An ordinary message, due immediately.
#[must_use]
pub fn plain_message(id: MessageId, sender: ServiceName, target: ServiceName, now: Timestamp) -> NewMessage {
    NewMessage {
        id,
        sender,
        target,
        message_type: "thing.happened".into(),
        content: "1".into(),
        metadata: None,
        correlation_id: None,
        priority: Priority::default(),
        created_at: now,
        deliver_at: None,
        expires_at: None,
        too_old_at: now.plus(MAX_AGE),
        max_retries: None,
        traceparent: None,
        idempotency: None,
        hold: None,
        ordering_key: None,
        extras: None,
    }
}

/// Slots controlled by the test case.
#[derive(Debug, Default)]
pub struct TestSlots {
    free: Mutex<BTreeMap<ServiceName, u32>>,
    rules: Mutex<FlowRules>,
}

impl TestSlots {
    /// Adds free slots for a target.
    pub fn grant(&self, target: &ServiceName, count: u32) {
        *self.free.lock().entry(target.clone()).or_default() += count;
    }

    /// Restricts the tenants of all targets.
    pub fn set_flow_rules(&self, rules: FlowRules) {
        *self.rules.lock() = rules;
    }

    /// The number of free slots.
    #[must_use]
    pub fn free(&self, target: &ServiceName) -> u32 {
        self.free.lock().get(target).copied().unwrap_or(0)
    }
}

impl DeliverySlots for TestSlots {
    fn try_reserve(&self, target: &ServiceName, _bytes: u64) -> Option<Duration> {
        let mut free = self.free.lock();
        let count = free.get_mut(target).filter(|count| **count > 0)?;
        *count -= 1;
        Some(LEASE)
    }

    fn release(&self, target: &ServiceName) {
        self.grant(target, 1);
    }

    fn flow_rules(&self, _target: &ServiceName) -> FlowRules {
        self.rules.lock().clone()
    }
}

/// Parses a service name, which must be valid.
pub(super) fn service(text: &str) -> Result<ServiceName, Failure> {
    text.parse().map_err(|error| Failure::new(format!("{text}: {error}")))
}

impl Harness {
    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Moves the time forward.
    pub(super) async fn advance(&self, by: Duration) -> Result<(), Failure> {
        // The database first. A node scans for expired leases only once at each time of its own clock, and
        // must not do that too early.
        if let Some(move_to) = &self.clock_hook {
            move_to(self.now().plus(by)).await.map_err(Failure::new)?;
        }
        self.clock.advance(by);
        Ok(())
    }

    pub(super) fn deadline(&self) -> Instant {
        self.clock.instant() + Duration::from_secs(60)
    }

    /// A plain message number `number` from `sender` to `target`.
    pub(super) fn message(&self, number: u64, sender: &str, target: &str) -> Result<NewMessage, Failure> {
        let now = self.now();
        let content = format!("{{\"number\":{number}}}").into();
        let plain = plain_message(message_id(now, number), service(sender)?, service(target)?, now);
        Ok(NewMessage { content, ..plain })
    }

    pub(super) async fn accept_all(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, Failure> {
        Ok(self.store.accept(messages, mode, self.deadline()).await?)
    }

    /// Accepts one message; fails if it is refused.
    pub(super) async fn accept(&self, message: NewMessage) -> Result<Accepted, Failure> {
        let result = self.accept_all(vec![message], AcceptMode::Each).await?.pop();
        let result = result.ok_or_else(|| Failure::new("no answer to a message".to_owned()))?;
        result.map_err(|refusal| Failure::new(format!("refused: {refusal}")))
    }

    /// Accepts plain messages with these numbers.
    pub(super) async fn send(
        &self,
        numbers: std::ops::Range<u64>,
        target: &str,
    ) -> Result<Vec<MessageId>, Failure> {
        let mut ids = Vec::new();
        for number in numbers {
            ids.push(self.accept(self.message(number, "sender", target)?).await?.id);
        }
        Ok(ids)
    }

    /// Accepts one plain message.
    pub(super) async fn send_one(&self, target: &str) -> Result<MessageId, Failure> {
        Ok(self.accept(self.message(1, "sender", target)?).await?.id)
    }

    pub(super) async fn get(&self, id: MessageId) -> Result<Record, Failure> {
        let record = self.store.get(id, Consistency::Linearizable, self.deadline()).await?;
        record.ok_or_else(|| Failure::new(format!("message {id} is not there")))
    }

    pub(super) async fn status(&self, id: MessageId) -> Result<Status, Failure> {
        Ok(self.get(id).await?.status)
    }

    pub(super) async fn claim(&self, target: &str, count: u32) -> Result<Vec<Claimed>, Failure> {
        let want = FreeSlots::new(service(target)?, count, LEASE);
        Ok(self.queue.claim(vec![want], self.deadline()).await?)
    }

    /// Claims one message; fails if none is due.
    pub(super) async fn claim_one(&self, target: &str) -> Result<Claimed, Failure> {
        let claimed = self.claim(target, 1).await?.pop();
        claimed.ok_or_else(|| Failure::new(format!("nothing to claim for {target}")))
    }

    /// Settles an attempt; returns whether that took effect.
    pub(super) async fn settle(
        &self,
        claim: &Claim,
        outcome: SettleOutcome,
        attempt: AttemptOutcome,
    ) -> Result<bool, Failure> {
        let attempt = Attempt {
            number: claim.attempt,
            node: claim.owner,
            instance: None,
            started_at: self.now(),
            duration_ms: 12,
            outcome: attempt,
            http_status: None,
            error_class: None,
            response: Some("answer".into()),
        };
        let error = (outcome != SettleOutcome::Delivered).then(|| "it failed".into());
        let settlement =
            Settlement { claim: claim.clone(), outcome, attempt: Some(attempt), error, urgent: false };
        self.settle_raw(settlement).await
    }

    pub(super) async fn settle_raw(&self, settlement: Settlement) -> Result<bool, Failure> {
        let mut results = self.queue.settle(vec![settlement], self.deadline()).await?;
        results.pop().ok_or_else(|| Failure::new("no answer to a settlement".to_owned()))
    }

    pub(super) async fn deliver(&self, claimed: &Claimed) -> Result<bool, Failure> {
        self.settle(&claimed.claim, SettleOutcome::Delivered, AttemptOutcome::Delivered).await
    }

    /// Sweeps, and returns once the expired leases have ended.
    pub(super) async fn expire_leases(&self) -> Result<(), Failure> {
        self.store.sweep(&|_| true, MAX_AGE, 10, self.deadline()).await?;

        if self.has_broker {
            // The sweep skips the rows that this store is ending in the background. `due` waits for that.
            self.queue.due().await?;
        }
        Ok(())
    }

    /// Leases up to `count` messages to a consumer.
    pub(super) async fn take(&self, target: &str, count: u32) -> Result<Vec<Claimed>, Failure> {
        if self.has_broker {
            // This store also ends leases in the background. If it has just tried, `take` does not try again,
            // but `due` does.
            self.queue.due().await?;
        }

        let take = Take::new(service(target)?, count, LEASE);
        Ok(self.consumers.take(take, self.deadline()).await?)
    }

    pub(super) async fn ack(&self, message: MessageId) -> Result<AckOutcome, Failure> {
        let ack = Ack { reply: Some("done".into()), ..Ack::new(message) };
        let outcome = self.consumers.ack(vec![ack], self.deadline()).await?.pop();
        outcome.ok_or_else(|| Failure::new("no answer to an ack".to_owned()))
    }

    pub(super) async fn backlog(&self, target: &str) -> Result<Backlog, Failure> {
        Ok(self.store.backlog(&service(target)?).await?)
    }
}

/// The same claim with an owner that does not exist.
pub(super) fn foreign_claim(claim: &Claim) -> Claim {
    Claim { owner: NodeId(claim.owner.0 + 1), ..claim.clone() }
}
