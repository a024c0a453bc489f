//! Rebuilds a group around one survivor: reads what its log still holds, and appends the entry that makes the
//! survivor the only voter.
//!
//! Run it only while the node is stopped. If interrupted, it can be repeated from the start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use hub_core::id::NodeId;
use hub_core::port::AppliedMark;
use hub_core::transaction::RECOVERY_TERM_STEP;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use raft_log::api::raft_log_writer::RaftLogWriter;

use super::codec::{DiskLogId, DiskPayload, DiskVote};
use super::flush::SharedLog;
use super::open::{LogOptions, OpenError, open, salvage};
use crate::group::accept_log_loss;
use crate::state_machine::read_mark;
use crate::type_config::{C, LogId, Membership, NodeAddr, Payload, Vote, log_id};

/// What is left of a group in one node's folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredLog {
    /// The voters known to this node, with their addresses.
    pub voters: BTreeMap<NodeId, String>,
    /// The last entry that is left: in the log, or applied to the state.
    pub last_index: u64,
    /// A description of what the log has lost.
    pub lost: Option<String>,
}

/// A group that has lost its majority.
#[derive(Clone, Debug)]
pub struct Rebuild {
    /// Folder of its log.
    pub log_dir: PathBuf,
    /// The last entry applied to the state in this folder.
    pub applied: AppliedMark,
}

impl Rebuild {
    /// Reports what is left, without changing anything. Blocks.
    ///
    /// # Errors
    /// The disk fails, or the folder is in use.
    pub fn inspect(&self) -> Result<RecoveredLog, OpenError> {
        let lost = salvage(&self.log_dir, &LogOptions::default(), false)?;
        if lost.is_some() {
            // A damaged log cannot be opened.
            let (applied, membership) = self.applied()?;
            let last_index = applied.map_or(0, |id| id.index());
            return Ok(RecoveredLog { voters: voter_addresses(&membership), last_index, lost });
        }
        let (shared, _closed) = open(&self.log_dir, &LogOptions::default())?;
        let (last, membership) = self.read(&shared)?;
        Ok(RecoveredLog {
            voters: voter_addresses(&membership),
            last_index: last.map_or(0, |id| id.index()),
            lost,
        })
    }

    /// Cuts off what cannot be read, and makes `node` the only voter, in a term later than any before.
    /// Everything left counts as committed. Returns after the log is closed.
    ///
    /// # Errors
    /// The disk fails, or the folder is in use.
    pub async fn rebuild(self, node: NodeId) -> Result<RecoveredLog, OpenError> {
        let lost = salvage(&self.log_dir, &LogOptions::default(), true)?;
        accept_log_loss(&self.log_dir)?;
        let (shared, closed) = open(&self.log_dir, &LogOptions::default())?;
        let (last, membership) = self.read(&shared)?;
        let (applied, _) = self.applied()?;
        let vote = shared.read().log_state().vote().copied().map(Vote::from);
        let term = |id: &LogId| id.committed_leader_id().term;
        let terms = [last.as_ref().map(term), vote.map(|vote| vote.leader_id().term)];
        let term =
            (terms.into_iter().flatten().max().unwrap_or(0) / RECOVERY_TERM_STEP + 1) * RECOVERY_TERM_STEP;
        let entry = log_id(term, node.0, last.as_ref().map_or(0, |id| id.index() + 1));
        let nodes = BTreeMap::from([(node.0, NodeAddr::default())]);
        let only = Membership::new(vec![BTreeSet::from([node.0])], nodes)
            .map_err(|error| OpenError::start(self.log_dir.display(), error))?;
        let (done, wait) = C::oneshot();
        let change = |log: &mut raft_log::RaftLog<super::flush::LogTypes>| {
            log.save_vote(DiskVote::from(&Vote::new_committed(term, node.0)))?;
            // The state may be ahead of the log: skip the entries missing from the log.
            let end = log.log_state().last().map(|last| last.index);
            if let Some(applied) = applied.filter(|applied| end.is_none_or(|end| end < applied.index())) {
                log.purge(DiskLogId::from(&applied))?;
            }
            log.append([(DiskLogId::from(&entry), DiskPayload(Payload::Membership(only)))])?;
            log.commit(DiskLogId::from(&entry)).map(drop)
        };
        let io_error = |source| OpenError::Io { path: self.log_dir.clone(), source };
        shared.write(change, Some(IOFlushed::signal(done))).map_err(io_error)?;
        wait.await.map_err(|error| OpenError::start(self.log_dir.display(), error))?.map_err(io_error)?;
        drop(shared);
        let _closed = closed.await;
        Ok(RecoveredLog {
            voters: voter_addresses(&membership),
            last_index: last.map_or(0, |id| id.index()),
            lost,
        })
    }

    fn applied(&self) -> Result<(Option<LogId>, Membership), OpenError> {
        let read = read_mark(&self.applied);
        let (applied, stored) =
            read.map_err(|source| OpenError::Io { path: self.log_dir.clone(), source })?;
        Ok((applied, stored.membership().clone()))
    }

    /// The last entry of the log or the state, whichever is later, and the last membership.
    fn read(&self, shared: &SharedLog) -> Result<(Option<LogId>, Membership), OpenError> {
        let (applied, mut membership) = self.applied()?;
        let log = shared.read();
        let state = log.log_state();
        let last = state.last().copied().map(LogId::from);
        if let Some(purged) = state.purged()
            && applied.as_ref().is_none_or(|applied| applied.index() < purged.index)
        {
            let detail = format!("it is older than the log, which begins after entry {}", purged.index);
            return Err(OpenError::Damaged { what: "state", path: self.log_dir.clone(), detail });
        }
        let first = state.purged().map_or(0, |id| id.index + 1);
        let end = last.as_ref().map_or(0, |id| id.index() + 1);
        for record in log.read(first, end.max(first)) {
            let (_, payload) =
                record.map_err(|source| OpenError::Io { path: self.log_dir.clone(), source })?;
            if let DiskPayload(Payload::Membership(found)) = payload {
                membership = found;
            }
        }
        let further =
            applied.filter(|applied| last.as_ref().is_none_or(|last| applied.index() > last.index()));
        Ok((further.or(last), membership))
    }
}

fn voter_addresses(membership: &Membership) -> BTreeMap<NodeId, String> {
    let address = |node| membership.get_node(&node).map(|found| found.addr.clone()).unwrap_or_default();
    membership.voter_ids().map(|node| (NodeId(node), address(node))).collect()
}
