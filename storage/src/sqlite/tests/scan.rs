//! Claims find the same messages, whichever of them are in the working set.

use std::ops::RangeInclusive;

use hub_core::delivery::{Ack, Ahead};
use hub_core::id::SagaId;
use hub_core::message::Priority;
use hub_core::port::{AckOutcome, Take};

use super::working_set::{forbid, run, run_at};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn send(indexes: RangeInclusive<u64>, change: impl Fn(u64, &mut NewMessage)) -> Command {
    let item = |index| {
        let mut item = items(&mut entry(index)).next().unwrap().clone();
        change(index, &mut item.message);
        item
    };
    Command::Insert(Insert::new(indexes.map(item).collect(), false, BacklogLimits::NONE))
}

fn take(count: u32) -> Command {
    let take = Take::new("target".parse().unwrap(), count, SECOND);
    Command::Take { take, aging_interval: SECOND, plan: None, tag: None }
}

fn ack(ids: &[MessageId]) -> Command {
    Command::Ack(ids.iter().map(|&message| Ack::new(message)).collect())
}

fn granted(reply: Reply) -> Vec<MessageId> {
    let Reply::Claimed(granted) = reply else { panic!("{reply:?}") };
    granted.iter().map(|one| one.message).collect()
}

#[tokio::test]
async fn pulled_and_ordered_messages_that_end_soon_are_written_once() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    forbid(&machine, "open", "INSERT ON deliveries").await;
    forbid(&machine, "again", "UPDATE ON messages").await;
    let target = "target".parse().unwrap();
    let reader = machine.reader();
    for first in (1..1_000).step_by(100) {
        let two_per_key = send(first..=first + 99, |index, message| {
            message.ordering_key = Some((index % 50).to_string().into())
        });
        run(&mut machine, two_per_key).await;
        for heads in [first..first + 50, first + 50..first + 100] {
            assert!(reader.has_due(&target, Timestamp::from_millis(NOW)).await.unwrap());
            let ids = granted(run(&mut machine, take(100)).await);
            assert_eq!(ids, heads.map(id).collect::<Vec<_>>());
            assert_eq!(reader.messages(&ids).await.unwrap().len(), 50);
            run(&mut machine, ack(&ids)).await;
        }
    }
    assert_eq!(reader.backlog(&target).await.unwrap().delivered_total, 1_000);
}

#[tokio::test]
async fn a_backlog_that_outgrows_the_working_set_is_claimed_whole_and_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let mut taken = Vec::new();
    for round in 0..40 {
        if round < 16 {
            run_at(
                &mut machine,
                round as i64 * 150,
                send(round * 1_000 + 1..=(round + 1) * 1_000, |_, _| {}),
            )
            .await;
        }
        let ids = granted(run(&mut machine, take(if round < 16 { 100 } else { 700 })).await);
        run(&mut machine, ack(&ids)).await;
        taken.extend(ids);
    }
    assert!(taken.into_iter().eq((1..=16_000).map(id)));
}

#[tokio::test]
async fn a_node_that_caches_rows_decides_like_one_that_reads_them_all() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut warm = open(folders[0].path()).await.unwrap();
    let mut cold = open(folders[1].path()).await.unwrap();
    let mut on_both = async |millis, command: Command| {
        let reply = run_at(&mut warm, millis, command.clone()).await;
        assert_eq!(reply, run_at(&mut cold, millis, command).await, "after {millis} ms");
        cold.close().await.unwrap();
        reply
    };
    // So large that the set evicts them several times.
    let content: Arc<str> = format!("\"{}\"", "x".repeat(8_000)).into();
    for round in 0..150 {
        let millis = round as i64 * 70;
        let at = |later: u64| Timestamp::from_millis(NOW + millis + later as i64);
        if round < 40 {
            let mixed = send(round * 90 + 1..=(round + 1) * 90, |index, message| {
                message.content = Arc::clone(&content);
                message.priority = Priority::new((index % 3) as u8).unwrap();
                message.ordering_key = (index % 2 == 0).then(|| (index % 211).to_string().into());
                message.deliver_at = Some(at(index * 37 % 300));
                message.expires_at = (index % 11 == 0).then(|| at(900));
            });
            on_both(millis, mixed).await;
        }
        let mut ids = granted(on_both(millis, take(1 + (round * 17 % 70) as u32)).await);
        // Some claims expire, and some messages end wherever they are.
        ids.truncate(ids.len() * 9 / 10);
        ids.extend([id(round * 22), id(round * 22 + 422)]);
        on_both(millis, ack(&ids)).await;
    }
    let target = "target".parse().unwrap();
    let backlog = warm.reader().backlog(&target).await.unwrap();
    assert!(backlog.delivered_total > 3_000, "{backlog:?}");
    assert_eq!(backlog, cold.reader().backlog(&target).await.unwrap());
    for id in (1..=3_600).map(id) {
        assert_eq!(warm.reader().record(id).await.unwrap(), cold.reader().record(id).await.unwrap());
    }
}

