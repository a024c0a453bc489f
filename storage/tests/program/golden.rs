//! Bytes of every released version of commands and replies, as they lie in logs. What was written once must
//! be readable for ever. `HUB_WRITE_GOLDEN=1` writes the files that are missing; it never touches one that is
//! there.

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hub_core::audit::Record;
use hub_core::backlog::{BacklogBound, BacklogLimits};
use hub_core::codec::{Command as _, Decoded, Envelope, Reply as _};
use hub_core::control::ArchiveRow;
use hub_core::delivery::{Ack, Ahead, Claim, SettleOutcome, Settlement};
use hub_core::fairness::{FlowKey, Plan, Share};
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadReason, Extras, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority,
    Status,
};
use hub_core::port::{
    AcceptRefusal, Accepted, AckOutcome, CancelOutcome, DeadLetterOutcome, Erasure, FreeSlots, SweepReport,
    Take,
};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use hub_storage::sqlite::command::{
    ArchiveEntry, ClaimDue, ClaimOne, GrantedClaim, HoldDecision, Insert, Item, PruneArchive, PruneAudit,
    Sweep, TakeTag, TrimHistory,
};
use hub_storage::sqlite::{Command, CompressedContent, Reply};
use uuid::Uuid;

fn id(number: u128) -> MessageId {
    MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | number))
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + millis)
}

fn claim(number: u128) -> Claim {
    Claim { message: id(number), owner: NodeId(300), term: 7, attempt: 3, lease_end: at(20_000) }
}

fn message() -> NewMessage {
    NewMessage {
        id: id(1),
        sender: "character".parse().unwrap(),
        target: "world.state-1".parse().unwrap(),
        message_type: "character.created".into(),
        content: "{ \"name\": \"Äda\", \"n\": 1.0 }".into(),
        metadata: Some("{\"correlation_id\":\"c\"}".into()),
        correlation_id: Some("c".into()),
        priority: Priority::new(9).unwrap(),
        created_at: at(0),
        deliver_at: Some(at(1)),
        expires_at: Some(at(2)),
        too_old_at: at(3),
        max_retries: Some(100),
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into()),
        idempotency: Some(IdempotencyKey {
            caller: "character".to_owned(),
            key: "key#0".to_owned(),
            fingerprint: Fingerprint([9; 16]),
        }),
        hold: None,
        ordering_key: None,
        extras: None,
    }
}

fn minimal_message() -> NewMessage {
    NewMessage {
        id: id(2),
        metadata: None,
        correlation_id: None,
        priority: Priority::default(),
        deliver_at: None,
        expires_at: None,
        max_retries: None,
        traceparent: None,
        idempotency: None,
        hold: None,
        ..message()
    }
}

fn settlements() -> Vec<Settlement> {
    let outcomes = [
        SettleOutcome::Delivered,
        SettleOutcome::RetryAt { at: at(5), counted: true },
        SettleOutcome::Dead(DeadReason::Gone),
        SettleOutcome::Dead(DeadReason::Rejected),
        SettleOutcome::Dead(DeadReason::Exhausted),
        SettleOutcome::Dead(DeadReason::TooOld),
        SettleOutcome::Dead(DeadReason::NoTarget),
        SettleOutcome::Expired,
        SettleOutcome::Released,
    ];
    let attempts = [
        AttemptOutcome::Delivered,
        AttemptOutcome::Failed,
        AttemptOutcome::Rejected,
        AttemptOutcome::NotSent,
        AttemptOutcome::NoAnswer,
        AttemptOutcome::HubFault,
    ];
    let attempt = |outcome, number| Attempt {
        number,
        node: NodeId(300),
        instance: Some("instance-1".parse().unwrap()),
        started_at: at(4),
        duration_ms: 1_234,
        outcome,
        http_status: Some(503),
        error_class: Some("timeout".into()),
        response: Some("try again".into()),
    };
    let mut all = Vec::new();
    for (number, outcome) in outcomes.into_iter().enumerate() {
        let attempt = attempts.get(number).map(|outcome| attempt(*outcome, 3));
        let error = (number % 2 == 1).then(|| "target answered 503".into());
        all.push(Settlement { claim: claim(number as u128), outcome, attempt, error, urgent: false });
    }
    all
}

