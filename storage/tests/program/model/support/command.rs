//! Random operations, and the commands they become.

use std::collections::BTreeSet;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::delivery::{Ack, Claim, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadReason, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority,
};
use hub_core::port::{FreeSlots, Take};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use hub_storage::sqlite::command::{ClaimDue, ClaimOne, HoldDecision, Insert, Item, Sweep, TrimHistory};
use hub_storage::sqlite::{Command, Reply};
use hub_storage::suite::{TestSlots, plain_message};
use proptest::prelude::*;
use uuid::Uuid;

/// The bounds of every insert.
pub(crate) const LIMITS: BacklogLimits =
    BacklogLimits { count: 6, bytes: 120, age: Some(Duration::from_secs(20)), is_for_scheduled: false };
/// How old messages of the test may become, in milliseconds.
pub(crate) const MAX_AGE: u64 = 40_000;
/// The retention of every sweep, in milliseconds.
pub(crate) const RETENTION: u64 = 60_000;

/// One message of an insert.
#[derive(Clone, Debug)]
pub(crate) struct MessageSpec {
    number: u8,
    target: u8,
    priority: u8,
    delay: Option<u16>,
    ttl: Option<u16>,
    held: bool,
    key: Option<(u8, u8)>,
    ordering_key: Option<u8>,
}

#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// Time passes.
    Advance(u64),
    /// Accepts messages, atomically or not, with this many free slots.
    Insert(Vec<MessageSpec>, bool, u8),
    /// Cancels the message with this number, in the request with this number.
    Cancel(u8, u8),
    /// Cancels it unless it was claimed; the numbers are the same.
    CancelUntried(u8, u8),
    /// Replays it; the numbers are the same.
    Replay(u8, u8),
    /// Discards it; the numbers are the same.
    Discard(u8, u8),
    /// Claims for these targets this many messages each, by this node.
    Claim(Vec<(u8, u8)>, u8),
    ClaimNext(Vec<(u8, u8)>, u8),
    /// Takes this many messages of this target, with at most this many bytes.
    Take(u8, u8, u8),
    /// Acknowledges messages, by number.
    Ack(Vec<u8>),
    /// Claims the message with this number.
    ClaimOne(u8),
    /// Settles known claims: the number of each, its outcome, and that of its attempt.
    Settle(Vec<(u8, u8, u8)>),
    /// Sweeps, with this limit.
    Sweep(u8),
    /// Releases (`true`) or drops held messages, by number.
    HoldEnd(Vec<(u8, bool)>),
    /// Makes retries due, by number of the message.
    MakeRetriesDue(Vec<u8>),
    /// The same, and gives a retry back.
    Expedite(Vec<u8>),
    /// Deletes dead letters, by number of the message.
    Drop(Vec<u8>),
    Trim(Vec<u8>),
    KeyRetention(u64),
    ExtendLeases,
}

fn new() -> impl Strategy<Value = MessageSpec> {
    let key = prop::option::weighted(0.3, (0_u8..3, 0_u8..2));
    let delay = prop::option::weighted(0.2, 0_u16..20_000);
    let ttl = prop::option::weighted(0.3, 0_u16..30_000);
    let held = prop::bool::weighted(0.25);
    let ordering_key = prop::option::weighted(0.4, 0_u8..2);
    (0_u8..20, 0_u8..3, 0_u8..10, delay, ttl, held, key, ordering_key).prop_map(
        |(number, target, priority, delay, ttl, held, key, ordering_key)| MessageSpec {
            number,
            target,
            priority,
            delay,
            ttl,
            held,
            key,
            ordering_key,
        },
    )
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => prop_oneof![0_u64..3_000, 5_000_u64..12_000, Just(90_000_000)].prop_map(Op::Advance),
        6 => (prop::collection::vec(new(), 1..4), any::<bool>(), 0_u8..3)
            .prop_map(|(all, atomic, slots)| Op::Insert(all, atomic, slots)),
        2 => (0_u8..20, 0_u8..2).prop_map(|(id, request)| Op::Cancel(id, request)),
        1 => (0_u8..20, 0_u8..2).prop_map(|(id, request)| Op::CancelUntried(id, request)),
        2 => (0_u8..20, 0_u8..2).prop_map(|(id, request)| Op::Replay(id, request)),
        1 => (0_u8..20, 0_u8..2).prop_map(|(id, request)| Op::Discard(id, request)),
        6 => (prop::collection::vec((0_u8..3, 0_u8..4), 1..4), 1_u8..3)
            .prop_map(|(wants, node)| Op::Claim(wants, node)),
        2 => (prop::collection::vec((0_u8..3, 0_u8..4), 1..4), 1_u8..3)
            .prop_map(|(wants, node)| Op::ClaimNext(wants, node)),
        8 => prop::collection::vec((any::<u8>(), 0_u8..9, 0_u8..6), 1..4).prop_map(Op::Settle),
        2 => (0_u8..5).prop_map(Op::Sweep),
        3 => prop::collection::vec((0_u8..20, any::<bool>()), 1..8).prop_map(Op::HoldEnd),
        2 => prop::collection::vec(0_u8..20, 1..8).prop_map(Op::MakeRetriesDue),
        2 => prop::collection::vec(0_u8..20, 1..8).prop_map(Op::Expedite),
        3 => (0_u8..20).prop_map(Op::ClaimOne),
        3 => (0_u8..3, 1_u8..4, 0_u8..80).prop_map(|(target, count, bytes)| Op::Take(target, count, bytes)),
        2 => prop::collection::vec(0_u8..20, 1..5).prop_map(Op::Ack),
        1 => prop::collection::vec(0_u8..20, 1..8).prop_map(Op::Drop),
        1 => prop::collection::vec(0_u8..20, 1..8).prop_map(Op::Trim),
        1 => prop_oneof![Just(1), Just(86_400)].prop_map(Op::KeyRetention),
        1 => Just(Op::ExtendLeases),
    ]
}