#[tokio::test]
async fn rows_that_a_claim_skips_behind_many_expired_ones_are_found_by_the_next() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    let (skipped, lower_priority, later) = (1_501, 1_502, 1_503);
    let messages = send(1..=later, |index, message| {
        message.priority = Priority::new(if index == lower_priority { 4 } else { 5 }).unwrap();
        message.expires_at = (index < skipped).then_some(Timestamp::from_millis(NOW + 1));
        message.deliver_at = (index == later).then_some(Timestamp::from_millis(NOW + 2_000));
    });
    run(&mut machine, messages).await;
    machine.close().await.unwrap();
    assert_eq!(granted(run_at(&mut machine, 3_000, take(10)).await), [id(lower_priority), id(later)]);
    assert_eq!(granted(run(&mut machine, take(10)).await), [id(skipped)]);
}

#[tokio::test]
async fn a_damaged_row_stops_the_node_when_it_looks_for_due_messages() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    apply(&mut machine, 1..=1).await;
    let damage = sqlx::query("UPDATE deliveries SET attempt = 7");
    damage.execute(machine.writer().pause().await.unwrap().connection()).await.unwrap();
    let reader = machine.reader();
    reader.due(Timestamp::from_millis(NOW)).await.unwrap_err();
    assert!(reader.damage().unwrap().contains("checksum"));
}

#[tokio::test]
async fn heads_that_go_to_the_front_get_the_same_order_on_a_node_that_has_restarted() {
    let to_front = |index, key: &str| {
        let message = NewMessage { ordering_key: Some(key.into()), ..message(index) };
        let item = Item { virtual_time: Some(Timestamp::EPOCH), ..message.into() };
        Command::Insert(Insert::new(vec![item], false, BacklogLimits::NONE))
    };

    let mut hashes = Vec::new();
    for restarts in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = open(folder.path()).await.unwrap();
        upgrade(&mut machine).await;
        super::run(&mut machine, [to_front(1, "a"), to_front(2, "a")]).await;
        if restarts {
            close(machine).await;
            machine = open(folder.path()).await.unwrap();
        }

        super::run(&mut machine, [Command::Cancel(id(1)), to_front(3, "b")]).await;
        hashes.push(machine.hashes()[0].value);
    }

    assert_eq!(hashes[0], hashes[1]);
}

#[tokio::test]
async fn the_same_messages_are_fetched_ahead_before_and_after_a_restart() {
    for restarts in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = open(folder.path()).await.unwrap();
        let messages = send(1..=7, |index, message| match index {
            2 => message.extras_mut().tenant = Some("saga".into()),
            3 => message.max_retries = Some(0),
            5 | 6 => message.extras_mut().ended_saga = Some(SagaId(id(index).0)),
            _ => {}
        });
        run(&mut machine, messages).await;
        if restarts {
            close(machine).await;
            machine = open(folder.path()).await.unwrap();
        }

        for (count, expected) in [(0, 1..=2), (1, 3..=4), (1, 5..=5), (1, 6..=7)] {
            let ahead = Ahead { count: 10, max_bytes: u64::MAX };
            let take = Take { ahead, ..Take::new("target".parse().unwrap(), count, SECOND) };
            let take = Command::Take { take, aging_interval: SECOND, plan: None, tag: None };
            assert_eq!(granted(run(&mut machine, take).await), expected.map(id).collect::<Vec<_>>());
        }
    }
}

#[tokio::test]
async fn the_repeated_ack_of_a_stored_message_is_recognised_in_the_same_entry_and_later() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open(folder.path()).await.unwrap();
    run(&mut machine, send(1..=1, |_, _| {})).await;
    run(&mut machine, take(1)).await;
    close(machine).await;
    let mut machine = open(folder.path()).await.unwrap();

    let first = run(&mut machine, ack(&[id(1), id(1), id(2)])).await;

    assert_eq!(first, Reply::Acked(vec![AckOutcome::Delivered, AckOutcome::Repeated, AckOutcome::NotFound]));
    assert_eq!(run(&mut machine, ack(&[id(1)])).await, Reply::Acked(vec![AckOutcome::Repeated]));
}
