//! Cases for the leases of consumers: take, ack, nack, and the deferral of a push.

use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{
    Ack, Claim, ConsumerLease, LEASE_EXPIRED_ERROR, Nack, RetryPolicy, SettleOutcome, Settlement,
};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{AttemptOutcome, ClaimHolder, ClaimSummary, DeadReason, NewMessage, Status, Summary};
use hub_core::port::{
    AckOutcome, CancelOutcome, Claimed, Clock, Consistency, FreeSlots, StoreListener, Take,
};
use parking_lot::Mutex;

use super::fixtures::{LEASE, message_id, service};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const HOUR: Duration = Duration::from_secs(3_600);

impl Harness {
    async fn summary(&self, id: MessageId) -> Result<Summary, Failure> {
        let found =
            self.consumers.statuses(&[id], Consistency::Linearizable, self.deadline()).await?.pop().flatten();
        found.ok_or_else(|| Failure::new(format!("message {id} has no summary")))
    }

    pub(super) async fn take_one(&self, target: &str) -> Result<Claimed, Failure> {
        let deadline = self.deadline();
        loop {
            if let Some(taken) = self.take(target, 1).await?.pop() {
                return Ok(taken);
            }

            // With a broker, the store publishes due messages in the background, and `take` skips a row that
            // is locked for that.
            ensure!(self.has_broker && self.clock.instant() < deadline, "nothing to take for {target}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(super) async fn lease(&self, id: MessageId, attempt: u32) -> Result<ConsumerLease, Failure> {
        let found = ConsumerLease::find(id, &self.summary(id).await?, attempt);
        found.map_err(|refusal| Failure::new(format!("no lease: {refusal:?}")))
    }

    pub(super) async fn settle_lease(&self, settlement: Settlement) -> Result<bool, Failure> {
        Ok(self.consumers.settle_leases(vec![settlement], self.deadline()).await? == [true])
    }

    /// Settles a node's claim as it does after `Hub-Defer`.
    async fn defer(&self, claim: &Claim, lease: Duration) -> Result<bool, Failure> {
        let extend = SettleOutcome::Extend { until: self.now().plus(lease) };
        self.settle_raw(Settlement::without_attempt(claim.clone(), extend)).await
    }

    /// The number, owner and outcome of each attempt.
    async fn attempts(&self, id: MessageId) -> Result<Vec<(u32, NodeId, AttemptOutcome)>, Failure> {
        Ok(self
            .get(id)
            .await?
            .attempts
            .iter()
            .map(|attempt| (attempt.number, attempt.node, attempt.outcome))
            .collect())
    }
}

pub(super) async fn a_taken_message_is_leased_to_one_consumer_until_its_ack(harness: &Harness) -> CaseResult {
    ensure_eq!(harness.take("puller", 5).await?, [], "taken from an empty backlog");
    let sent = NewMessage { max_retries: Some(3), ..harness.message(1, "sender", "puller")? };
    let id = harness.accept(sent.clone()).await?.id;
    ensure_eq!(harness.consumers.due_targets().await?, [service("puller")?], "due targets");

    let taken = harness.take_one("puller").await?;
    let until = harness.now().plus(LEASE);
    ensure_eq!(
        taken.claim,
        Claim { message: id, owner: NodeId::CONSUMER, term: 0, attempt: 1, lease_end: until },
        "its claim"
    );
    ensure_eq!(taken.message, sent.to_message(), "its message");
    ensure_eq!(harness.take("puller", 5).await?, [], "taken twice");
    ensure_eq!(
        harness.get(id).await?.holder,
        Some(ClaimHolder { node: NodeId::CONSUMER, until }),
        "its holder"
    );
    ensure_eq!(
        harness.store.cancel(id, harness.deadline()).await?,
        CancelOutcome::Conflict(Status::Delivering),
        "cancelled"
    );
    let leased = Summary {
        sender: harness.get(id).await?.message.sender,
        target: service("puller")?,
        created_at: harness.now(),
        status: Status::Delivering,
        attempt: 1,
        claim: Some(ClaimSummary { owner: NodeId::CONSUMER, claimed_at: harness.now() }),
        has_unanswered_attempt: false,
        retry_count: 0,
        max_retries: Some(3),
        expires_at: None,
        has_ordering_key: false,
        extras: None,
    };
    let ids = [message_id(harness.now(), 99), id];
    let summaries = harness.consumers.statuses(&ids, Consistency::Linearizable, harness.deadline()).await?;
    ensure_eq!(summaries, [None, Some(leased.clone())], "the summaries");

    harness.advance(Duration::from_secs(3)).await?;
    ensure_eq!(harness.ack(id).await?, AckOutcome::Delivered, "its ack");
    ensure_eq!(harness.ack(id).await?, AckOutcome::Repeated, "its second ack");
    ensure_eq!(
        harness.summary(id).await?,
        Summary { status: Status::Delivered, claim: None, ..leased },
        "its summary"
    );
    let attempts = harness.get(id).await?.attempts;
    let rows: Vec<_> =
        attempts.iter().map(|row| (row.number, row.node, row.duration_ms, row.response.as_deref())).collect();
    ensure_eq!(rows, [(1, NodeId::CONSUMER, 3_000, Some("done"))], "its attempts");
    let backlog = harness.backlog("puller").await?;
    ensure_eq!(
        (backlog.depth, backlog.bytes, backlog.in_flight, backlog.delivered_total),
        (0, 0, 0, 1),
        "counters"
    );
    Ok(())
}

pub(super) async fn a_claim_stops_at_the_bytes_of_each_target_and_at_their_sum(
    harness: &Harness,
) -> CaseResult {
    let zoo = harness.send(1..6, "zoo").await?;
    let ant = harness.send(6..9, "ant").await?;
    let size = harness.message(1, "sender", "zoo")?.bytes();
    let (mut zoo, mut ant) = (zoo.into_iter(), ant.into_iter());

    // For each target: its limit, and how many messages it gets.
    for [(zoo_bytes, zoo_count), (ant_bytes, ant_count)] in
        [[(1, 1), (1, 0)], [(size + 1, 2), (size, 1)], [(size, 1), (9 * size, 2)]]
    {
        let wants = vec![
            FreeSlots { target: service("zoo")?, count: 10, claim_duration: LEASE, max_bytes: zoo_bytes },
            FreeSlots { target: service("ant")?, count: 10, claim_duration: LEASE, max_bytes: ant_bytes },
        ];
        let claimed = harness.queue.claim(wants, harness.deadline()).await?;

        let claimed: Vec<_> = claimed.iter().map(|one| one.message.id).collect();
        let expected: Vec<_> = zoo.by_ref().take(zoo_count).chain(ant.by_ref().take(ant_count)).collect();
        ensure_eq!(claimed, expected, "claimed");
    }
    Ok(())
}

pub(super) async fn a_take_stops_at_its_byte_limit_but_gets_at_least_one_message(
    harness: &Harness,
) -> CaseResult {
    let ids = harness.send(1..6, "puller").await?;
    let size = harness.message(1, "sender", "puller")?.bytes();
    let mut rest = ids.as_slice();
    for (max_bytes, count) in [(1, 1), (3 * size - 1, 2), (2 * size, 2)] {
        let take = Take { max_bytes, ..Take::new(service("puller")?, 10, LEASE) };
        let taken = harness.consumers.take(take, harness.deadline()).await?;
        let taken: Vec<_> = taken.iter().map(|one| (one.message.id, one.claim.attempt)).collect();
        let (expected, later) = rest.split_at(count);
        ensure_eq!(taken, Vec::from_iter(expected.iter().map(|id| (*id, 1))), "taken");
        rest = later;
    }
    Ok(())
}

pub(super) async fn an_expired_lease_counts_as_a_retry_and_its_ack_still_counts(
    harness: &Harness,
) -> CaseResult {
    let id = harness.send_one("puller").await?;
    harness.take_one("puller").await?;
    harness.advance(LEASE).await?;
    // A search in the background may have locked the row to end the same lease.
    let is_due = async {
        while harness.consumers.due_targets().await? != [service("puller")?] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        CaseResult::Ok(())
    };
    let found = tokio::time::timeout(Duration::from_secs(10), is_due).await;
    ensure!(matches!(found, Ok(Ok(()))), "the target did not become due: {found:?}");
    let again = harness.take_one("puller").await?;
    ensure_eq!((again.claim.attempt, again.retry_count), (2, 1), "attempt and retries");

    harness.advance(LEASE).await?;
    harness.expire_leases().await?;
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.retry_count), (Status::Retrying, 2), "after the second lease");
    ensure_eq!(record.error_message.as_deref(), Some(LEASE_EXPIRED_ERROR), "its error");