/// Sequences of up to `most` steps.
pub(crate) fn ops(most: usize) -> impl Strategy<Value = Vec<Op>> {
    prop::collection::vec(op(), 1..most)
}

/// What the steps so far have made known.
#[derive(Default)]
pub(crate) struct CommandGenerator {
    claims: Vec<Claim>,
    requests: u128,
}

pub(crate) fn target(number: u8) -> ServiceName {
    format!("target-{number}").parse().unwrap()
}

fn id(number: u8) -> MessageId {
    MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | u128::from(number)))
}

impl CommandGenerator {
    /// The request of a step: operators may repeat theirs.
    pub(crate) fn request(&mut self, op: &Op) -> RequestId {
        self.requests += 1;
        RequestId(Uuid::from_u128(match op {
            Op::Cancel(id, request)
            | Op::CancelUntried(id, request)
            | Op::Replay(id, request)
            | Op::Discard(id, request) => (1 << 90) | (u128::from(*id) << 8) | u128::from(*request),
            _ => self.requests,
        }))
    }

    /// The command of a step.
    pub(crate) fn command(&mut self, op: &Op, now: Timestamp, slots: &TestSlots) -> Option<Command> {
        Some(match op {
            Op::Advance(_) => return None,
            Op::Insert(all, atomic, free) => {
                for number in 0..3 {
                    let name = target(number);
                    let missing = u32::from(*free).saturating_sub(slots.free(&name));
                    slots.grant(&name, missing);
                }
                let items: Vec<_> = all.iter().map(|new| Item::from(message(new, now))).collect();
                self.claims.extend(items.iter().map(|item| Claim {
                    message: item.message.id,
                    owner: NodeId(1),
                    term: 1,
                    attempt: 1,
                    lease_end: now,
                }));
                let dead_letter_if_full = !atomic && *free == 1 && all.iter().all(|new| !new.held);
                Command::Insert(Insert { dead_letter_if_full, ..Insert::new(items, *atomic, LIMITS) })
            }
            Op::Cancel(number, _) => Command::Cancel(id(*number)),
            Op::CancelUntried(number, _) => Command::CancelUntried(id(*number)),
            Op::Replay(number, _) => Command::Replay(id(*number)),
            Op::Discard(number, _) => Command::Discard(id(*number)),
            Op::Claim(free_slots, node) | Op::ClaimNext(free_slots, node) => {
                let claim_duration = Duration::from_secs(8);
                let want = |(number, count): &(u8, u8)| {
                    FreeSlots::new(target(*number), u32::from(*count), claim_duration)
                };
                let free_slots = free_slots.iter().map(want).collect();
                let aging_interval = Duration::from_secs((*node % 2).into());
                let claim = ClaimDue::new(NodeId((*node).into()), 1, free_slots, aging_interval);
                if matches!(op, Op::Claim(..)) { Command::Claim(claim) } else { Command::ClaimNext(claim) }
            }
            Op::Settle(all) => {
                let all: Vec<_> = all.iter().filter_map(|one| self.settlement(one, now)).collect();
                Command::Settle(all)
            }
            Op::Sweep(limit) => Command::Sweep(Sweep {
                marks_unreleased: false,
                limit: (*limit).into(),
                retention: Duration::from_millis(RETENTION),
                unregistered: vec![target(2)],
            }),
            Op::HoldEnd(all) => {
                let given = |(number, travels): &(u8, bool)| HoldDecision {
                    message: id(*number),
                    drop_reason: (!travels).then(|| "rolled_back".into()),
                };
                Command::EndHold(all.iter().map(given).collect())
            }
            Op::MakeRetriesDue(all) => Command::MakeDue(all.iter().copied().map(id).collect()),
            Op::Expedite(all) => Command::Expedite(all.iter().copied().map(id).collect()),
            Op::Take(number, count, bytes) => {
                let take = Take {
                    max_bytes: (*bytes).into(),
                    ..Take::new(target(*number), (*count).into(), Duration::from_secs(8))
                };
                Command::Take { take, aging_interval: Duration::from_secs(1), plan: None, tag: None }
            }
            Op::Ack(all) => Command::Ack(all.iter().map(|number| Ack::new(id(*number))).collect()),
            Op::ClaimOne(number) => {
                let claim_duration = Duration::from_secs(8);
                Command::ClaimOne(ClaimOne {
                    owner: NodeId(1),
                    term: 1,
                    message: id(*number),
                    claim_duration,
                    tenant_limit: None,
                })
            }
            Op::Trim(all) => Command::TrimHistory(TrimHistory {
                messages: BTreeSet::from_iter(all).into_iter().copied().map(id).collect(),
                tombstones: Vec::new(),
                until: Timestamp::EPOCH,
                retention: Duration::ZERO,
            }),
            Op::ExtendLeases => Command::ExtendLeases(Duration::from_secs(5)),
            Op::KeyRetention(seconds) => Command::SetKeyRetention(Duration::from_secs(*seconds)),
            Op::Drop(all) => Command::DropDeadLetters(all.iter().copied().map(id).collect()),
        })
    }

