//! Compressed content comes back as it was sent, counts with its original size, and leaves with its message.

use std::path::Path;

use hub_core::codec::{decode_batch, decoded_batch_size, encode_batch};
use hub_core::message::NewMessage;
use hub_core::port::{Erasure, StateMachine};
use hub_core::time::Timestamp;

use super::{
    NOW, close, count, entry, execute, existing_messages, export, id, items, mark, message, open, run,
};
use crate::sqlite::{Command, CompressedContent, DbError, Export, SqliteMachine, repair};

fn large(index: u64) -> NewMessage {
    let line = format!("{{ \"näme\":\t\"\\u00e4 {index}\" }},\r\n");
    NewMessage { content: format!("[{}1.0]", line.repeat(2_000)).into(), ..message(index) }
}

fn encoded_entry(index: u64) -> bytes::Bytes {
    let mut entry = entry(index);
    for item in items(&mut entry) {
        item.message = large(index);
        item.compressed = CompressedContent::new(&item.message.content);
    }
    encode_batch(entry.now, &entry.commands)
}

/// A machine with the messages 1 and 2, which has neither in memory.
async fn with_two_messages(folder: &Path) -> SqliteMachine {
    let mut machine = open(folder).await.unwrap();
    for index in 1..=2 {
        let commands = decode_batch(encoded_entry(index)).unwrap().commands;
        run(&mut machine, commands.into_iter().map(|one| one.unwrap().command)).await;
    }
    close(machine).await;

    let machine = open(folder).await.unwrap();
    assert_eq!(machine.applied(), mark(2));
    assert_eq!(count(&machine, "messages WHERE content = ''").await, 2);
    machine
}

#[test]
fn small_content_and_content_that_hardly_shrinks_are_not_compressed() {
    let noise: String =
        (0..4_000_u32).map(|at| char::from(32 + (crc32c::crc32c(&at.to_le_bytes()) % 95) as u8)).collect();

    assert_eq!(CompressedContent::new(&noise), None);
    assert_eq!(CompressedContent::new(&"1".repeat(511)), None);
    assert!(CompressedContent::new(&"1".repeat(512)).is_some());
}

#[test]
fn a_compressed_entry_is_small_and_tells_its_decoded_size() {
    let entry = encoded_entry(1);

    assert!(entry.len() < 500, "{}", entry.len());
    assert_eq!(decoded_batch_size::<Command>(entry.clone()), entry.len() + large(1).content.len());
}

#[tokio::test]
async fn compressed_content_comes_back_from_a_snapshot_and_an_export() {
    let [source, transfer, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let sent = [1, 2].map(|index| large(index).to_message());
    let leader = with_two_messages(source.path()).await;

    let mut follower = open(target.path()).await.unwrap();
    follower.install(export(leader.snapshot(), transfer.path()).await).await.unwrap();
    assert_eq!(existing_messages(&follower, 1..=2).await.unwrap(), sent);
    assert_eq!(count(&follower, "pragma_user_version WHERE user_version = 7").await, 1, "0.4 would open it");

    close(follower).await;
    let exported = Export::open(target.path()).await.unwrap().messages(0).await.unwrap().messages;
    assert_eq!(exported.into_iter().map(|stored| stored.message).collect::<Vec<_>>(), sent);
}

#[tokio::test]
async fn the_backlog_counts_original_bytes_also_after_a_repair() {
    let folder = tempfile::tempdir().unwrap();
    let bytes =
        async |machine: &SqliteMachine| machine.reader().backlog(&large(1).target).await.unwrap().bytes;
    let machine = with_two_messages(folder.path()).await;
    assert_eq!(bytes(&machine).await, 2 * large(1).bytes());

    execute(&machine, "UPDATE deliveries SET attempt = 3").await;
    close(machine).await;
    assert_eq!(repair(folder.path(), true).await.unwrap().rebuilt.len(), 2);

    assert_eq!(bytes(&open(folder.path()).await.unwrap()).await, 2 * large(1).bytes());
}

#[tokio::test]
async fn damaged_compressed_content_is_reported_and_replaced_by_a_replica() {
    // A valid frame without a size, whose 100,000 blocks each repeat a byte 131,072 times: 13 GB.
    let bomb = format!("frame = x'28b52ffd0058{}03001031'", "02001031".repeat(99_999));
    let damages = [
        "frame = substr(frame, 1, length(frame) - 1)",
        "frame = zeroblob(50)",
        "frame = (SELECT frame FROM compressed_contents WHERE seq = 2)",
        "original_bytes = original_bytes - 1",
        "original_bytes = original_bytes + 1",
        "original_bytes = 4000000000",
        "original_bytes = -1",
        "seq = 0",
        &bomb,
    ];
    for damage in damages {
        let folder = tempfile::tempdir().unwrap();
        let machine = with_two_messages(folder.path()).await;
        let reader = machine.reader();
        let replica = reader.record(id(1)).await.unwrap().unwrap();

        execute(&machine, &format!("UPDATE compressed_contents SET {damage} WHERE seq = 1")).await;
        assert!(matches!(reader.record(id(1)).await, Err(DbError::Corrupt(_))), "{damage:.70}");
        assert_eq!(reader.damaged().all(), [id(1)], "{damage:.70}");

        reader.replace(&replica).await.unwrap();
        assert_eq!(reader.record(id(1)).await.unwrap(), Some(replica), "{damage:.70}");
    }
}

#[tokio::test]
async fn the_frame_of_erased_content_is_in_no_file_after_a_compaction() {
    let folder = tempfile::tempdir().unwrap();
    let is_on_disk = |index| {
        let frame = CompressedContent::new(&large(index).content).unwrap().frame;
        super::all_bytes(folder.path()).windows(frame.len()).any(|window| window == frame)
    };
    let mut machine = with_two_messages(folder.path()).await;
    assert!(is_on_disk(1));

    let erasure = Erasure {
        messages: vec![id(1)],
        saga: None,
        at: Timestamp::from_millis(NOW),
        removes_ordering_keys: true,
    };
    run(&mut machine, [Command::Cancel(id(1)), Command::Erase(erasure)]).await;
    machine.compactor().copy().await.unwrap().install().await.unwrap();

    assert!(!is_on_disk(1) && is_on_disk(2));
    assert_eq!(
        &*existing_messages(&machine, 1..=1).await.unwrap()[0].content,
        hub_core::erasure::ERASED_CONTENT
    );
}