    ensure_eq!(harness.ack(id).await?, AckOutcome::Delivered, "the late ack");
    let outcomes = [AttemptOutcome::NoAnswer, AttemptOutcome::NoAnswer, AttemptOutcome::Delivered];
    let expected: Vec<_> =
        (1..).zip(outcomes).map(|(number, outcome)| (number, NodeId::CONSUMER, outcome)).collect();
    ensure_eq!(harness.attempts(id).await?, expected, "its attempts");
    ensure_eq!(harness.get(id).await?.error_message, None, "its error");
    let backlog = harness.backlog("puller").await?;
    ensure_eq!((backlog.depth, backlog.in_flight, backlog.delivered_total), (0, 0, 1), "counters");
    Ok(())
}

pub(super) async fn an_ack_needs_an_open_message_that_was_handed_out(harness: &Harness) -> CaseResult {
    ensure_eq!(harness.ack(message_id(harness.now(), 99)).await?, AckOutcome::NotFound, "an unknown message");
    let id = harness.send_one("puller").await?;
    ensure_eq!(
        harness.ack(id).await?,
        AckOutcome::Conflict(Status::Pending),
        "a message that nobody has got"
    );

    let claim = harness.take_one("puller").await?.claim;
    harness
        .settle_lease(Settlement::without_attempt(claim, SettleOutcome::Dead(DeadReason::Exhausted)))
        .await?;
    ensure_eq!(harness.ack(id).await?, AckOutcome::Conflict(Status::DeadLetter), "a dead letter");

    harness.store.replay(id, harness.deadline()).await?;
    harness.take_one("puller").await?;
    harness.advance(LEASE).await?;
    let cancelled = harness.store.cancel(id, harness.deadline()).await?;
    ensure_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: true }, "cancelled after its lease");
    ensure_eq!(harness.ack(id).await?, AckOutcome::Conflict(Status::Cancelled), "a cancelled message");
    Ok(())
}

