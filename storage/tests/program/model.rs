//! Compares the SQLite state machine with a simple in-memory model that shares no code with it, and with
//! itself when the same entries are applied in different batches: every node must hold the same rows and the
//! same hash, whatever it has cached.

mod support;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::SettleOutcome;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{AttemptOutcome, Fingerprint, Record, Summary};
use hub_core::port::{AppliedMark, Clock, Entry, Stamper, StateMachine, Submitted};
use hub_core::time::Timestamp;
use hub_storage::sqlite::{CacheLimits, Command, Feed, Options, Reply, SqliteMachine};
use hub_storage::suite::{ManualClock, TestSlots};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use support::command::{CommandGenerator, Op, ops};
use support::dump::{dump, read_state};
use support::invariants::check_invariants;
use support::model::Model;

async fn machine(
    folder: &std::path::Path,
    slots: Arc<TestSlots>,
    cache: CacheLimits,
) -> (SqliteMachine, Arc<Feed>) {
    let feed = Feed::new(NodeId(1), slots);
    let options = Options { folder: folder.to_owned(), readers: 1 };
    (options.open_with_cache(feed.clone(), cache).await.unwrap(), feed)
}

fn mark(index: u64) -> AppliedMark {
    AppliedMark { index, opaque: index.to_be_bytes().to_vec().into() }
}

/// A change to the machine's input, which simulates a bug in the machine.
type Tamper = fn(&mut Command);

/// Puts some messages ahead of others, as if the leader had seen a queue.
fn assign_virtual_times(command: &mut Command, now: Timestamp) {
    let Command::Insert(insert) = command else { return };
    insert.extra_headroom = insert.items.len() == 2;
    // The model knows only the limits of the whole command.
    insert.items.iter_mut().for_each(|item| item.limits = None);
    for item in insert.items.iter_mut().filter(|item| item.claim.is_none() && item.message.may_start(now)) {
        let number = item.message.id.0.as_u128() % 4;
        item.virtual_time = (number > 1).then(|| now.minus(Duration::from_secs(number as u64)));
        if number % 2 == 1 && item.message.ordering_key.is_some() {
            item.virtual_time = Some(Timestamp::EPOCH);
        }
    }
}

/// Runs the operations on the machine and on the model, and compares every reply and every resulting state.
/// No step may break an invariant of a message or of a counter.
async fn check_against_model(
    all: &[Op],
    tamper: Tamper,
) -> Result<(Vec<Entry<Command>>, Vec<Vec<Vec<Reply>>>, String), TestCaseError> {
    let folder = tempfile::tempdir().unwrap();
    let clock = ManualClock::default();
    let slots = Arc::new(TestSlots::default());
    let (mut machine, feed) = machine(folder.path(), slots.clone(), CacheLimits::default()).await;
    let mut model = Model::default();
    let mut world = CommandGenerator::default();
    let mut entries = Vec::new();
    let mut all_replies = Vec::new();
    let mut before = BTreeMap::new();
    for (at, op) in all.iter().enumerate() {
        if let Op::Advance(millis) = op {
            clock.advance(Duration::from_millis(*millis));
            continue;
        }
        let Some(command) = world.command(op, clock.now(), &slots) else { continue };
        let request = world.request(op);
        let mut proposals = vec![Submitted { request, command }];
        feed.stamp(1, clock.now(), &mut proposals);
        assign_virtual_times(&mut proposals[0].command, clock.now());
        let index = entries.len() as u64 + 1;
        let expected = model.apply(clock.now().as_millis(), request, &proposals[0].command);
        tamper(&mut proposals[0].command);
        let entry = Entry { index, term: 1, now: clock.now(), commands: proposals };
        let replies = machine.apply(vec![entry.clone()], mark(index)).await.unwrap();
        let reply = &replies[0][0];
        prop_assert_eq!(reply, &expected, "step {} {:?}", at, op);
        world.record_reply(reply);
        entries.push(entry);
        all_replies.push(replies);
        machine.close().await.unwrap();
        prop_assert_eq!(read_state(folder.path()).await, model.state(), "after step {} {:?}", at, op);
        before = check_invariants(folder.path(), &before)
            .await
            .map_err(|problem| TestCaseError::fail(format!("after step {at} {op:?}: {problem}")))?;
    }
    Ok((entries, all_replies, dump(folder.path()).await))
}

/// What a reader gets for each message that the entries insert.
async fn records(machine: &SqliteMachine, entries: &[Entry<Command>]) -> Vec<Option<Record>> {
    let mut all = Vec::new();
    for submitted in entries.iter().flat_map(|entry| &entry.commands) {
        let Command::Insert(insert) = &submitted.command else { continue };
        for item in &insert.items {
            all.push(machine.reader().record(item.message.id).await.unwrap());
        }
    }
    all
}

async fn summaries(machine: &SqliteMachine, entries: &[Entry<Command>]) -> HashMap<MessageId, Summary> {
    let ids: Vec<_> =
        records(machine, entries).await.into_iter().flatten().map(|record| record.message.id).collect();
    machine.reader().summaries(&ids).await.unwrap()
}

/// How another node applies the same entries.
#[derive(Clone, Debug)]
struct Replica {
    batch_sizes: Vec<usize>,
    cache: CacheLimits,
    /// Whether it looks for due messages after each batch, in turn. That changes what it has cached.
    reads: Vec<bool>,
    restarts: bool,
}

