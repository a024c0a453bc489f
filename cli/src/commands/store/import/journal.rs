//! The journal of an import: a file of JSON lines that says which rows the hub has accepted.
//!
//! A row is recorded before it is sent, and again with its result. In between it is in doubt, and only its
//! idempotency key keeps a second request from storing it twice. The hub forgets keys after their retention,
//! and keeps them apart by caller.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, TryLockError};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// When and by whom a request is sent.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct SendAttempt {
    pub(super) unix_seconds: u64,
    /// The subject of the token.
    pub(super) caller: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum JournalEntry {
    /// The first line.
    Cluster(Uuid),
    Sending {
        attempt: SendAttempt,
        rows: Vec<Uuid>,
    },
    /// `message` is missing if the row has changed since the hub accepted it.
    Accepted {
        row: Uuid,
        message: Option<Uuid>,
    },
    /// No request has stored the row.
    Refused {
        row: Uuid,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowState {
    Unsent,
    /// It may have been accepted. The hub would recognise it.
    InDoubt,
    /// It may have been accepted. The hub would not recognise it.
    Unknown,
    Accepted,
}

#[derive(Debug)]
pub(super) struct Journal {
    /// Locked while it is open.
    file: File,
    cluster: Option<Uuid>,
    accepted: HashSet<Uuid>,
    in_doubt: HashMap<Uuid, SendAttempt>,
}

impl Journal {
    /// Opens or creates the journal of an import into `cluster`.
    pub(super) fn open(path: &Path, cluster: Uuid) -> anyhow::Result<Self> {
        let file = open_durably(&std::path::absolute(path)?)?;
        ensure!(file.metadata()?.is_file(), "it is not a regular file");
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another import is using it"),
            locked => locked?,
        }
        let mut journal = Self { file, cluster: None, accepted: HashSet::new(), in_doubt: HashMap::new() };
        journal.replay()?;
        match journal.cluster {
            None => journal.append(vec![JournalEntry::Cluster(cluster)])?,
            Some(other) => ensure!(
                other == cluster,
                "it records an import into the cluster {other}, but this is {cluster}. To send all rows to this cluster, too, \
                 name a new file with --journal"
            ),
        }
        Ok(journal)
    }

    /// The state of `row` for a request that is sent `now`.
    pub(super) fn state(&self, row: Uuid, now: &SendAttempt, key_retention: Duration) -> RowState {
        // An hour less by default, and at least the time that a request may take.
        let retention = key_retention.as_secs();
        let safe_seconds = retention.saturating_sub((retention / 24).max(60));

        let is_recognised = |first: &SendAttempt| {
            first.caller == now.caller && first.unix_seconds.abs_diff(now.unix_seconds) < safe_seconds
        };
        match self.in_doubt.get(&row) {
            Some(first) if is_recognised(first) => RowState::InDoubt,
            Some(_) => RowState::Unknown,
            None if self.accepted.contains(&row) => RowState::Accepted,
            None => RowState::Unsent,
        }
    }

    /// Returns once the entries are on disk.
    pub(super) fn append(&mut self, entries: Vec<JournalEntry>) -> anyhow::Result<()> {
        let mut lines = Vec::new();
        for entry in &entries {
            serde_json::to_writer(&mut lines, entry)?;
            lines.push(b'\n');
        }
        self.file
            .write_all(&lines)
            .and_then(|()| self.file.sync_data())
            .context("the journal cannot be written")?;
        entries.into_iter().for_each(|entry| self.apply(entry));
        Ok(())
    }

    fn replay(&mut self) -> anyhow::Result<()> {
        let size = self.file.metadata()?.len();
        let mut offset = 0;
        for (line, number) in BufReader::new(self.file.try_clone()?).split(b'\n').zip(1_u64..) {
            let line = line?;
            let end = offset + line.len() as u64;
            let is_unterminated = end == size;
            match serde_json::from_slice(&line) {
                Ok(entry) if matches!(entry, JournalEntry::Cluster(_)) == self.cluster.is_none() => {
                    self.apply(entry)
                }
                // A write that a crash has torn. Nothing was done on account of it.
                Err(_) if is_unterminated && self.cluster.is_some() => {
                    return Ok(self.file.set_len(offset)?);
                }
                _ if line.trim_ascii().is_empty() => {}
                _ => bail!("line {number} is not an entry of an import's journal"),
            }
            if is_unterminated {
                return Ok(self.file.write_all(b"\n")?);
            }
            offset = end + 1;
        }
        Ok(())
    }

    fn apply(&mut self, entry: JournalEntry) {
        match entry {
            JournalEntry::Cluster(cluster) => self.cluster = Some(cluster),
            JournalEntry::Sending { attempt, rows } => {
                self.in_doubt.extend(rows.into_iter().map(|row| (row, attempt.clone())))
            }
            JournalEntry::Accepted { row, .. } => {
                self.in_doubt.remove(&row);
                self.accepted.insert(row);
            }
            JournalEntry::Refused { row } => {
                self.in_doubt.remove(&row);
            }
        }
    }
}

/// Opens the file, and creates it and its folders so that they survive a power cut.
fn open_durably(path: &Path) -> std::io::Result<File> {
    let missing = path.ancestors().take_while(|path| !path.exists()).count();
    path.parent().map(fs::create_dir_all).transpose()?;
    let file = File::options().read(true).append(true).create(true).open(path)?;
    for folder in path.ancestors().skip(1).take(missing) {
        File::open(folder)?.sync_all()?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use hub_core::history::DEFAULT_KEY_RETENTION;

    use super::*;

    const CLUSTER: Uuid = Uuid::from_u128(7);
    const ROW: Uuid = Uuid::from_u128(1);

    fn attempt(hour: u64, caller: &str) -> SendAttempt {
        SendAttempt { unix_seconds: hour * 3600, caller: Some(caller.to_owned()) }
    }

    fn with_row_in_doubt(path: &Path) -> Journal {
        let mut journal = Journal::open(path, CLUSTER).unwrap();
        journal.append(vec![JournalEntry::Sending { attempt: attempt(0, "ada"), rows: vec![ROW] }]).unwrap();
        journal
    }

    #[test]
    fn a_row_in_doubt_is_unknown_once_the_hub_would_not_recognise_its_key() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = with_row_in_doubt(&folder.path().join("new/folder/journal"));
        assert_eq!(journal.state(ROW, &attempt(22, "ada"), DEFAULT_KEY_RETENTION), RowState::InDoubt);
        assert_eq!(journal.state(ROW, &attempt(1, "ada"), Duration::from_secs(3_600)), RowState::Unknown);
        assert_eq!(journal.state(ROW, &attempt(23, "ada"), DEFAULT_KEY_RETENTION), RowState::Unknown);
        assert_eq!(journal.state(ROW, &attempt(0, "bo"), DEFAULT_KEY_RETENTION), RowState::Unknown);
        journal.append(vec![JournalEntry::Refused { row: ROW }]).unwrap();
        assert_eq!(journal.state(ROW, &attempt(99, "bo"), DEFAULT_KEY_RETENTION), RowState::Unsent);
    }

    #[test]
    fn a_result_torn_at_any_byte_leaves_its_row_in_doubt_and_the_journal_usable() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let accepted = || vec![JournalEntry::Accepted { row: ROW, message: None }];
        drop(with_row_in_doubt(&path));
        let start = fs::read(&path).unwrap().len();
        Journal::open(&path, CLUSTER).unwrap().append(accepted()).unwrap();
        let whole = fs::read(&path).unwrap();
        for length in start..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            let mut journal = Journal::open(&path, CLUSTER).unwrap();
            let expected = if length + 1 == whole.len() { RowState::Accepted } else { RowState::InDoubt };
            assert_eq!(journal.state(ROW, &attempt(0, "ada"), DEFAULT_KEY_RETENTION), expected, "{length}");
            journal.append(accepted()).unwrap();
            drop(journal);
            assert_eq!(
                Journal::open(&path, CLUSTER).unwrap().state(ROW, &attempt(99, "bo"), DEFAULT_KEY_RETENTION),
                RowState::Accepted
            );
        }
    }

    #[test]
    fn a_journal_in_use_or_of_another_cluster_and_any_other_file_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let error = |cluster| Journal::open(&path, cluster).unwrap_err().to_string();
        let first = with_row_in_doubt(&path);
        assert!(error(CLUSTER).contains("another import"));
        drop(first);
        assert!(error(Uuid::nil()).contains("name a new file"));
        fs::write(&path, "notes").unwrap();
        assert!(error(CLUSTER).contains("line 1"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "notes");
    }
}