pub(super) async fn a_deferral_passes_the_claim_to_the_consumer(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    ensure!(harness.defer(&claimed.claim, HOUR).await?, "the deferral had no effect");
    let holder = |until| Some(ClaimHolder { node: NodeId::CONSUMER, until });
    ensure_eq!(harness.get(id).await?.holder, holder(harness.now().plus(HOUR)), "its holder");
    ensure!(!harness.deliver(&claimed).await?, "the node still held the claim");

    harness.advance(HOUR / 2).await?;
    let until = harness.now().plus(12 * HOUR);
    ensure!(
        harness.settle_lease(harness.lease(id, 1).await?.extend(until)).await?,
        "the extension had no effect"
    );
    harness.advance(11 * HOUR).await?;
    harness.expire_leases().await?;
    ensure_eq!(harness.get(id).await?.holder, holder(until), "its holder after the first lease");
    ensure_eq!(harness.attempts(id).await?, [], "its attempts while it runs");
    ensure_eq!(harness.backlog("target").await?.in_flight, 1, "in flight");

    harness.advance(HOUR).await?;
    harness.expire_leases().await?;
    let again = harness.claim_one("target").await?;
    ensure_eq!((again.claim.attempt, again.retry_count), (2, 1), "pushed again");
    Ok(())
}

pub(super) async fn an_ack_may_overtake_its_deferral(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    ensure_eq!(harness.ack(id).await?, AckOutcome::Delivered, "the ack");
    ensure!(!harness.defer(&claimed.claim, HOUR).await?, "the deferral had an effect");
    ensure_eq!(harness.status(id).await?, Status::Delivered, "its status");
    ensure_eq!(
        harness.attempts(id).await?,
        [(1, NodeId::CONSUMER, AttemptOutcome::Delivered)],
        "its attempts"
    );
    ensure_eq!(harness.backlog("target").await?.in_flight, 0, "in flight");
    Ok(())
}

pub(super) async fn a_released_lease_uses_no_retry(harness: &Harness) -> CaseResult {
    let id = harness.send_one("puller").await?;
    harness.take_one("puller").await?;

    let release = harness.lease(id, 1).await?.release(harness.now());
    ensure!(harness.settle_lease(release).await?, "the release had no effect");

    ensure_eq!(harness.take_one("puller").await?.claim.attempt, 2, "its next attempt");
    ensure_eq!(harness.get(id).await?.retry_count, 0, "its retries");
    Ok(())
}

pub(super) async fn an_ack_records_that_its_reply_was_dropped(harness: &Harness) -> CaseResult {
    let id = harness.send_one("puller").await?;
    harness.take_one("puller").await?;

    harness.consumers.ack(vec![Ack { reply_dropped: true, ..Ack::new(id) }], harness.deadline()).await?;

    let class = harness.get(id).await?.attempts.pop().and_then(|attempt| attempt.error_class);
    ensure_eq!(class.as_deref(), Some("reply_cut"), "its error class");
    Ok(())
}