    /// Records granted claims. Later steps settle them, some of them twice.
    pub(crate) fn record_reply(&mut self, reply: &Reply) {
        if let Reply::Claimed(granted) = reply {
            self.claims.extend(granted.iter().flat_map(|one| {
                [0, 1, 2].map(|node| Claim {
                    message: one.message,
                    owner: NodeId(node),
                    term: node.min(1),
                    attempt: one.attempt,
                    lease_end: one.lease_end,
                })
            }));
        }
    }

    fn settlement(&self, (claim, outcome, attempt): &(u8, u8, u8), now: Timestamp) -> Option<Settlement> {
        // One of the last twelve claims.
        let back = usize::from(*claim) % self.claims.len().clamp(1, 12);
        let claim = self.claims.iter().rev().nth(back)?.clone();
        let outcome = match outcome {
            0..=2 => SettleOutcome::Delivered,
            3 => SettleOutcome::RetryAt { at: now.plus(Duration::from_secs(2)), counted: true },
            4 => SettleOutcome::RetryAt { at: now, counted: false },
            5 => SettleOutcome::Dead(DeadReason::Exhausted),
            6 => SettleOutcome::Released,
            7 => SettleOutcome::Extend { until: now.plus(Duration::from_secs(5)) },
            _ => SettleOutcome::Expired,
        };
        let unused = matches!(
            outcome,
            SettleOutcome::Released | SettleOutcome::Expired | SettleOutcome::Extend { .. }
        );
        let attempt = (!unused).then(|| Attempt {
            number: claim.attempt,
            node: claim.owner,
            instance: None,
            started_at: now,
            duration_ms: 1,
            outcome: if outcome == SettleOutcome::Delivered {
                AttemptOutcome::Delivered
            } else {
                [AttemptOutcome::Failed, AttemptOutcome::NoAnswer, AttemptOutcome::NotSent]
                    [usize::from(*attempt) % 3]
            },
            http_status: None,
            error_class: None,
            response: None,
        });
        Some(Settlement { claim, outcome, attempt, error: None, urgent: false })
    }
}

fn message(new: &MessageSpec, now: Timestamp) -> NewMessage {
    let millis = |millis: u16| now.plus(Duration::from_millis(millis.into()));
    NewMessage {
        content: format!("[{},\"{}\"]", new.number, "ä".repeat(new.priority.into())).into(),
        metadata: new.number.is_multiple_of(2).then(|| "{\"m\":\"ö\"}".into()),
        priority: Priority::new(new.priority).unwrap(),
        deliver_at: new.delay.map(millis),
        expires_at: new.ttl.map(millis),
        too_old_at: now.plus(Duration::from_millis(MAX_AGE)),
        idempotency: new.key.map(|(key, body)| IdempotencyKey {
            caller: "caller".to_owned(),
            key: format!("key-{key}"),
            fingerprint: Fingerprint([body; 16]),
        }),
        hold: new.held.then(|| HoldKind::Transaction(TransactionId(Uuid::nil()))),
        ordering_key: new.ordering_key.map(|key| format!("key-{key}").into()),
        ..plain_message(id(new.number), "sender".parse().unwrap(), target(new.target), now)
    }
}
