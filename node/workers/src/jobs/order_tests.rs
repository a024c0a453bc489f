//! Jobs on messages with ordering keys, over the embedded store.

use std::sync::atomic::{AtomicU32, Ordering};

use hub_core::control::JobCommand;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId};
use hub_core::job::{Action, JobId, Selector};
use hub_core::message::{DeadReason, Message, NewMessage};
use hub_core::origin::ScheduleOrigin;
use hub_core::port::{ConsumerQueue, ProposeError, Take};
use hub_core::topic::copy_id;
use hub_storage::memory::LocalCache;
use hub_storage::sqlite;
use hub_storage::suite::Fault;

use super::*;
use crate::clock::HubClock;
use crate::ids::Ids;
use crate::testing::embedded_store::EmbeddedStore;
use crate::testing::fake_control::control_group;

const TIMEOUT: Duration = Duration::from_secs(60);
const REJECTED: SettleOutcome = SettleOutcome::Dead(DeadReason::Rejected);

fn update(embedded: &EmbeddedStore, number: u32) -> NewMessage {
    NewMessage {
        ordering_key: Some("ada".into()),
        content: number.to_string().into(),
        ..embedded.message("ledger")
    }
}

/// Settles messages until none is due, and returns them in that order.
async fn drain(embedded: &EmbeddedStore, outcome: SettleOutcome) -> Vec<Message> {
    let take = Take::new("ledger".parse().unwrap(), 1, TIMEOUT);
    let mut messages = Vec::new();
    while let Some(taken) = embedded.store.take(take.clone(), embedded.deadline()).await.unwrap().pop() {
        let settlement = Settlement::without_attempt(taken.claim, outcome.clone());
        embedded.store.settle_leases(vec![settlement], embedded.deadline()).await.unwrap();
        messages.push(taken.message);
    }
    messages
}

fn numbers(messages: &[Message]) -> Vec<u32> {
    messages.iter().map(|message| message.content.parse().unwrap()).collect()
}

/// Runs a job until it ends or waits for room, and returns how many messages it has done.
async fn run_job(embedded: &EmbeddedStore, action: Action, ids: &[MessageId], backlog: BacklogLimits) -> u64 {
    let control = control_group(NodeId(1), &Arc::new(HubClock::default()));
    let selector =
        Selector { target: Some("ledger".parse().unwrap()), ids: ids.into(), ..Selector::default() };
    let spec = JobSpec {
        action,
        selector,
        per_second: 90,
        by: "ops".into(),
        reason: None,
        started_at: embedded.clock.now(),
    };
    control.apply(Command::Job(JobCommand::Begin(Box::new(spec))));

    let (_leads, leadership) =
        watch::channel(LeaderView { leadership: *control.leadership.borrow(), leaderless_since: None });
    let mut state = control.state.subscribe();
    let scheduler = JobScheduler::new(Ports {
        state: state.clone(),
        leadership,
        control,
        store: embedded.store.clone(),
        backfills: embedded.store.clone(),
        cache: Arc::new(LocalCache::new(embedded.clock.clone(), Arc::new(|| 1))),
        backlog: backlog.into(),
        max_age: TIMEOUT.into(),
        clock: embedded.clock.clone(),
        ids: Arc::new(Ids::new()),
        stats: Recorder::new(embedded.clock.clone()),
    });

    let is_idle = |state: &State| state.jobs.running().all(|job| job.waits_for.is_some());
    tokio::select! {
        () = scheduler.run_loop() => panic!("ended by itself"),
        state = tokio::time::timeout(TIMEOUT, state.wait_for(is_idle)) => state.unwrap().unwrap().jobs.get(JobId(1)).unwrap().counts.done,
    }
}

#[tokio::test]
async fn a_replay_keeps_the_order_of_publications_across_pages_and_failures() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    // Pages end within a millisecond, in which the ids of copies are in no order.
    for number in 0..120 {
        let mut copy = update(&embedded, number);
        copy.extras_mut().topic = Some("accounts".parse().unwrap());
        copy.extras_mut().publication_id = Some(copy.id);
        embedded.accept(NewMessage { id: copy_id(copy.id, copy.created_at, "ledger"), ..copy }).await;
        embedded.clock.advance(Duration::from_millis([4, 110].contains(&number).into()));
    }
    drain(&embedded, REJECTED).await;

    let replays = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&replays);
    embedded.log.set_faults(move |command| {
        (matches!(command, sqlite::Command::Replay(_)) && counter.fetch_add(1, Ordering::SeqCst) == 2)
            .then_some(Fault::Refused(ProposeError::Overloaded))
    });
    let done = run_job(&embedded, Action::Replay, &[], BacklogLimits::NONE).await;

    assert_eq!((done, replays.load(Ordering::SeqCst)), (120, 121));
    assert_eq!(numbers(&drain(&embedded, SettleOutcome::Delivered).await), Vec::from_iter(0..120));
}

