//! Cases for order per key.

use std::collections::VecDeque;
use std::time::Duration;

use hub_core::backlog::BacklogSize;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::hash::StableHash;
use hub_core::id::MessageId;
use hub_core::message::{AttemptOutcome, DeadReason, HoldKind, NewMessage, Priority, Status};
use hub_core::port::{AcceptMode, AckOutcome, Claimed, HoldResolution};

use super::fixtures::{MAX_AGE, service};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

pub(super) const TARGET: &str = "target";
const SECOND: Duration = Duration::from_secs(1);

impl Harness {
    pub(super) fn keyed(&self, number: u64, key: &str) -> Result<NewMessage, Failure> {
        Ok(NewMessage { ordering_key: Some(key.into()), ..self.message(number, "sender", TARGET)? })
    }

    pub(super) async fn send_keyed(&self, number: u64, key: &str) -> Result<MessageId, Failure> {
        Ok(self.accept(self.keyed(number, key)?).await?.id)
    }

    async fn hold_keyed(&self, number: u64, key: &str) -> Result<MessageId, Failure> {
        let hold = Some(HoldKind::Sender { path: "/check".into(), check_at: self.now().plus(MAX_AGE) });
        Ok(self.accept(NewMessage { hold, ..self.keyed(number, key)? }).await?.id)
    }

    async fn release_all(&self, ids: &[MessageId]) -> CaseResult {
        let releases = ids.iter().map(|id| (*id, HoldResolution::Release)).collect();
        Ok(self.transactions.end_hold(releases, self.deadline()).await.map(drop)?)
    }

    /// The open messages of a key, read in small pages.
    pub(super) async fn key_list(&self, key: &str) -> Result<Vec<MessageId>, Failure> {
        let mut ids = Vec::new();
        let mut after = None;
        loop {
            let page = self.consumers.list_key(&service(TARGET)?, key, after, 2).await?;
            ids.extend(page.items.iter().map(|record| record.message.id));
            after = page.next;
            if after.is_none() {
                return Ok(ids);
            }
        }
    }
}

fn sorted_ids(claimed: &[Claimed]) -> Vec<MessageId> {
    let mut ids: Vec<_> = claimed.iter().map(|one| one.message.id).collect();
    ids.sort_unstable();
    ids
}

pub(super) async fn only_the_head_of_a_key_is_claimed(harness: &Harness) -> CaseResult {
    // Neither a free slot, nor a higher priority, nor a lower id lets a message overtake.
    harness.slots.grant(&service(TARGET)?, 5);
    let first = harness.keyed(9, "a")?;
    let second =
        NewMessage { priority: Priority::new(Priority::MAX).unwrap_or_default(), ..harness.keyed(1, "a")? };
    harness.accept_all(vec![first.clone(), second.clone()], AcceptMode::Atomic).await?;
    ensure_eq!(harness.slots.free(&service(TARGET)?), 5, "free slots");

    let head = harness.claim_one(TARGET).await?;
    ensure_eq!(head.message.id, first.id, "the head");
    ensure_eq!(harness.take(TARGET, 5).await?, [], "taken while the head is claimed");

    let retry = SettleOutcome::RetryAt { at: harness.now().plus(SECOND), counted: true };
    harness.settle(&head.claim, retry, AttemptOutcome::Failed).await?;
    ensure_eq!(harness.take(TARGET, 5).await?, [], "taken while the head waits for its retry");
    let other_key = harness.send_keyed(2, "b").await?;
    let other_target = NewMessage { target: service("other")?, ..harness.keyed(3, "a")? };
    harness.accept(other_target.clone()).await?;
    ensure_eq!(harness.claim_one(TARGET).await?.message.id, other_key, "another key");
    ensure_eq!(
        harness.claim_one("other").await?.message.id,
        other_target.id,
        "the same key of another target"
    );

    harness.advance(SECOND).await?;
    let head = harness.claim_one(TARGET).await?;
    ensure_eq!(head.message.id, first.id, "the head after its retry");
    harness.deliver(&head).await?;
    ensure_eq!(harness.claim_one(TARGET).await?.message.id, second.id, "its successor");
    Ok(())
}

