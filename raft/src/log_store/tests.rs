//! Tests of the log on disk: openraft's own suite, and all kinds of disk failures.

use std::fs::{self, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hub_core::error::code;
use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use prometheus::{Histogram, HistogramOpts, Registry};
use raft_log::chunked_wal::{ChunkId, Config};
use tempfile::TempDir;

use super::open::salvage;
use super::recent::Tail;
use super::{LogOptions, LogStore, OpenError};
use crate::failure::FirstFault;
use crate::metrics::GroupMetrics;
use crate::state_machine::{Adapter, AdapterParts, Encoded, MemoryOptions};
use crate::toy::Toy;
use crate::type_config::{C, Entry, EntryBytes, Payload, Vote, log_id};

/// Time limit for a log's folder to become free.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(30);

struct Builder;

impl StoreBuilder<C, LogStore, Adapter, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Adapter), StorageError<C>> {
        let dir = tempfile::tempdir().unwrap();
        let (log, _) = LogStore::open(&dir.path().join("log"), &LogOptions::default()).unwrap();
        let (machine, _) = MemoryOptions { dir: dir.path().join("state") }.build::<Toy>().unwrap();
        let metrics = Arc::new(GroupMetrics::register(&Registry::new(), "test").unwrap());
        let parts = AdapterParts::new(metrics, dir.path().join("copies"), FirstFault::default());
        parts.running.store(true, Ordering::Release);
        let (adapter, _) = Adapter::open(Box::new(Encoded(machine)), parts).await.unwrap();
        Ok((dir, log, adapter))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_the_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

fn entry(index: u64, text: &str) -> Entry {
    Entry::new(log_id(1, 1, index), Payload::Normal(EntryBytes(Bytes::copy_from_slice(text.as_bytes()))))
}

fn open(dir: &Path) -> Result<(LogStore, tokio::sync::oneshot::Receiver<()>), OpenError> {
    LogStore::open(dir, &LogOptions::default())
}

async fn append(log: &mut LogStore, entries: impl IntoIterator<Item = Entry>) {
    let entries: Vec<Entry> = entries.into_iter().collect();
    let (done, wait) = C::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    wait.await.unwrap().unwrap();
}

async fn close(log: LogStore, closed: tokio::sync::oneshot::Receiver<()>) {
    drop(log);
    assert!(tokio::time::timeout(UNLOCK_TIMEOUT, closed).await.unwrap().is_err(), "ends without a value");
}

async fn count(log: &mut LogStore) -> usize {
    log.get_log_reader().await.try_get_log_entries(..).await.unwrap().len()
}

/// A log of ten acknowledged entries, closed.
async fn log_of_ten_entries(dir: &Path) -> PathBuf {
    let (mut log, closed) = open(dir).unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    for index in 0..10 {
        append(&mut log, [entry(index, &format!("entry number {index}"))]).await;
    }
    close(log, closed).await;
    chunks(dir).pop().unwrap()
}

/// The files that hold the entries, in order.
fn chunks(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    let is_chunk = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let mut chunks: Vec<PathBuf> = files.filter(is_chunk).collect();
    chunks.sort();
    chunks
}

/// A copy of the folder, as the next process would find it if this one were killed.
fn copy_dir(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()) {
        fs::copy(&file, copy.path().join(file.file_name().unwrap())).unwrap();
    }
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_committed_is_never_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, (0..4).map(|index| entry(index, "text"))).await;
    log.save_committed(Some(log_id(1, 1, 1))).await.unwrap();
    log.truncate_after(Some(log_id(1, 1, 1))).await.unwrap();
    assert_eq!((count(&mut log).await, log.fault().code()), (2, None));
    log.truncate_after(Some(log_id(1, 1, 0))).await.unwrap_err();
    assert_eq!((count(&mut log).await, log.fault().code()), (2, Some(code::CONTRADICTED)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_committed_reaches_the_disk_when_nothing_is_appended_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    let reconciler = log.handle().run_mark_sync(Duration::from_millis(1));
    tokio::pin!(reconciler);
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, [entry(0, "first"), entry(1, "second")]).await;
    log.save_committed(Some(log_id(1, 1, 1))).await.unwrap();
    let found = async {
        loop {
            let copy = copy_dir(dir.path());
            // A copy made during a write may be refused.
            if let Ok((mut log, _closed)) = open(copy.path())
                && log.read_committed().await.unwrap() == Some(log_id(1, 1, 1))
            {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        ended = &mut reconciler => panic!("the keeper has ended: {ended:?}"),
        found = tokio::time::timeout(UNLOCK_TIMEOUT, found) => found.unwrap(),
    }
}

fn assert_damaged(dir: &Path) {
    match open(dir).map(drop) {
        Err(error @ OpenError::Damaged { .. }) => assert_eq!(error.code(), code::DAMAGED),
        other => panic!("expected damage: {other:?}"),
    }
}

#[tokio::test]
async fn finds_again_what_was_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    log_of_ten_entries(dir.path()).await;
    let (mut log, _closed) = open(dir.path()).unwrap();
    assert_eq!(count(&mut log).await, 10);
    let vote = log.get_log_reader().await.read_vote().await.unwrap();
    assert_eq!(vote, Some(Vote::new_committed(1, 1)));
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 1, 9)));
}

