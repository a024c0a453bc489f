//! Cases for the erasure of content.

use std::time::Duration;

use hub_core::control::ArchiveRow;
use hub_core::delivery::SettleOutcome;
use hub_core::id::MessageId;
use hub_core::message::{
    AttemptOutcome, DeadReason, Filter, Fingerprint, IdempotencyKey, NewMessage, Status,
};
use hub_core::port::Erasure;
use uuid::Uuid;

use super::fixtures::{LEASE, message_id};
use super::order::TARGET;
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

impl Harness {
    async fn erase(&self, ids: &[MessageId]) -> Result<Vec<Option<Status>>, Failure> {
        let erasure =
            Erasure { messages: ids.to_vec(), saga: None, at: self.now(), removes_ordering_keys: true };
        Ok(self.store.erase(erasure, self.deadline()).await?)
    }
}

pub(super) async fn removes_content_metadata_and_responses_and_keeps_the_record(
    harness: &Harness,
) -> CaseResult {
    let key =
        IdempotencyKey { caller: "shop".to_owned(), key: "k".to_owned(), fingerprint: Fingerprint([1; 16]) };
    let message = NewMessage {
        content: r#""private""#.into(),
        metadata: Some(r#"{"correlation_id":"private"}"#.into()),
        correlation_id: Some("private".into()),
        idempotency: Some(key),
        ..harness.message(1, "shop", "mail")?
    };
    let id = harness.accept(message.clone()).await?.id;
    harness.take("mail", 1).await?;
    harness.ack(id).await?;
    let mut expected = harness.get(id).await?;
    ensure!(expected.attempts.iter().any(|attempt| attempt.response.is_some()), "no response was kept");

    // The list makes the embedded store commit, so the next read cannot come from its memory by chance.
    let correlated = Filter { correlation_id: Some("private".into()), ..Filter::default() };
    ensure_eq!(harness.store.list(&correlated, None, 10).await?.items.len(), 1, "found before");
    ensure_eq!(harness.erase(&[id]).await?, [Some(Status::Delivered)], "states");

    let erased = harness.get(id).await?;
    expected.erase(harness.now(), true);
    ensure_eq!(erased, expected, "the record");
    ensure_eq!((&*erased.message.content, &erased.message.metadata), ("null", &None), "content and metadata");
    ensure!(erased.attempts.iter().all(|attempt| attempt.response.is_none()), "a response stays");
    ensure!(harness.store.list(&correlated, None, 10).await?.items.is_empty(), "the correlation id stays");

    harness.advance(Duration::from_secs(1)).await?;
    ensure_eq!(harness.erase(&[id]).await?, [Some(Status::Delivered)], "states of a repeat");
    let repeat = NewMessage { id: message_id(harness.now(), 2), ..message.clone() };
    ensure_eq!(harness.accept(repeat).await?.id, id, "the id for its key");
    harness.accept(message).await?;
    ensure_eq!(harness.get(id).await?, expected, "the record after all repeats");
    Ok(())
}

pub(super) async fn leaves_open_messages_and_dead_letters(harness: &Harness) -> CaseResult {
    let ids = harness.send(1..4, "mail").await?;
    let dead = harness.claim_one("mail").await?;
    harness.settle(&dead.claim, SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await?;
    harness.claim_one("mail").await?;

    let states = harness.erase(&[ids.as_slice(), &[message_id(harness.now(), 9)]].concat()).await?;
    let expected = [Some(Status::DeadLetter), Some(Status::Delivering), Some(Status::Pending), None];
    ensure_eq!(states, expected, "states");
    for id in ids {
        let message = harness.get(id).await?.message;
        ensure!(message.content.contains("number") && message.erased_at().is_none(), "erased: {message:?}");
    }

    let id = dead.message.id;
    harness.store.discard(id, harness.deadline()).await?;
    ensure_eq!(harness.erase(&[id]).await?, [Some(Status::Discarded)], "once it is discarded");
    let responses: Vec<_> =
        harness.get(id).await?.attempts.into_iter().map(|attempt| attempt.response).collect();
    ensure_eq!(responses, [None], "its response");
    Ok(())
}

pub(super) async fn removes_the_ordering_key_only_with_the_formats_of_0_7(harness: &Harness) -> CaseResult {
    let ended = harness.send_keyed(1, "a").await?;
    let open = [harness.send_keyed(2, "a").await?, harness.send_keyed(3, "a").await?];
    harness.deliver(&harness.claim_one(TARGET).await?).await?;

    let old = Erasure { messages: vec![ended], saga: None, at: harness.now(), removes_ordering_keys: false };
    harness.store.erase(old, harness.deadline()).await?;
    ensure_eq!(harness.get(ended).await?.message.ordering_key, Some("a".into()), "as in 0.6");

    harness.erase(&[ended, open[0]]).await?;
    ensure_eq!(harness.get(ended).await?.message.ordering_key, None, "after a repeat");
    ensure_eq!(harness.key_list("a").await?, open, "the open messages of the key");
    ensure_eq!(harness.take_one(TARGET).await?.message.ordering_key, Some("a".into()), "the next head");
    Ok(())
}

pub(super) async fn does_not_free_a_key_that_waits_for_the_holder_of_the_message(
    harness: &Harness,
) -> CaseResult {
    let [head, behind] = harness.ack_late().await?;

    harness.erase(&[head]).await?;

    ensure_eq!(harness.take(TARGET, 5).await?, [], "taken under the holder's lease");
    harness.sweep_after(LEASE).await?;
    ensure_eq!(harness.take_one(TARGET).await?.message.id, behind, "the next head");
    Ok(())
}

pub(super) async fn keeps_the_record_of_a_fan_out(harness: &Harness) -> CaseResult {
    let id = harness.send_one("orders").await?;
    harness.deliver(&harness.claim_one("orders").await?).await?;
    let before = harness.get(id).await?.attempts;
    ensure!(before.iter().any(|attempt| attempt.is_fan_out() && attempt.response.is_some()), "no fan-out");

    harness.erase(&[id]).await?;
    ensure_eq!(harness.get(id).await?.attempts, before, "attempts");
    Ok(())
}

pub(super) async fn an_erased_saga_stays_erased_when_it_is_archived_again(harness: &Harness) -> CaseResult {
    let row = |number, record: &str| ArchiveRow {
        id: Uuid::from_u128(number),
        ended_at: harness.now(),
        record: record.into(),
    };
    let archive = async |rows| harness.transactions.write_archive(vec![rows], harness.deadline()).await;
    archive(vec![row(1, "other"), row(2, "private"), row(4, "other")]).await?;

    for number in [2, 3] {
        let erasure = Erasure {
            messages: Vec::new(),
            saga: Some(row(number, "erased")),
            at: harness.now(),
            removes_ordering_keys: true,
        };
        harness.store.erase(erasure, harness.deadline()).await?;
    }
    archive(vec![row(2, "private"), row(3, "private")]).await?;

    let listed = harness.store.list_archive(Uuid::from_u128(2), 2, harness.deadline()).await?;
    ensure_eq!(listed, [row(2, "erased"), row(3, "erased")], "rows");
    Ok(())
}