pub(super) async fn a_message_behind_has_no_due_time_anywhere(harness: &Harness) -> CaseResult {
    let head = harness.send_keyed(1, "a").await?;
    let behind = harness.send_keyed(2, "a").await?;
    let claim = harness.take(TARGET, 5).await?.pop().map(|one| one.claim);
    harness.advance(SECOND).await?;

    let record = harness.get(behind).await?;
    ensure_eq!(
        (record.status, record.retry_at, record.is_behind()),
        (Status::Pending, None, true),
        "its state"
    );
    ensure_eq!(harness.backlog(TARGET).await?.depth, 2, "the backlog");
    ensure_eq!(harness.store.scheduled(&service(TARGET)?).await?, BacklogSize::default(), "scheduled");
    ensure_eq!(harness.store.head_wait_times().await?, [], "waiting times");
    ensure_eq!(harness.consumers.due_targets().await?, [], "due targets");
    let (_, next) = harness.queue.due().await?;
    ensure!(next <= claim.map(|claim| claim.lease_end), "the next due time is {next:?}");
    ensure_eq!(
        harness.queue.claim_untried(&service(TARGET)?, None, SECOND, harness.deadline()).await?,
        None,
        "a probe"
    );

    harness.ack(head).await?;
    ensure_eq!(harness.get(behind).await?.retry_at, Some(harness.now()), "its due time as the head");
    ensure_eq!(harness.store.head_wait_times().await?, [(service(TARGET)?, Duration::ZERO)], "waiting times");
    Ok(())
}

pub(super) async fn a_new_head_keeps_its_turn_before_later_messages(harness: &Harness) -> CaseResult {
    let head = harness.send_keyed(1, "a").await?;
    let behind = harness.send_keyed(2, "a").await?;
    harness.take(TARGET, 1).await?;
    harness.advance(SECOND).await?;
    harness.send_one(TARGET).await?;
    harness.advance(SECOND).await?;

    harness.ack(head).await?;

    ensure_eq!(sorted_ids(&harness.take(TARGET, 1).await?), [behind], "the next message");
    Ok(())
}

pub(super) async fn a_head_and_its_successor_expire_in_one_sweep(harness: &Harness) -> CaseResult {
    for number in [1, 2] {
        harness
            .accept(NewMessage {
                expires_at: Some(harness.now().plus(SECOND)),
                ..harness.keyed(number, "a")?
            })
            .await?;
    }
    let last = harness.send_keyed(3, "a").await?;
    harness.advance(SECOND).await?;
    ensure_eq!(harness.store.sweep(&|_| true, MAX_AGE, 10, harness.deadline()).await?.expired, 2, "expired");
    ensure_eq!(harness.claim_one(TARGET).await?.message.id, last, "the new head");
    Ok(())
}

pub(super) async fn a_held_message_takes_its_place_at_its_release(harness: &Harness) -> CaseResult {
    let held = [
        harness.hold_keyed(1, "a").await?,
        harness.hold_keyed(2, "a").await?,
        harness.hold_keyed(3, "a").await?,
    ];
    let plain = harness.send_keyed(4, "a").await?;
    ensure_eq!(harness.key_list("a").await?, [plain], "before the release");
    let [one, two, three] = held;
    harness.release_all(&[three, one, two]).await?;
    ensure_eq!(harness.key_list("a").await?, [plain, three, one, two], "after the release");
    Ok(())
}

