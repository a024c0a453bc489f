//! Cases for what backfills keep in the store.

use hub_core::control::State;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{HoldKind, NewMessage};
use hub_core::port::AcceptMode;
use hub_core::publication::Publication;
use hub_core::time::Timestamp;
use hub_core::topic::{SubscriptionId, copies_of};

use super::fixtures::service;
use super::{BACKLOG, CaseResult, Failure, Harness, ensure, ensure_eq};

impl Harness {
    async fn hold_copy(&self, number: u64, topic: &str) -> Result<MessageId, Failure> {
        let mut copy = NewMessage {
            ordering_key: Some("ada".into()),
            hold: Some(HoldKind::Backfill),
            ..self.message(number, "shop", "stock")?
        };
        copy.extras_mut().topic = Some(service(topic)?);
        copy.extras_mut().publication_id = Some(copy.id);

        let id = copy.id;
        self.store.accept(vec![copy], AcceptMode::DeadLetterIfFull, self.deadline()).await?;
        Ok(id)
    }
}

pub(super) async fn held_copies_pass_a_full_backlog_and_are_released_in_the_order_of_their_writes(
    harness: &Harness,
) -> CaseResult {
    let orders = SubscriptionId { topic: service("orders")?, subscriber: service("stock")? };
    let others = (100..100 + BACKLOG.count).map(|number| harness.message(number, "shop", "stock"));
    harness.store.accept(others.collect::<Result<_, _>>()?, AcceptMode::Always, harness.deadline()).await?;

    let mut written = Vec::new();
    for number in [3, 1, 2] {
        written.push(harness.hold_copy(number, "orders").await?);
    }
    harness.hold_copy(4, "refunds").await?;
    ensure_eq!(harness.backfills.holding_subscriptions().await?.len(), 2, "subscriptions with held copies");
    ensure_eq!(harness.transactions.held(Timestamp::MAX, None, 10).await?, [], "listed with other holds");

    for limit in [2, 10] {
        let copies = harness.backfills.held_copies(&orders, limit, harness.deadline()).await?;
        ensure!(copies.iter().all(|copy| copy.bytes > 0), "a copy has no size");
        harness.backfills.release_copies(&copies, harness.deadline()).await?;
        harness.backfills.release_copies(&copies, harness.deadline()).await?;
    }

    let key = harness.consumers.list_key(&orders.subscriber, "ada", None, 10).await?.items;
    ensure_eq!(key.iter().map(|record| record.message.id).collect::<Vec<_>>(), written, "the key");
    ensure_eq!(harness.backfills.held_copies(&orders, 10, harness.deadline()).await?, [], "left");
    Ok(())
}

pub(super) async fn a_publication_records_each_subscriber_once(harness: &Harness) -> CaseResult {
    let publication = harness.accept(harness.message(1, "shop", "orders")?).await?.id;
    let taken = harness.take_one("orders").await?;
    let state = State::default();
    let fan_out = Publication::new(&taken.message, &state).settlement(
        taken.claim,
        NodeId(1),
        harness.now(),
        harness.now(),
    );

    let plain = harness.accept(harness.message(2, "shop", "plain")?).await?.id;
    let delivery =
        Settlement::without_attempt(harness.take_one("plain").await?.claim, SettleOutcome::Delivered);
    harness.consumers.settle_leases(vec![fan_out, delivery], harness.deadline()).await?;

    for subscriber in ["stock", "mail", "stock"] {
        harness
            .backfills
            .record_copies(&[plain, publication], &service(subscriber)?, harness.deadline())
            .await?;
    }

    let copies = copies_of(&harness.get(publication).await?).unwrap_or_default();
    ensure_eq!(
        copies.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(),
        ["stock", "mail"],
        "the subscribers"
    );
    ensure_eq!(harness.get(plain).await?.attempts, [], "the attempts of another message");
    Ok(())
}
