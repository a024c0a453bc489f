//! The encoders of version 0.6, which write each command in the lowest version that holds it. **This module
//! ends with version 0.8.**
//!
//! They stay in use after the upgrade is finished. The replicas' hash of this group covers rows, not encoded
//! commands, so a release can stop writing a version without a gate. The group does not know the cluster's
//! formats, and the newest claims, settlements and acknowledgements are larger.
//!
//! The spool encodes replayed entries again. So without this module, the newest insert needs tags for
//! `extra_headroom` and `virtual_time`, which only the logs of earlier releases have.

use hub_core::backlog::BacklogLimits;
use hub_core::codec::Envelope;
use hub_core::delivery::{Ack, Settlement};
use hub_core::fairness::FlowKey;
use hub_core::message::{HoldKind, NewMessage};
use hub_core::time::Timestamp;

use super::{
    AcksV1, ClaimDueV1, ClaimDueV2, ClaimDueV3, ClaimV1, CompressedContentV1, HoldV1, InsertV2, InsertV3,
    InsertV4, InsertV5, InsertV6, InsertV7, ItemLimitsV1, ItemV1, KeyV1, SettleV1, SettlementV1, millis,
};
use crate::sqlite::command::{
    ClaimDue, Command, Insert, Item, KIND_ACK, KIND_CLAIM, KIND_CLAIM_NEXT, KIND_INSERT, KIND_SETTLE,
    needs_settle_v2,
};
use crate::sqlite::compression::CompressedContent;

/// The command as 0.6 writes it; `None` if that is its newest version.
pub(in crate::sqlite::command) fn encode(command: &Command) -> Option<Envelope> {
    Some(match command {
        Command::Insert(insert) if insert.items.iter().all(|item| item.flow == FlowKey::UNKNOWN) => {
            encode_insert(insert)
        }
        Command::Claim(claim) if claim.plans.is_empty() => encode_claim(claim),
        Command::ClaimNext(claim) if claim.plans.is_empty() => encode_claim_next(claim),
        Command::Ack(acks) if acks.iter().all(|ack| ack.attempt.is_none() && !ack.reply_dropped) => {
            Envelope::required(KIND_ACK, 1, &AcksV1::of(acks))
        }
        Command::Settle(all) if !needs_settle_v2(all) => {
            Envelope::required(KIND_SETTLE, 1, &SettleV1::of(all))
        }
        _ => return None,
    })
}

fn encode_insert(insert: &Insert) -> Envelope {
    if insert.has_compressed_content() {
        Envelope::required(KIND_INSERT, 7, &InsertV7::of(insert))
    } else if insert.items.iter().any(|item| item.limits.is_some()) {
        Envelope::required(KIND_INSERT, 6, &InsertV6::of(insert))
    } else if insert.needs_v5() {
        Envelope::required(KIND_INSERT, 5, &InsertV5::of(insert))
    } else if insert.extra_headroom || insert.items.iter().any(|item| item.virtual_time.is_some()) {
        Envelope::required(KIND_INSERT, 4, &InsertV4::of(insert))
    } else if insert.items.iter().any(|item| item.message.hold.is_some()) {
        Envelope::required(KIND_INSERT, 3, &InsertV3::of(insert))
    } else {
        Envelope::required(KIND_INSERT, 2, &InsertV2::of(insert))
    }
}

fn encode_claim(claim: &ClaimDue) -> Envelope {
    if claim.limits_bytes() {
        Envelope::required(KIND_CLAIM, 3, &ClaimDueV3::of(claim))
    } else if claim.aging_interval.is_zero() {
        Envelope::required(KIND_CLAIM, 1, &ClaimDueV1::of(claim))
    } else {
        Envelope::required(KIND_CLAIM, 2, &ClaimDueV2::of(claim))
    }
}

fn encode_claim_next(claim: &ClaimDue) -> Envelope {
    if claim.limits_bytes() {
        Envelope::required(KIND_CLAIM_NEXT, 2, &ClaimDueV3::of(claim))
    } else {
        Envelope::required(KIND_CLAIM_NEXT, 1, &ClaimDueV2::of(claim))
    }
}