#[tokio::test]
async fn a_tail_that_was_never_acknowledged_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let chunk = log_of_ten_entries(dir.path()).await;
    let whole = fs::metadata(&chunk).unwrap().len();
    // Every way a write can be cut short: half a header, a header with half a body, garbage, zeros.
    for tail in [&[0, 0][..], &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1], &[0xEE; 700], &[0; 4096]] {
        let mut file = OpenOptions::new().append(true).open(&chunk).unwrap();
        file.write_all(tail).unwrap();
        drop(file);
        let (mut log, closed) = open(dir.path()).unwrap();
        assert_eq!(count(&mut log).await, 10);
        close(log, closed).await;
        assert_eq!(fs::metadata(&chunk).unwrap().len(), whole, "cut after the last complete record");
    }
    let (mut log, _closed) = open(dir.path()).unwrap();
    append(&mut log, [entry(10, "goes on")]).await;
    assert_eq!(count(&mut log).await, 11);
}

#[tokio::test]
async fn a_torn_tail_is_cut_if_the_files_after_it_were_never_written_to() {
    let dir = tempfile::tempdir().unwrap();
    let chunk = log_of_ten_entries(dir.path()).await;
    OpenOptions::new().append(true).open(&chunk).unwrap().write_all(&[0xEE; 700]).unwrap();
    let names = Config::new(dir.path().display());
    let later = [1 << 20, 2 << 20].map(|start| names.chunk_path(ChunkId(start)));
    fs::write(&later[0], b"").unwrap();
    fs::write(&later[1], b"x").unwrap();
    assert_damaged(dir.path());
    fs::write(&later[1], b"").unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    assert_eq!(count(&mut log).await, 10);
    assert!(later.iter().all(|path| !Path::new(path).exists()));
}

#[tokio::test]
async fn a_log_shorter_than_the_mark_is_damaged_and_stays_so() {
    let dir = tempfile::tempdir().unwrap();
    let chunk = log_of_ten_entries(dir.path()).await;
    let whole = fs::metadata(&chunk).unwrap().len();
    for lost in [1, 7, whole / 2, whole] {
        let file = OpenOptions::new().write(true).open(&chunk).unwrap();
        file.set_len(whole - lost).unwrap();
        drop(file);
        assert_damaged(dir.path());
        assert_damaged(dir.path());
    }
    fs::remove_file(&chunk).unwrap();
    assert_damaged(dir.path());
}