fn audits() -> Vec<Record> {
    let record = |number: u128, reason: Option<&str>| Record {
        id: id(number).0,
        at: at(7),
        actor: "operator".into(),
        action: "breaker.force_open".into(),
        target: "world.state-1".into(),
        reason: reason.map(Into::into),
    };
    vec![record(1, Some("the provider is down")), record(2, None)]
}

/// One that is held for a transaction, one that is not held, one that is held until its sender confirms it.
fn held() -> Insert {
    let transaction = Some(HoldKind::Transaction(TransactionId(id(9).0)));
    let sender = Some(HoldKind::Sender { path: "/check?a=\u{e4}".into(), check_at: at(6) });
    let messages = [
        NewMessage { hold: transaction, ..message() },
        minimal_message(),
        NewMessage { hold: sender, id: id(3), ..minimal_message() },
    ];
    let limits = BacklogLimits { count: 100_000, bytes: 1 << 30, age: None, is_for_scheduled: false };
    Insert::new(messages.map(Item::from).into(), false, limits)
}

/// One that stands ahead of others.
fn with_virtual_time() -> Insert {
    let mut insert = Insert { extra_headroom: true, ..held() };
    insert.items[1].virtual_time = Some(at(-9_000));
    insert
}

fn with_key_and_extras() -> Insert {
    let mut insert = Insert { dead_letter_if_full: true, ..with_virtual_time() };
    let extras = Extras {
        keep_reply: true,
        topic: Some("news".parse().unwrap()),
        publication_id: Some(id(9)),
        ..Extras::default()
    };
    insert.items[0].message.extras = Some(extras.into());
    insert.items[1].message.ordering_key = Some("käy".into());
    insert
}

fn with_own_limits() -> Insert {
    let mut insert = with_key_and_extras();
    insert.items[0].message.extras_mut().tenant = Some("äcme".into());
    insert.items[1].limits =
        Some(BacklogLimits { count: 7, bytes: 9, is_for_scheduled: true, ..insert.limits });
    insert
}

fn with_held_copy() -> Insert {
    let mut insert = with_key_and_extras();
    insert.items[0].message.hold = Some(HoldKind::Backfill);
    insert
}

fn with_compressed_content() -> Insert {
    // Written out, because another version of zstd may make another frame.
    let frame = Bytes::from_static(b"\x28\xb5\x2f\xfd\x60\x00\x01\x03\x10\x001");
    let mut insert = with_own_limits();
    insert.items[1].message.content = "1".repeat(512).into();
    insert.items[1].compressed = Some(CompressedContent { original_bytes: 512, frame });
    insert
}

fn settlements_v2() -> Vec<Settlement> {
    let mut all = settlements();
    all[0].urgent = true;
    all.push(Settlement::without_attempt(claim(9), SettleOutcome::Extend { until: at(43_200_000) }));
    all
}

fn erase(removes_ordering_keys: bool) -> Command {
    Command::Erase(Erasure {
        messages: vec![id(1), id(2)],
        saga: Some(ArchiveRow { id: id(3).0, ended_at: at(8), record: vec![1, 2, 3] }),
        at: at(9),
        removes_ordering_keys,
    })
}