fn tiny_caches() -> impl Strategy<Value = CacheLimits> {
    (0_usize..4, 1_usize..5, 0_usize..5, 0_u64..100, 1_usize..5).prop_map(
        |(delayed_changes, write_threshold, clean_messages, clean_bytes, unsealed_keys)| CacheLimits {
            delayed_changes,
            write_threshold,
            clean_messages,
            clean_bytes,
            unsealed_keys,
        },
    )
}

async fn apply_in_batches(
    entries: &[Entry<Command>],
    all_replies: &[Vec<Vec<Reply>>],
    replica: &Replica,
) -> Result<String, TestCaseError> {
    let folder = tempfile::tempdir().unwrap();
    let (mut other, _) = machine(folder.path(), Arc::default(), replica.cache).await;
    let mut rest = entries;
    let mut sizes = replica.batch_sizes.iter().cycle();
    let mut reads = replica.reads.iter().cycle();
    let mut replies = Vec::new();
    while !rest.is_empty() {
        let (portion, more) = rest.split_at(*sizes.next().unwrap_or(&1).min(&rest.len()));
        let last = portion.last().map_or(0, |entry| entry.index);
        replies.extend(other.apply(portion.to_vec(), mark(last)).await.unwrap());
        rest = more;

        if reads.next() == Some(&true) {
            other.reader().due(portion[0].now).await.unwrap();
        }
        if replica.restarts && last % 3 == 0 {
            // A restart in the middle changes nothing.
            let before = records(&other, entries).await;
            let summaries_before = summaries(&other, entries).await;
            other.close().await.unwrap();
            drop(other);
            (other, _) = machine(folder.path(), Arc::default(), replica.cache).await;
            prop_assert_eq!(other.applied(), mark(last));
            prop_assert_eq!(
                summaries_before,
                summaries(&other, entries).await,
                "summaries before and after the write"
            );
            prop_assert_eq!(before, records(&other, entries).await, "messages before and after the write");
        }
    }
    other.close().await.unwrap();
    let wanted: Vec<_> = all_replies.iter().flatten().cloned().collect();
    prop_assert_eq!(replies, wanted, "replies in other portions");
    Ok(dump(folder.path()).await)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        max_shrink_iters: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_machine_does_what_the_model_does(
        all in ops(70),
        batch_sizes in prop::collection::vec(1_usize..9, 1..6),
        cache in tiny_caches(),
        reads in prop::collection::vec(any::<bool>(), 1..6),
    ) {
        // Changes stay in memory for as long as they can.
        let quiet = Replica { batch_sizes, cache: CacheLimits::default(), reads: Vec::new(), restarts: false };
        let replicas = [Replica { restarts: true, ..quiet.clone() }, Replica { cache, reads, ..quiet.clone() }, quiet];

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (entries, all_replies, rows) = check_against_model(&all, |_| {}).await?;
            for replica in &replicas {
                let other = apply_in_batches(&entries, &all_replies, replica).await?;
                prop_assert_eq!(&other, &rows, "rows of {:?}", replica);
            }
            Ok(())
        })?;
    }
}

/// Whether random operations reveal that the machine's input differs from the model's.
fn is_caught(tamper: Tamper) -> bool {
    let config = Config { cases: 200, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let run = runner.run(&ops(70), |all| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check_against_model(&all, tamper)).map(|_| ())
    });
    run.is_err()
}

#[test]
fn the_model_catches_a_machine_that_believes_any_claim() {
    assert!(is_caught(|command| {
        if let Command::Settle(all) = command {
            for settlement in all {
                settlement.claim.owner = NodeId(1);
            }
        }
    }));
}

#[test]
fn the_model_catches_a_machine_that_counts_no_retry() {
    assert!(is_caught(|command| {
        if let Command::Settle(all) = command {
            for settlement in all {
                if let SettleOutcome::RetryAt { counted, .. } = &mut settlement.outcome {
                    *counted = false;
                }
            }
        }
    }));
}

#[test]
fn the_model_catches_a_machine_that_takes_a_key_for_another_body() {
    assert!(is_caught(|command| {
        if let Command::Insert(insert) = command {
            for key in insert.items.iter_mut().filter_map(|item| item.message.idempotency.as_mut()) {
                key.fingerprint = Fingerprint([0; 16]);
            }
        }
    }));
}

#[test]
fn the_model_catches_a_machine_that_lets_a_message_of_an_aborted_transaction_go() {
    assert!(is_caught(|command| {
        if let Command::EndHold(all) = command {
            for decision in all {
                decision.drop_reason = None;
            }
        }
    }));
}

#[test]
fn the_model_catches_a_machine_that_forgets_that_a_message_may_have_arrived() {
    assert!(is_caught(|command| {
        if let Command::Settle(all) = command {
            for attempt in all.iter_mut().filter_map(|settlement| settlement.attempt.as_mut()) {
                if attempt.outcome == AttemptOutcome::NoAnswer {
                    attempt.outcome = AttemptOutcome::Failed;
                }
            }
        }
    }));
}

#[test]
fn the_model_catches_a_machine_that_lets_a_message_overtake_the_head_of_its_key() {
    assert!(is_caught(|command| {
        if let Command::Insert(insert) = command {
            for item in &mut insert.items {
                item.message.ordering_key = None;
            }
        }
    }));
}