#[tokio::test]
async fn no_flipped_byte_goes_unnoticed() {
    let dir = tempfile::tempdir().unwrap();
    let chunk = log_of_ten_entries(dir.path()).await;
    let bytes = fs::read(&chunk).unwrap();
    for at in 0..bytes.len() {
        let file = OpenOptions::new().write(true).open(&chunk).unwrap();
        file.write_all_at(&[bytes[at] ^ 0x04], at as u64).unwrap();
        drop(file);
        assert!(open(dir.path()).is_err(), "byte {at} of {} was flipped", bytes.len());
        fs::write(&chunk, &bytes).unwrap();
    }
    open(dir.path()).unwrap();
}

#[tokio::test]
async fn an_overwritten_tail_with_whole_records_behind_it_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let chunk = log_of_ten_entries(dir.path()).await;
    let mut file = OpenOptions::new().write(true).open(&chunk).unwrap();
    let middle = file.metadata().unwrap().len() / 2;
    file.seek(SeekFrom::Start(middle)).unwrap();
    file.write_all(&[0; 40]).unwrap();
    drop(file);
    assert_damaged(dir.path());
}

/// A copy of the folder as a loss of power leaves it: the log's newest file holds only what was synced there,
/// and then `rest`.
fn after_power_loss(dir: &Path, rest: &[u8]) -> TempDir {
    let copy = copy_dir(dir);
    let tail = Tail::read(copy.path()).unwrap();
    let newest = chunks(copy.path()).pop().unwrap();
    let start = Config::parse_chunk_file_name(newest.file_name().unwrap().to_str().unwrap()).unwrap();
    let mut file = OpenOptions::new().append(true).open(&newest).unwrap();
    // If the log is longer, its own files were synced last.
    if start + file.metadata().unwrap().len() == tail.from + tail.bytes.len() as u64 {
        file.set_len(tail.from - start).unwrap();
    }
    file.write_all(rest).unwrap();
    copy
}

#[tokio::test]
async fn small_syncs_survive_a_loss_of_power() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, closed) = open(dir.path()).unwrap();
    log.handle().split_syncs().unwrap();
    for index in 0..132 {
        append(&mut log, [entry(index, "small")]).await;
        // Sync 0 goes to the log itself, and so does 129, which finds the other file full.
        if ![0, 1, 128, 129, 131].contains(&index) {
            continue;
        }
        for rest in [&[][..], &[0; 9_000], &[0xEE; 9_000]] {
            let copy = after_power_loss(dir.path(), rest);
            let (mut log, closed) = open(copy.path()).unwrap();
            assert_eq!(count(&mut log).await as u64, index + 1);
            append(&mut log, [entry(index + 1, "goes on")]).await;
            close(log, closed).await;
            assert_eq!(count(&mut open(copy.path()).unwrap().0).await as u64, index + 2);
        }
        let copy = after_power_loss(dir.path(), &[]);
        fs::remove_file(copy.path().join("recent")).unwrap();
        let is_synced = [0, 129].contains(&index);
        assert_eq!(open(copy.path()).is_ok(), is_synced, "{index}");
    }
    close(log, closed).await;
    assert_eq!(count(&mut open(dir.path()).unwrap().0).await, 132);
}

#[tokio::test]
async fn a_loss_of_power_takes_back_no_vote_and_brings_back_no_replaced_entry() {
    let dir = tempfile::tempdir().unwrap();
    let small = LogOptions { chunk_bytes: 4_000, ..LogOptions::default() };
    let (mut log, _closed) = LogStore::open(dir.path(), &small).unwrap();
    log.handle().split_syncs().unwrap();
    let mut entries = Vec::new();
    for term in 1..=60 {
        match term % 6 {
            // A later leader has other entries.
            3 => {
                entries.truncate(entries.len() - 2);
                log.truncate_after(entries.last().map(|entry: &Entry| entry.log_id)).await.unwrap();
            }
            5 => log.save_vote(&Vote::new(term, 1)).await.unwrap(),
            _ => {
                let text = Bytes::from(vec![b'e'; term as usize * 97 % 900]);
                let id = log_id(term, 1, entries.len() as u64);
                entries.push(Entry::new(id, Payload::Normal(EntryBytes(text))));
                append(&mut log, entries.last().cloned()).await;
            }
        }
        let copy = after_power_loss(dir.path(), &[0xEE; 3_000][..term as usize % 2 * 3_000]);
        let (mut found, _closed) = LogStore::open(copy.path(), &small).unwrap();
        let mut reader = found.get_log_reader().await;
        assert_eq!(reader.try_get_log_entries(..).await.unwrap(), entries, "{term}");
        let vote = log.get_log_reader().await.read_vote().await.unwrap();
        assert_eq!(reader.read_vote().await.unwrap(), vote, "{term}");
    }
    assert!(chunks(dir.path()).len() > 3);
}