fn commands() -> Vec<(&'static str, Command)> {
    let items = vec![Item { claim: Some(claim(1)), ..message().into() }, Item::from(minimal_message())];
    let limits = BacklogLimits {
        count: 100_000,
        bytes: 1 << 30,
        age: Some(Duration::from_secs(9)),
        is_for_scheduled: false,
    };
    let insert = Insert::new(items, true, limits);
    let want = FreeSlots::new("world".parse().unwrap(), 50, Duration::from_secs(20));
    let take = Take { max_bytes: 16 << 20, ..Take::new(want.target.clone(), 100, want.claim_duration) };
    let claim_one = ClaimOne {
        owner: NodeId(300),
        term: 7,
        message: id(1),
        claim_duration: want.claim_duration,
        tenant_limit: None,
    };
    let claim = ClaimDue::new(NodeId(300), 7, vec![want], Duration::ZERO);
    let mut limited = ClaimDue { aging_interval: Duration::from_secs(600), ..claim.clone() };
    limited.free_slots[0].max_bytes = 4 << 20;
    let sweep = Sweep {
        marks_unreleased: false,
        limit: 1_000,
        retention: Duration::from_secs(30 * 24 * 3_600),
        unregistered: vec!["gone".parse().unwrap()],
    };
    // As it was before backlogs were bounded by bytes and age.
    let limits = BacklogLimits { count: 100_000, ..BacklogLimits::NONE };
    let first = Insert { limits, ..insert.clone() };
    let hold_ends = vec![
        HoldDecision { message: id(1), drop_reason: None },
        HoldDecision { message: id(2), drop_reason: Some("rolled_back".into()) },
    ];
    let ended =
        ArchiveEntry { id: TransactionId(id(3).0), ended_at: at(8), record: [1, 0, 255, 7][..].into() };
    let mut all = vec![
        ("insert", Command::Insert(first)),
        ("insert_v2", Command::Insert(insert)),
        ("cancel", Command::Cancel(id(1))),
        ("cancel_untried", Command::CancelUntried(id(1))),
        ("replay", Command::Replay(id(2))),
        ("discard", Command::Discard(id(3))),
        ("claim", Command::Claim(claim.clone())),
        (
            "claim_next",
            Command::ClaimNext(ClaimDue { aging_interval: Duration::from_secs(600), ..claim.clone() }),
        ),
        ("claim_v2", Command::Claim(ClaimDue { aging_interval: Duration::from_secs(600), ..claim })),
        ("claim_v3", Command::Claim(limited.clone())),
        ("claim_next_v2", Command::ClaimNext(limited)),
        ("settle", Command::Settle(settlements())),
        ("sweep", Command::Sweep(sweep)),
        ("audit", Command::Audit(audits())),
        ("insert_v3", Command::Insert(held())),
        ("insert_v4", Command::Insert(with_virtual_time())),
        ("give_word", Command::EndHold(hold_ends)),
        ("archive", Command::Archive(vec![ended])),
        ("forget_archived", Command::PruneArchive(PruneArchive { before: at(9), limit: 1_000 })),
        ("hasten", Command::MakeDue(vec![id(1), id(2)])),
        ("expedite", Command::Expedite(vec![id(1), id(2)])),
        (
            "trim_history",
            Command::TrimHistory(TrimHistory {
                messages: vec![id(1), id(2)],
                tombstones: vec![id(2)],
                until: at(9),
                retention: Duration::from_secs(600),
            }),
        ),
        ("set_key_retention", Command::SetKeyRetention(Duration::from_secs(600))),
        ("erase", erase(false)),
        ("erase_v2", erase(true)),
        ("record_copy", Command::RecordCopy { publication: id(1), subscriber: "stock".parse().unwrap() }),
        ("insert_held_copy", Command::Insert(with_held_copy())),
        ("insert_v6", Command::Insert(with_own_limits())),
        ("insert_v7", Command::Insert(with_compressed_content())),
        ("extend_leases", Command::ExtendLeases(Duration::from_secs(10))),
        (
            "ack_v2",
            Command::Ack(vec![Ack {
                message: id(1),
                attempt: Some(2),
                reply: Some("[1]".into()),
                reply_dropped: true,
            }]),
        ),
        ("claim_one", Command::ClaimOne(claim_one)),
        ("insert_v5", Command::Insert(with_key_and_extras())),
        ("settle_v2", Command::Settle(settlements_v2())),
        ("take", Command::Take { take, aging_interval: Duration::from_secs(600), plan: None, tag: None }),
        ("ack", Command::Ack(vec![Ack { reply: Some("[1]".into()), ..Ack::new(id(1)) }, Ack::new(id(2))])),
        ("drop_dead_letters", Command::DropDeadLetters(vec![id(1), id(2)])),
        ("forget_audits", Command::PruneAudit(PruneAudit { before: at(9), limit: 1_000 })),
    ];
    all.extend(commands_with_flows());
    all
}