pub(super) async fn the_first_place_follows_the_writes_and_outlasts_a_replay(
    harness: &Harness,
) -> CaseResult {
    let one = harness.hold_keyed(1, "a").await?;
    let two = harness.hold_keyed(2, "a").await?;
    let nine = harness.send_keyed(9, "a").await?;
    let (eight, seven) = (harness.keyed(8, "a")?, harness.keyed(7, "a")?);
    let expected = [nine, eight.id, seven.id, two, one];
    harness.accept_all(vec![eight, seven], AcceptMode::Atomic).await?;
    harness.release_all(&[two, one]).await?;

    let head = harness.claim_one(TARGET).await?;
    harness.settle(&head.claim, SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await?;
    harness.store.replay(nine, harness.deadline()).await?;
    harness.deliver(&harness.claim_one(TARGET).await?).await?;

    let places = harness.store.key_places(&expected, harness.deadline()).await?;
    let mut ids: Vec<_> = places.keys().copied().collect();
    ids.sort_by_key(|id| places.get(id));
    ensure_eq!(ids, expected, "the order of the places");
    Ok(())
}

/// What a store should hold for one key.
#[derive(Default)]
struct PlainKey {
    open: VecDeque<MessageId>,
    /// The lease on the first open message.
    lease: Option<Claim>,
    held: Vec<MessageId>,
    dead: Vec<MessageId>,
    /// Open messages that expire at the next sweep.
    expiring: Vec<MessageId>,
}

impl PlainKey {
    /// Applies one operation to the store and to this list.
    async fn step(&mut self, harness: &Harness, key: &str, number: u64, choice: u64) -> CaseResult {
        let deadline = harness.deadline();
        match (choice % 10, self.lease.clone()) {
            (0..=2, _) if self.open.len() < 6 => self.open.push_back(harness.send_keyed(number, key).await?),
            (3, _) if self.open.len() < 6 => {
                // It gets no lease, because it is behind or the sweep follows at once.
                let expires_at = Some(harness.now().plus(Duration::from_millis(1)));
                let id = harness.accept(NewMessage { expires_at, ..harness.keyed(number, key)? }).await?.id;
                self.expiring.push(id);
            }
            (4, _) if self.held.is_empty() => self.held.push(harness.hold_keyed(number, key).await?),
            (4, _) => {
                harness.release_all(&self.held).await?;
                self.open.extend(self.held.drain(..));
            }
            (5, _) if self.open.len() > 1 => {
                if let Some(id) = self.open.remove(1 + (choice / 10) as usize % (self.open.len() - 1)) {
                    harness.store.cancel(id, deadline).await?;
                }
            }
            (6, _) if !self.dead.is_empty() => {
                let id = self.dead.remove(0);
                harness.store.replay(id, deadline).await?;
                self.open.push_back(id);
            }
            (7, Some(claim)) => {
                let dead = Settlement::without_attempt(claim, SettleOutcome::Dead(DeadReason::Rejected));
                harness.consumers.settle_leases(vec![dead], deadline).await?;
                self.dead.extend(self.open.pop_front());
                self.lease = None;
            }
            (8, Some(claim)) => {
                let retry = SettleOutcome::RetryAt { at: harness.now(), counted: true };
                harness
                    .consumers
                    .settle_leases(vec![Settlement::without_attempt(claim, retry)], deadline)
                    .await?;
                self.lease = None;
            }
            (_, Some(claim)) => {
                ensure_eq!(harness.ack(claim.message).await?, AckOutcome::Delivered, "an ack");
                self.open.pop_front();
                self.lease = None;
            }
            (_, None) => {}
        }
        Ok(())
    }
}

pub(super) async fn random_operations_keep_the_order_of_a_plain_list(harness: &Harness) -> CaseResult {
    let mut keys = [("a", PlainKey::default()), ("b", PlainKey::default())];
    let mut leases = 0;
    for number in 0..100 {
        for (name, key) in &mut keys {
            let choice = StableHash::default().number(number).text(name).finish();
            // Ids do not ascend, so they cannot pass for the order.
            key.step(harness, name, choice >> 8, choice).await?;
        }
        if keys.iter().any(|(_, key)| !key.expiring.is_empty()) {
            harness.advance(Duration::from_millis(1)).await?;
            let expired = harness.store.sweep(&|_| true, MAX_AGE, 10, harness.deadline()).await?.expired;
            ensure_eq!(
                expired,
                keys.iter_mut().map(|(_, key)| key.expiring.drain(..).len() as u64).sum::<u64>(),
                "expired"
            );
        }

        let taken = harness.take(TARGET, 10).await?;
        let mut heads: Vec<MessageId> = keys
            .iter()
            .filter(|(_, key)| key.lease.is_none())
            .filter_map(|(_, key)| key.open.front().copied())
            .collect();
        heads.sort_unstable();
        ensure_eq!(sorted_ids(&taken), heads, &format!("taken in step {number}"));
        leases += taken.len();
        for (name, key) in &mut keys {
            let own = taken.iter().find(|one| one.message.ordering_key.as_deref() == Some(name));
            key.lease = key.lease.take().or_else(|| own.map(|one| one.claim.clone()));
            ensure_eq!(key.open, harness.key_list(name).await?, &format!("key {name} in step {number}"));
        }
    }
    ensure!(leases > 40, "only {leases} messages were handed out");
    Ok(())
}