#[tokio::test]
async fn small_syncs_do_not_replace_what_was_appended_without_them() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    log.handle().split_syncs().unwrap();
    append(&mut log, [entry(0, "first")]).await;
    append(&mut log, [entry(1, "lost")]).await;
    let copy = after_power_loss(dir.path(), &[]);
    let [recent, mark] = ["recent", "synced"].map(|name| copy.path().join(name));
    let old = fs::read(&recent).unwrap();
    fs::remove_file(&recent).unwrap();
    fs::remove_file(mark).unwrap();
    let (mut log, closed) = open(copy.path()).unwrap();
    append(&mut log, [entry(1, "other")]).await;
    close(log, closed).await;
    fs::write(&recent, old).unwrap();
    let (mut log, _closed) = open(copy.path()).unwrap();
    let entries = log.get_log_reader().await.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries, [entry(0, "first"), entry(1, "other")]);
}

#[tokio::test]
async fn a_log_that_ends_before_its_small_syncs_is_damaged_and_can_be_salvaged() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    log.handle().split_syncs().unwrap();
    for index in 0..3 {
        append(&mut log, [entry(index, "text")]).await;
    }
    for is_unreadable in [false, true] {
        let copy = after_power_loss(dir.path(), &[]);
        let recent = copy.path().join("recent");
        if is_unreadable {
            fs::remove_file(&recent).unwrap();
            std::os::unix::fs::symlink("recent", &recent).unwrap();
            assert!(matches!(open(copy.path()).map(drop), Err(OpenError::Io { .. })));
        } else {
            // The mark may be older than the last sync.
            fs::remove_file(copy.path().join("synced")).unwrap();
            let file = OpenOptions::new().write(true).open(&chunks(copy.path())[0]).unwrap();
            file.set_len(file.metadata().unwrap().len() - 1).unwrap();
            assert_damaged(copy.path());
        }
        assert!(salvage(copy.path(), &LogOptions::default(), true).unwrap().is_some());
        assert_eq!(count(&mut open(copy.path()).unwrap().0).await, usize::from(is_unreadable));
    }
}

#[tokio::test]
async fn many_appends_share_a_sync_and_all_are_told() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, closed) = open(dir.path()).unwrap();
    let histogram = Histogram::with_opts(HistogramOpts::new("syncs", "Syncs")).unwrap();
    log.handle().with_stats(|stats| stats.attach_histogram(&histogram)).unwrap();
    let mut waits = Vec::new();
    for index in 0..2_000 {
        let (done, wait) = C::oneshot();
        log.append([entry(index, "x")], IOFlushed::signal(done)).await.unwrap();
        waits.push(wait);
    }
    for wait in waits {
        wait.await.unwrap().unwrap();
    }
    let syncs = histogram.get_sample_count();
    assert!(syncs < 2_000, "{syncs} syncs");
    close(log, closed).await;
    let (mut log, _closed) = open(dir.path()).unwrap();
    assert_eq!(count(&mut log).await, 2_000);
}