fn commands_with_flows() -> [(&'static str, Command); 6] {
    let flow = FlowKey::from_stored(0x66a7_ae76_c7af_4e81);
    let mut insert = with_compressed_content();
    insert.extra_headroom = false;
    insert.items[0].flow = flow;
    insert.items[0].claim = Some(claim(1));
    insert.items[1].virtual_time = None;

    let share = |flow, count| Share { priority: Priority::new(9).unwrap(), flow, count };
    let plan = Plan {
        shares: vec![share(flow, 3), share(FlowKey::UNKNOWN, 1)],
        tenant_limit: Some(4),
        fills: false,
    };
    let want = FreeSlots::new("world".parse().unwrap(), 50, Duration::from_secs(20));
    let take = Take { max_bytes: 16 << 20, ..Take::new(want.target.clone(), 100, want.claim_duration) };
    let one = ClaimOne {
        owner: NodeId(300),
        term: 7,
        message: id(1),
        claim_duration: want.claim_duration,
        tenant_limit: Some(4),
    };
    let aging_interval = Duration::from_secs(600);
    let mut claim = ClaimDue::new(NodeId(300), 7, vec![want], aging_interval);
    claim.plans.insert(take.target.clone(), plan.clone());

    [
        ("insert_v8", Command::Insert(insert)),
        ("claim_v4", Command::Claim(claim.clone())),
        ("claim_next_v3", Command::ClaimNext(claim)),
        (
            "take_v3",
            Command::Take {
                take: Take { ahead: Ahead { count: 500, max_bytes: 2 << 20 }, ..take.clone() },
                aging_interval,
                plan: Some(plan.clone()),
                tag: TakeTag::new(u64::MAX - 1),
            },
        ),
        (
            "take_v2",
            Command::Take { take, aging_interval, plan: Some(Plan { fills: true, ..plan }), tag: None },
        ),
        ("claim_one_v2", Command::ClaimOne(one)),
    ]
}

fn replies() -> Vec<(&'static str, Reply)> {
    let accepted = Accepted { id: id(1), status: Status::Pending, created_at: at(0), replayed: true };
    let full = |bound| {
        let target = "world".parse().unwrap();
        Err(AcceptRefusal::BacklogFull { target, bound, retry_after: Duration::ZERO })
    };
    let inserted = vec![
        Ok(accepted),
        Err(AcceptRefusal::KeyReused),
        full(BacklogBound::Count),
        Err(AcceptRefusal::BatchRefused),
    ];
    let granted = GrantedClaim { message: id(1), attempt: 2, lease_end: at(20_000), retry_count: 1 };
    let report = SweepReport {
        expired: 1,
        dead_lettered: 2,
        dead: vec![],
        pruned: 300,
        more: true,
        next: Some(at(9)),
    };
    let mut all = vec![
        ("skipped", Reply::Skipped),
        ("inserted", Reply::Inserted(inserted)),
        ("inserted_full", Reply::Inserted(vec![full(BacklogBound::Bytes), full(BacklogBound::Age)])),
        ("inserted_scheduled_full", Reply::Inserted(vec![full(BacklogBound::Scheduled)])),
        ("cancelled", Reply::Cancelled(CancelOutcome::Cancelled { may_have_arrived: true })),
        ("cancel_conflict", Reply::Cancelled(CancelOutcome::Conflict(Status::Delivering))),
        ("cancel_missing", Reply::Cancelled(CancelOutcome::NotFound)),
        ("dead_letter_conflict", Reply::DeadLetter(DeadLetterOutcome::Conflict(Status::Held))),
        ("dead_letter_expired", Reply::DeadLetter(DeadLetterOutcome::Expired)),
        ("dead_letter_missing", Reply::DeadLetter(DeadLetterOutcome::NotFound)),
        ("claimed", Reply::Claimed(vec![granted])),
        ("settled", Reply::Settled(vec![true, false])),
        ("swept", Reply::Swept(report)),
        ("audited", Reply::Audited),
        ("given", Reply::Statuses(vec![Some(Status::Pending), None, Some(Status::Cancelled)])),
        ("archived", Reply::Archived),
        (
            "acked",
            Reply::Acked(vec![
                AckOutcome::Delivered,
                AckOutcome::Repeated,
                AckOutcome::Conflict(Status::Expired),
                AckOutcome::NotFound,
            ]),
        ),
        (
            "inserted_dead_letter",
            Reply::Inserted(vec![Ok(Accepted {
                id: id(1),
                status: Status::DeadLetter,
                created_at: at(0),
                replayed: false,
            })]),
        ),
    ];
    let names = [
        "done_held",
        "done_pending",
        "done_delivering",
        "done_retrying",
        "done_delivered",
        "done_cancelled",
        "done_expired",
        "done_dead_letter",
        "done_discarded",
    ];
    let done = |status| Reply::DeadLetter(DeadLetterOutcome::Done(status));
    all.extend(names.into_iter().zip(Status::ALL.map(done)));
    all
}

fn golden(name: &str) -> Bytes {
    // Each is in the folder of the version that added it.
    let release = match name {
        "erase_v2" | "take_v3" => "0.7.0",
        "claim_next_v3" | "claim_one_v2" | "claim_v4" | "insert_v8" | "take_v2" => "0.6.0",
        "claim_next_v2" | "claim_v3" | "insert_v6" | "insert_v7" | "inserted_scheduled_full" => "0.5.0",
        "claim_next" | "set_key_retention" | "trim_history" => "0.4.0",
        "ack"
        | "acked"
        | "claim_one"
        | "expedite"
        | "insert_v5"
        | "inserted_dead_letter"
        | "settle_v2"
        | "take" => "0.3.0",
        "claim_v2" | "drop_dead_letters" | "hasten" | "insert_v4" => "0.2.0",
        _ => "0.1.0",
    };
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(release);
    let path = folder.join(format!("{name}.bin"));
    if std::env::var_os("HUB_WRITE_GOLDEN").is_some() && !path.exists() {
        let mut bytes = BytesMut::new();
        match commands().into_iter().find(|(known, _)| *known == name) {
            Some((_, command)) => command.encode().write(RequestId(Uuid::nil()), &mut bytes),
            None => bytes.extend(replies().into_iter().find(|(known, _)| *known == name).unwrap().1.encode()),
        }
        std::fs::write(&path, bytes).unwrap();
    }
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())).into()
}