impl<'a> ItemV1<&'a str> {
    fn of(item: &'a Item) -> Self {
        // Later versions of the insert add the fields that are left out here. A new one goes into
        // `insert_tagged`.
        let Item { message, compressed, claim, virtual_time: _, limits: _, flow: _ } = item;
        let NewMessage {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            created_at,
            deliver_at,
            expires_at,
            too_old_at,
            max_retries,
            traceparent,
            idempotency,
            hold: _,
            ordering_key: _,
            extras: _,
        } = message;
        Self {
            id: id.0.into_bytes(),
            sender: sender.as_str(),
            target: target.as_str(),
            message_type,
            content: if compressed.is_some() { "" } else { content },
            metadata: metadata.as_deref(),
            correlation_id: correlation_id.as_deref(),
            priority: priority.get(),
            created_at: created_at.as_millis(),
            deliver_at: deliver_at.map(Timestamp::as_millis),
            expires_at: expires_at.map(Timestamp::as_millis),
            too_old_at: too_old_at.as_millis(),
            max_retries: *max_retries,
            traceparent: traceparent.as_deref(),
            key: idempotency.as_ref().map(|key| KeyV1 {
                caller: key.caller.as_str(),
                key: key.key.as_str(),
                fingerprint: key.fingerprint.0,
            }),
            claim: claim.as_ref().map(ClaimV1::of),
        }
    }
}

impl<'a> HoldV1<&'a str> {
    fn of(hold: &'a HoldKind) -> Self {
        match hold {
            HoldKind::Transaction(id) => Self::Transaction(id.0.into_bytes()),
            HoldKind::Sender { path, check_at } => Self::Sender { path, check_at: check_at.as_millis() },
            HoldKind::Backfill => Self::Backfill,
        }
    }
}

impl<'a> InsertV2<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        Self {
            items: insert.items.iter().map(ItemV1::of).collect(),
            atomic: insert.atomic,
            max_count: insert.limits.count,
            max_bytes: insert.limits.bytes,
            max_age_ms: insert.limits.age.map(millis),
        }
    }
}

impl<'a> InsertV3<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        let items = (0..).zip(&insert.items);
        let holds = items.filter_map(|(index, item)| Some((index, HoldV1::of(item.message.hold.as_ref()?))));
        Self { insert: InsertV2::of(insert), holds: holds.collect() }
    }
}

impl<'a> InsertV4<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        let items = (0..).zip(&insert.items);
        let virtual_times = items.filter_map(|(index, item)| Some((index, item.virtual_time?.as_millis())));
        Self {
            insert: InsertV3::of(insert),
            extra_headroom: insert.extra_headroom,
            virtual_times: virtual_times.collect(),
        }
    }
}

impl<'a> InsertV5<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        let messages = || (0..).zip(insert.items.iter().map(|item| &item.message));
        Self {
            insert: InsertV4::of(insert),
            dead_letter_if_full: insert.dead_letter_if_full,
            ordering_keys: messages()
                .filter_map(|(index, message)| Some((index, message.ordering_key.as_deref()?)))
                .collect(),
            extras: messages()
                .filter_map(|(index, message)| Some((index, message.extras.as_ref()?.to_json())))
                .collect(),
        }
    }
}

impl<'a> InsertV6<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        let limits = (0..).zip(&insert.items).filter_map(|(index, item)| {
            let BacklogLimits { count, bytes, is_for_scheduled, age: _ } = item.limits?;
            Some(ItemLimitsV1 { index, count, bytes, is_for_scheduled })
        });
        Self { insert: InsertV5::of(insert), limits: limits.collect() }
    }
}

impl<'a> InsertV7<&'a str> {
    fn of(insert: &'a Insert) -> Self {
        let contents: Vec<_> = (0..)
            .zip(&insert.items)
            .filter_map(|(index, item)| {
                let CompressedContent { original_bytes, frame } = item.compressed.clone()?;
                Some(CompressedContentV1 { index, original_bytes, frame })
            })
            .collect();

        let original_bytes =
            contents.iter().map(|content| content.original_bytes).fold(0, u32::saturating_add);
        Self { original_bytes: original_bytes.to_be_bytes(), insert: InsertV6::of(insert), contents }
    }
}

impl<'a> SettleV1<&'a str> {
    fn of(settlements: &'a [Settlement]) -> Self {
        Self { settlements: settlements.iter().map(SettlementV1::of).collect() }
    }
}

impl<'a> AcksV1<&'a str> {
    fn of(acks: &'a [Ack]) -> Self {
        Self { acks: acks.iter().map(|ack| (ack.message.0.into_bytes(), ack.reply.as_deref())).collect() }
    }
}