#[tokio::test]
async fn purged_files_go_and_the_rest_is_read_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let small = LogOptions { cache_bytes: 1_000, chunk_bytes: 4_000, ..LogOptions::default() };
    let files = || fs::read_dir(dir.path()).unwrap().count();
    let (mut log, closed) = LogStore::open(dir.path(), &small).unwrap();
    for index in 0..200 {
        append(&mut log, [entry(index, &"y".repeat(100))]).await;
    }
    let before = files();
    log.purge(log_id(1, 1, 149)).await.unwrap();
    append(&mut log, [entry(200, "z")]).await;
    assert_eq!(count(&mut log).await, 51);
    close(log, closed).await;
    assert!(files() < before, "{} of {before} files are left", files());
    let (mut log, _closed) = LogStore::open(dir.path(), &small).unwrap();
    assert_eq!(count(&mut log).await, 51);
    assert_eq!(log.purged_index(), Some(149));
}

#[tokio::test]
async fn purged_files_go_even_if_nothing_is_appended_after_small_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let small = LogOptions { chunk_bytes: 4_000, ..LogOptions::default() };
    let (mut log, closed) = LogStore::open(dir.path(), &small).unwrap();
    log.handle().split_syncs().unwrap();
    for index in 0..100 {
        append(&mut log, [entry(index, &"y".repeat(100))]).await;
    }
    let before = chunks(dir.path()).len();
    log.purge(log_id(1, 1, 90)).await.unwrap();
    close(log, closed).await;
    let after = chunks(dir.path()).len();
    assert!(after < before, "{after} of {before} files are left");
}

#[tokio::test]
async fn a_log_that_is_too_large_says_what_has_to_go() {
    let dir = tempfile::tempdir().unwrap();
    let small = LogOptions { chunk_bytes: 4_000, ..LogOptions::default() };
    let (mut log, closed) = LogStore::open(dir.path(), &small).unwrap();
    for index in 0..200 {
        append(&mut log, [entry(index, &"y".repeat(100))]).await;
    }
    let bytes =
        || fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    let all: u64 = bytes();
    let handle = log.handle();
    assert_eq!(handle.chunks_over_limit(all), None);
    let excess = handle.chunks_over_limit(20_000).unwrap();
    let purgeable = handle.chunks_over_limit(10_000).unwrap();
    assert!(excess.last_index < purgeable.last_index, "{excess:?}, {purgeable:?}");
    assert!(purgeable.bytes >= all - 20_000, "{purgeable:?} of {all}");
    log.purge(log_id(1, 1, purgeable.last_index)).await.unwrap();
    append(&mut log, [entry(200, "z")]).await;
    assert_eq!(handle.chunks_over_limit(20_000), None);
    assert_eq!(count(&mut log).await as u64, 200 - purgeable.last_index);
    close(log, closed).await;
    // Half of the limit, a file that is not full, and the mark.
    assert!((6_000..20_000).contains(&bytes()), "{} bytes are left", bytes());
}

#[tokio::test]
async fn reads_for_followers_are_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    let pressure = "l".repeat(900_000);
    append(&mut log, (0..10).map(|index| entry(index, &pressure))).await;
    let mut reader = log.get_log_reader().await;
    assert_eq!(reader.limited_get_log_entries(0, 10).await.unwrap().len(), 2);
    append(&mut log, [entry(10, &"h".repeat(3_000_000))]).await;
    assert_eq!(reader.limited_get_log_entries(10, 11).await.unwrap().len(), 1, "a large entry is read alone");
}

#[tokio::test]
async fn a_folder_that_is_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (_log, _closed) = open(dir.path()).unwrap();
    assert!(matches!(open(dir.path()).map(drop), Err(OpenError::Io { .. })));
}

#[tokio::test]
async fn a_failed_sync_is_final() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _closed) = open(dir.path()).unwrap();
    append(&mut log, [entry(0, "good")]).await;
    log.break_syncs();
    let (done, wait) = C::oneshot();
    log.append([entry(1, "lost")], IOFlushed::signal(done)).await.unwrap();
    assert!(wait.await.unwrap().is_err());
    let (done, _wait) = C::oneshot();
    assert!(log.append([entry(2, "never")], IOFlushed::signal(done)).await.is_err(), "nothing is retried");
    assert!(log.save_vote(&Vote::new(2, 1)).await.is_err());
    assert!(log.get_log_state().await.is_err());
}
