//! Keeps a node with an old copy of its data folder from voting: its vote could elect a leader that lacks committed entries. A
//! node cannot tell by itself that its folder was restored to an earlier state, but the leader knows which entries the node has
//! acknowledged. So a node asks before it takes part, and if its log ends earlier, it withholds its vote until it has caught up.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use hub_core::error::chain;
use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use openraft::errors::Fatal;
use prost::Message;
use tonic::Status;

use super::core::Core;
use crate::durable;
use crate::log_store::OpenError;
use crate::network::Inner;
use crate::proto::{self as pb, log_id_from, log_id_to};
use crate::type_config::{C, LogId};

/// Time limit for the other nodes' answers.
const ANSWER: Duration = Duration::from_secs(2);
/// How often to check whether the log has caught up.
const LOOK: Duration = Duration::from_millis(100);
/// How often to ask until a leader has answered.
const ASK: Duration = Duration::from_millis(500);

/// Withholds a node's vote until its log reaches an entry that it had acknowledged before.
#[derive(Debug)]
pub(super) struct Hold {
    file: File,
    until: Mutex<Option<LogId>>,
    /// Whether the file matches `until`.
    stored: AtomicBool,
}

/// A leader's answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    acknowledged: Option<LogId>,
}

impl Hold {
    /// Reads the state from the folder.
    pub(super) fn open(log_dir: &Path, last: Option<LogId>) -> Result<Self, OpenError> {
        let file = File(log_dir.to_owned());
        let until = file.read()?;
        let hold = Self { file, until: Mutex::new(until), stored: AtomicBool::new(true) };
        hold.release(last);
        hold.store()?;
        Ok(hold)
    }

    fn until(&self) -> MutexGuard<'_, Option<LogId>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, until: Option<LogId>) {
        *self.until() = until;
        self.stored.store(false, Ordering::Release);
    }

    pub(super) fn is_held(&self) -> bool {
        self.until().is_some()
    }

    /// Updates the file to match `until`. Can be repeated after an error.
    pub(super) fn store(&self) -> Result<(), OpenError> {
        if self.stored.load(Ordering::Acquire) {
            return Ok(());
        }
        let until = *self.until();
        match until {
            Some(until) => self.file.write(until)?,
            None => self.file.remove()?,
        }
        self.stored.store(true, Ordering::Release);
        Ok(())
    }

    /// Refuses to take part in elections while the vote is withheld.
    pub(super) fn check(&self) -> Result<(), Status> {
        if self.is_held() {
            return Err(Status::failed_precondition(
                "this node's folder is an old copy that has not caught up",
            ));
        }
        Ok(())
    }

    /// Handles a leader's answer; `last` is the last entry of this node's log.
    pub(super) fn heard(&self, group: &str, known: Known, last: Option<LogId>) {
        let Some(until) = known.acknowledged.filter(|until| Some(*until) > last) else { return };
        if Some(until) <= *self.until() {
            return;
        }
        self.set(Some(until));
        let (has, had) = (last.map_or(0, |id| id.index()), until.index());
        tracing::warn!(
            group,
            has,
            had,
            "this folder is an old copy: it lacks entries that the node has acknowledged, so the node does not vote until it has caught up"
        );
    }

    /// Allows voting again if the log has caught up.
    fn release(&self, last: Option<LogId>) {
        if self.is_held() && last >= *self.until() {
            self.set(None);
            tracing::info!("the old copy has caught up: this node votes again");
        }
    }
}

impl<M: StateMachine> Core<M> {
    /// Asks until a leader has answered, and withholds the vote for as long as necessary, even if that cannot be stored.
    async fn recall(&self) -> Result<(), Fatal<C>> {
        let (mut answered, mut stored) = (false, true);
        while !answered || !stored || self.hold.is_held() {
            if !answered && self.leading().is_none() {
                let status = self.status();
                let others = status.voters.into_iter().chain(status.learners);
                if let Some(known) = ask(&self.transport.inner, &self.options.name, others).await {
                    answered = true;
                    self.hold.heard(&self.options.name, known, self.raft.last().await?);
                }
            }
            answered |= self.leading().is_some();
            self.hold.release(self.raft.last().await?);
            self.raft.allow_elections(!self.hold.is_held());
            let result = self.hold.store();
            if let Err(error) = &result
                && stored
            {
                let (group, error) = (&self.options.name, chain(error));
                tracing::error!(%group, %error, "cannot store whether this node may vote, trying again");
            }
            stored = result.is_ok();
            tokio::time::sleep(if answered { LOOK } else { ASK }).await;
        }
        Ok(())
    }
}

/// Runs in the background and keeps an old copy from voting.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>) {
    // `leadership::watch` reports a failure of the group.
    drop(core.recall().await);
}

