//! The position that this node's log must reach before its vote is safe, and the file that keeps it across
//! restarts. Until then, the node acts as if its log ended there. [`super::log_regression_guard`] finds the
//! position.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use crate::durable;
use crate::log_store::OpenError;
use crate::proto::{self as pb, log_id_from_proto, log_id_to_proto};
use crate::type_config::{LogId, Vote};

/// Restricts a node's part in elections until its log has all entries that it may have acknowledged before.
#[derive(Debug)]
pub(super) struct VoteHold {
    file: HoldFile,
    until: Mutex<Option<LogId>>,
    /// Whether the file matches `until`.
    persisted: AtomicBool,
}

impl VoteHold {
    /// Reads the state from the folder.
    pub(super) fn open(log_dir: &Path, last: Option<LogId>) -> Result<Self, OpenError> {
        let file = HoldFile(log_dir.to_owned());
        let until = file.read()?;
        let hold = Self { file, until: Mutex::new(until), persisted: AtomicBool::new(true) };
        hold.release(last);
        hold.persist()?;
        Ok(hold)
    }

    pub(super) fn until(&self) -> Option<LogId> {
        *self.until.lock()
    }

    fn set(&self, until: Option<LogId>) {
        *self.until.lock() = until;
        self.persisted.store(false, Ordering::Release);
    }

    pub(super) fn is_held(&self) -> bool {
        self.until().is_some()
    }

    /// Updates the file to match `until`. Can be repeated after an error.
    pub(super) fn persist(&self) -> Result<(), OpenError> {
        if self.persisted.load(Ordering::Acquire) {
            return Ok(());
        }
        let until = self.until();
        match until {
            Some(until) => self.file.write(until)?,
            None => self.file.remove()?,
        }
        self.persisted.store(true, Ordering::Release);
        Ok(())
    }

    /// Refuses to help a node become the leader if its log, which ends at `last`, may lack committed entries.
    pub(super) fn check_candidate(&self, last: Option<LogId>) -> Result<(), Status> {
        if last < self.until() {
            return Err(Status::failed_precondition(
                "the candidate lacks entries that this node may have acknowledged",
            ));
        }
        Ok(())
    }

    /// Refuses a leader that a later one has replaced. An old copy has forgotten its vote for the later one,
    /// and would let the earlier one commit again.
    pub(super) fn check_leader(&self, vote: &Vote) -> Result<(), Status> {
        if self.until().is_some_and(|until| vote.leader_id() < until.committed_leader_id()) {
            return Err(Status::failed_precondition("a later leader has been elected"));
        }
        Ok(())
    }

    /// Holds until the log, which ends at `last`, reaches `required`. Never lowers the position.
    pub(super) fn require(&self, required: Option<LogId>, last: Option<LogId>) {
        if required > last.max(self.until()) {
            self.set(required);
        }
    }

    /// Ends the hold if the log has caught up.
    pub(super) fn release(&self, last: Option<LogId>) {
        if self.is_held() && last >= self.until() {
            self.set(None);
        }
    }
}

/// The file that stores which entry the log has to reach, for the time after a restart: the entry's id and a
/// checksum.
#[derive(Debug)]
struct HoldFile(PathBuf);

const FILE_NAME: &str = "hold";

impl HoldFile {
    fn read(&self) -> Result<Option<LogId>, OpenError> {
        let path = self.0.join(FILE_NAME);
        let Some(bytes) = durable::read(&path).map_err(|error| self.io_error(error))? else {
            return Ok(None);
        };
        let (body, checksum) = bytes.split_at(bytes.len().saturating_sub(4));
        let is_intact = crc32c::crc32c(body).to_be_bytes() == *checksum;
        let id = pb::LogId::decode(body).ok().filter(|_| is_intact);
        let damaged =
            || OpenError::Damaged { what: "note", path, detail: "its checksum does not match".to_owned() };
        id.as_ref().map(log_id_from_proto).map(Some).ok_or_else(damaged)
    }

    fn write(&self, until: LogId) -> Result<(), OpenError> {
        let mut bytes = log_id_to_proto(&until).encode_to_vec();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        durable::write_durably(&self.0, FILE_NAME, &bytes).map_err(|error| self.io_error(error))
    }

    fn remove(&self) -> Result<(), OpenError> {
        durable::remove(&self.0, FILE_NAME).map_err(|error| self.io_error(error))
    }

    fn io_error(&self, source: std::io::Error) -> OpenError {
        OpenError::Io { path: self.0.clone(), source }
    }
}

/// Accepts the loss of the missing entries, so that the node votes with the log it has. Blocks.
pub(crate) fn accept_log_loss(log_dir: &Path) -> Result<(), OpenError> {
    HoldFile(log_dir.to_owned()).remove()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::log_id;

    #[test]
    fn a_vote_is_held_back_until_the_log_is_as_long_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let at = |index| Some(log_id(2, 1, index));
        let hold = VoteHold::open(dir.path(), at(5)).unwrap();
        hold.require(at(5), at(5));
        hold.require(None, at(5));
        assert!(!hold.is_held() && hold.check_candidate(None).is_ok());
        hold.require(at(9), at(5));
        hold.require(at(7), at(5));
        assert!(hold.is_held() && hold.check_candidate(at(8)).is_err());
        assert!(hold.check_candidate(at(9)).is_ok(), "this candidate has all entries");
        hold.persist().unwrap();
        // The node restarts before it has caught up.
        drop(hold);
        let hold = VoteHold::open(dir.path(), at(8)).unwrap();
        assert!(hold.is_held());
        hold.release(at(9));
        hold.persist().unwrap();
        assert!(!hold.is_held() && !VoteHold::open(dir.path(), at(8)).unwrap().is_held());
    }

    #[test]
    fn a_disk_that_fails_for_a_moment_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let last = |index| Some(log_id(2, 1, index));
        let hold = VoteHold::open(dir.path(), last(5)).unwrap();
        // A folder in the way of the file makes each attempt fail.
        let in_the_way = dir.path().join(format!("{FILE_NAME}.tmp"));
        std::fs::create_dir(&in_the_way).unwrap();
        hold.require(last(9), last(5));
        assert!(hold.persist().is_err() && hold.persist().is_err());
        assert!(hold.is_held(), "the vote is withheld all the same");
        std::fs::remove_dir(&in_the_way).unwrap();
        hold.persist().unwrap();
        assert!(VoteHold::open(dir.path(), last(5)).unwrap().is_held());
    }

    #[test]
    fn the_hold_file_round_trips_and_damage_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let file = HoldFile(dir.path().to_owned());
        assert_eq!(file.read().unwrap(), None);
        file.write(log_id(3, 2, 700)).unwrap();
        assert_eq!(file.read().unwrap(), Some(log_id(3, 2, 700)));
        let path = dir.path().join(FILE_NAME);
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 4;
            std::fs::write(&path, flipped).unwrap();
            assert!(file.read().is_err(), "byte {at}");
        }
        accept_log_loss(dir.path()).unwrap();
        accept_log_loss(dir.path()).unwrap();
        assert_eq!(file.read().unwrap(), None);
    }
}