pub(super) async fn a_nack_needs_the_current_lease(harness: &Harness) -> CaseResult {
    let id = harness.send_one("puller").await?;
    harness.take_one("puller").await?;
    let first = harness.lease(id, 1).await?;
    let nack = |lease: &ConsumerLease| {
        lease.nack(
            Nack { delay: Some(HOUR), ..Nack::default() },
            &RetryPolicy::default(),
            5,
            harness.now(),
            |_| 0,
        )
    };
    harness.advance(LEASE).await?;
    harness.take_one("puller").await?;
    ensure!(!harness.settle_lease(nack(&first)).await?, "an expired lease was nacked");
    ensure!(
        !harness.settle_lease(first.extend(harness.now().plus(HOUR))).await?,
        "an expired lease was extended"
    );

    let second = nack(&harness.lease(id, 2).await?);
    ensure!(harness.settle_lease(second.clone()).await?, "the nack had no effect");
    ensure!(harness.settle_lease(second).await?, "a repeat of its write was not recognised");
    let record = harness.get(id).await?;
    ensure_eq!(
        (record.status, record.retry_count, record.retry_at),
        (Status::Retrying, 2, Some(harness.now().plus(HOUR))),
        "its state"
    );
    ensure_eq!(harness.take("puller", 1).await?, [], "taken before its retry");
    harness.advance(HOUR).await?;
    ensure_eq!(harness.take_one("puller").await?.claim.attempt, 3, "its next attempt");
    Ok(())
}

#[derive(Default)]
struct RecordingListener {
    due: Mutex<Vec<ServiceName>>,
    ended: Mutex<Vec<MessageId>>,
}

impl StoreListener for RecordingListener {
    fn on_due(&self, target: &ServiceName) {
        self.due.lock().push(target.clone());
    }

    fn on_ended(&self, messages: &[MessageId]) {
        self.ended.lock().extend(messages);
    }
}

pub(super) async fn the_listener_hears_of_due_and_ended_messages(harness: &Harness) -> CaseResult {
    let listener = Arc::new(RecordingListener::default());
    harness.consumers.listen(Arc::clone(&listener) as _);
    let pulled = harness.send_one("puller").await?;
    harness.take_one("puller").await?;
    ensure!(listener.due.lock().contains(&service("puller")?), "the new message was not reported");
    ensure!(listener.ended.lock().is_empty(), "an open message was reported as ended");

    harness.ack(pulled).await?;
    let pushed = harness.accept(harness.message(2, "sender", "target")?).await?.id;
    harness.deliver(&harness.claim_one("target").await?).await?;
    ensure_eq!(listener.ended.lock().clone(), [pulled, pushed], "ended");
    Ok(())
}

pub(super) async fn a_message_that_expires_under_a_lease_may_have_arrived(harness: &Harness) -> CaseResult {
    let mut ids = Vec::new();
    for (number, target) in [(1, "puller"), (2, "absent")] {
        let mut message = harness.message(number, "sender", target)?;
        message.expires_at = Some(harness.now().plus(LEASE / 2));
        ids.push(harness.accept(message).await?.id);
    }
    harness.take_one("puller").await?;
    harness.advance(LEASE).await?;
    // One sweep ends the lease, and perhaps only the next one the message.
    for _ in 0..2 {
        harness.expire_leases().await?;
    }
    for (id, was_leased) in ids.into_iter().zip([true, false]) {
        let summary = harness.summary(id).await?;
        ensure_eq!(
            (summary.status, summary.has_unanswered_attempt),
            (Status::Expired, was_leased),
            "its summary"
        );
    }
    Ok(())
}

pub(super) async fn only_messages_without_retries_are_taken_as_exhausted(harness: &Harness) -> CaseResult {
    let exhausted = harness.send_one("puller").await?;
    harness.accept(NewMessage { max_retries: Some(1), ..harness.message(2, "sender", "puller")? }).await?;
    harness.take("puller", 2).await?;
    harness.send(3..4, "puller").await?;
    harness.advance(LEASE).await?;
    harness.expire_leases().await?;

    let take = Take::new(service("puller")?, 10, LEASE);
    ensure_eq!(
        harness.consumers.take_exhausted(take.clone(), 1, harness.deadline()).await?,
        [],
        "with a retry left"
    );
    let taken = harness.consumers.take_exhausted(take, 0, harness.deadline()).await?;
    ensure_eq!(taken.iter().map(|one| one.message.id).collect::<Vec<_>>(), [exhausted], "without one");
    Ok(())
}