#[test]
fn commands_of_every_release_are_read() {
    for (name, expected) in commands() {
        let (_, envelope) = Envelope::read(&mut golden(name)).unwrap();
        assert_eq!(Command::decode(envelope).unwrap(), Decoded::Value(expected), "{name}");
    }
}

#[test]
fn replies_of_every_release_are_read() {
    for (name, expected) in replies() {
        assert_eq!(Reply::decode(&golden(name)).unwrap(), expected, "{name}");
    }
}

#[test]
fn commands_are_written_as_0_6_writes_them() {
    // No release writes the first version of the insert.
    for (name, command) in commands().into_iter().filter(|(name, _)| *name != "insert") {
        let (_, stored) = Envelope::read(&mut golden(name)).unwrap();
        assert_eq!(command.encode(), stored, "{name}");
    }
}

#[test]
fn every_command_and_reply_decodes_to_what_was_encoded() {
    for (name, command) in commands() {
        assert_eq!(Command::decode(command.encode()).unwrap(), Decoded::Value(command), "{name}");
    }
    for (name, reply) in replies() {
        assert_eq!(Reply::decode(&reply.encode()).unwrap(), reply, "{name}");
    }
}

#[test]
fn a_damaged_command_is_an_error() {
    for (name, _) in commands() {
        let whole = golden(name);
        for at in 0..whole.len() {
            let mut damaged = whole.to_vec();
            damaged[at] ^= 0x10;
            let read =
                Envelope::read(&mut Bytes::from(damaged)).and_then(|(_, envelope)| Command::decode(envelope));
            assert!(read.is_err(), "{name}: byte {at}");
            assert!(Envelope::read(&mut whole.slice(..at)).is_err(), "{name}: cut at {at}");
        }
        let (_, mut envelope) = Envelope::read(&mut golden(name)).unwrap();
        envelope.version = 99;
        assert!(Command::decode(envelope.clone()).is_err(), "{name}: a newer version is not guessed");
        envelope.flags = hub_core::codec::FLAG_IGNORABLE;
        assert_eq!(Command::decode(envelope).unwrap(), Decoded::Ignorable, "{name}: it may be skipped");
    }
}