/// The last entry that the group's leader knows this node to have acknowledged; `None` if no leader answers. Asks all known
/// nodes, because the members may have changed since this node last heard of them.
pub(super) async fn ask(
    transport: &Arc<Inner>,
    group: &str,
    members: impl IntoIterator<Item = NodeId>,
) -> Option<Known> {
    let met = transport.places().into_iter().map(|(node, _)| node);
    let others: BTreeSet<NodeId> =
        members.into_iter().chain(met).filter(|node| *node != transport.node).collect();
    let asked = others.into_iter().map(|node| async move {
        let client = transport.calls(node);
        let request = pb::RecallRequest { group: group.to_owned() };
        let reply = tokio::time::timeout(ANSWER, client.recall(request)).await.ok()?.ok()?;
        reply.leads.then(|| Known { acknowledged: reply.acknowledged.as_ref().map(log_id_from) })
    });
    join_all(asked).await.into_iter().flatten().max_by_key(|known| known.acknowledged)
}

/// The file that stores which entry the log has to reach, for the time after a restart: the entry's id and a checksum.
#[derive(Debug)]
struct File(PathBuf);

const NAME: &str = "hold";

impl File {
    fn read(&self) -> Result<Option<LogId>, OpenError> {
        let path = self.0.join(NAME);
        let Some(bytes) = durable::read(&path).map_err(|error| self.failed(error))? else { return Ok(None) };
        let (body, checksum) = bytes.split_at(bytes.len().saturating_sub(4));
        let is_intact = crc32c::crc32c(body).to_be_bytes() == *checksum;
        let id = pb::LogId::decode(body).ok().filter(|_| is_intact);
        let damaged =
            || OpenError::Damaged { what: "note", path, detail: "its checksum does not match".to_owned() };
        id.as_ref().map(log_id_from).map(Some).ok_or_else(damaged)
    }

    fn write(&self, until: LogId) -> Result<(), OpenError> {
        let mut bytes = log_id_to(&until).encode_to_vec();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        durable::write_durably(&self.0, NAME, &bytes).map_err(|error| self.failed(error))
    }

    fn remove(&self) -> Result<(), OpenError> {
        durable::remove(&self.0, NAME).map_err(|error| self.failed(error))
    }

    fn failed(&self, source: std::io::Error) -> OpenError {
        OpenError::Io { path: self.0.clone(), source }
    }
}

/// Accepts the loss of the missing entries, so that the node votes with the log it has. Blocks.
pub(crate) fn accept(log_dir: &Path) -> Result<(), OpenError> {
    File(log_dir.to_owned()).remove()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::log_id;

    #[test]
    fn a_vote_is_held_back_until_the_log_is_as_long_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let known = |index| Known { acknowledged: Some(log_id(2, 1, index)) };
        let last = |index| Some(log_id(2, 1, index));
        let hold = Hold::open(dir.path(), last(5)).unwrap();
        hold.heard("toys", known(5), last(5));
        hold.heard("toys", Known { acknowledged: None }, last(5));
        assert!(!hold.is_held() && hold.check().is_ok());
        hold.heard("toys", known(9), last(5));
        assert!(hold.is_held() && hold.check().is_err());
        hold.store().unwrap();
        // The node restarts before it has caught up.
        drop(hold);
        let hold = Hold::open(dir.path(), last(8)).unwrap();
        assert!(hold.is_held());
        hold.release(last(9));
        hold.store().unwrap();
        assert!(!hold.is_held() && !Hold::open(dir.path(), last(8)).unwrap().is_held());
    }

    #[test]
    fn a_disk_that_fails_for_a_moment_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let last = |index| Some(log_id(2, 1, index));
        let hold = Hold::open(dir.path(), last(5)).unwrap();
        // A folder in the way of the file makes each attempt fail.
        let in_the_way = dir.path().join(format!("{NAME}.tmp"));
        std::fs::create_dir(&in_the_way).unwrap();
        hold.heard("toys", Known { acknowledged: last(9) }, last(5));
        assert!(hold.store().is_err() && hold.store().is_err());
        assert!(hold.is_held(), "the vote is withheld all the same");
        std::fs::remove_dir(&in_the_way).unwrap();
        hold.store().unwrap();
        assert!(Hold::open(dir.path(), last(5)).unwrap().is_held());
    }

    #[test]
    fn what_is_noted_is_read_again_or_known_to_be_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let file = File(dir.path().to_owned());
        assert_eq!(file.read().unwrap(), None);
        file.write(log_id(3, 2, 700)).unwrap();
        assert_eq!(file.read().unwrap(), Some(log_id(3, 2, 700)));
        let path = dir.path().join(NAME);
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 4;
            std::fs::write(&path, flipped).unwrap();
            assert!(file.read().is_err(), "byte {at}");
        }
        accept(dir.path()).unwrap();
        accept(dir.path()).unwrap();
        assert_eq!(file.read().unwrap(), None);
    }
}