#[tokio::test]
async fn a_replay_keeps_the_order_although_each_message_has_an_earlier_time_than_the_last() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let mut messages = Vec::new();
    for number in (0..8).rev() {
        messages.push(update(&embedded, number));
        embedded.clock.advance(Duration::from_millis(5));
    }
    for message in messages.into_iter().rev() {
        embedded.accept(message).await;
    }
    let rejected = drain(&embedded, REJECTED).await;
    assert!(rejected.is_sorted_by(|one, next| one.id > next.id));

    run_job(&embedded, Action::Replay, &[], BacklogLimits::NONE).await;

    assert_eq!(numbers(&drain(&embedded, SettleOutcome::Delivered).await), Vec::from_iter(0..8));
}

#[tokio::test]
async fn a_resend_by_ids_keeps_the_order_and_the_schedule() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let run =
        ScheduleOrigin { name: "nightly".parse().unwrap(), scheduled_at: embedded.clock.now().to_string() };
    let mut ids = Vec::new();
    for number in 0..8 {
        let mut message = update(&embedded, number);
        message.extras_mut().schedule = Some(run.clone());
        ids.push(embedded.accept(message).await);
    }
    drain(&embedded, SettleOutcome::Delivered).await;

    ids.rotate_left(3);
    run_job(&embedded, Action::Resend, &ids, BacklogLimits::NONE).await;

    let resent = drain(&embedded, SettleOutcome::Delivered).await;
    assert_eq!(numbers(&resent), Vec::from_iter(0..8));
    assert!(resent.iter().all(|message| message.schedule() == Some(&run)));
}

#[tokio::test]
async fn a_replay_unblocks_a_strict_key_although_older_dead_letters_wait_for_room() {
    let limits = BacklogLimits { count: 5, ..BacklogLimits::NONE };
    let embedded = EmbeddedStore::open(limits).await;
    embedded.accept(embedded.message("ledger")).await;
    drain(&embedded, REJECTED).await;
    for number in 0..5 {
        let mut message = update(&embedded, number);
        message.make_strict();
        embedded.accept(message).await;
    }
    assert_eq!(numbers(&drain(&embedded, REJECTED).await), [0]);

    assert_eq!(run_job(&embedded, Action::Replay, &[], limits).await, 1);

    assert_eq!(numbers(&drain(&embedded, SettleOutcome::Delivered).await), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_resend_keeps_the_kind_of_target_that_each_message_was_accepted_for() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let mut publication = update(&embedded, 0);
    publication.extras_mut().topic_as_of = Some(0);
    let ids = [embedded.accept(publication).await, embedded.accept(update(&embedded, 1)).await];
    drain(&embedded, SettleOutcome::Delivered).await;

    run_job(&embedded, Action::Resend, &ids, BacklogLimits::NONE).await;

    let resent = drain(&embedded, SettleOutcome::Delivered).await;
    assert_eq!(Vec::from_iter(resent.iter().map(|message| message.topic_as_of().is_some())), [true, false]);
}

#[tokio::test]
async fn a_replay_keeps_the_order_although_ids_are_shuffled_across_many_reads() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let mut messages: Vec<_> = (0..300).map(|index| update(&embedded, index * 7 % 300)).collect();
    messages.sort_by_key(|message| message.content.parse::<u32>().unwrap());
    for message in messages {
        embedded.accept(message).await;
    }
    drain(&embedded, REJECTED).await;

    assert_eq!(run_job(&embedded, Action::Replay, &[], BacklogLimits::NONE).await, 300);
    assert_eq!(numbers(&drain(&embedded, SettleOutcome::Delivered).await), Vec::from_iter(0..300));
}

#[tokio::test]
async fn a_cancel_job_takes_the_copies_of_a_key_from_its_end() {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let mut ids = Vec::new();
    for number in 0..120 {
        let copy = update(&embedded, number);
        ids.push(
            embedded.accept(NewMessage { id: copy_id(copy.id, copy.created_at, "ledger"), ..copy }).await,
        );
    }
    assert!(!ids.is_sorted());

    let (sender, cancelled) = std::sync::mpsc::channel();
    embedded.log.set_faults(move |command| {
        if let sqlite::Command::Cancel(id) = command {
            sender.send(*id).unwrap();
        }
        None
    });
    run_job(&embedded, Action::Cancel, &[], BacklogLimits::NONE).await;

    ids.reverse();
    assert_eq!(Vec::from_iter(cancelled.try_iter()), ids);
}
