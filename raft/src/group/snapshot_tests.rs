//! Tests a follower that gets a snapshot while its log ends with entries that were never committed.

use std::path::Path;

use futures::StreamExt;
use openraft::raft::AppendEntriesRequest;
use prometheus::Registry;

use super::Group;
use crate::config::GroupOptions;
use crate::network::Transport;
use crate::state_machine::{MemoryOptions, MemoryState, SnapshotSource};
use crate::testing::{transport, wait_until};
use crate::toy::Toy;
use crate::type_config::{Entry, LogId, Payload, Snapshot, SnapshotMeta, Vote, log_id};

struct Follower {
    transport: Transport,
    group: Group<MemoryState<Toy>>,
}

impl Follower {
    async fn open(dir: &Path, node: u64) -> Self {
        let dir = dir.join(node.to_string());
        let (transport, _) = transport(node).await;
        let (machine, _) = MemoryOptions { dir: dir.join("state") }.build::<Toy>().unwrap();
        let options = GroupOptions::new("toys", dir);
        let group = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
        Self { transport, group }
    }

    async fn append(&self, vote: Vote, prev_log_id: Option<LogId>, ids: &[LogId], commit: LogId) {
        let entries = ids.iter().map(|id| Entry { log_id: *id, payload: Payload::Blank }).collect();
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: Some(commit) };
        let mut responses = self.group.core.raft.append(futures::stream::iter([request]).boxed());
        assert_eq!(responses.next().await.unwrap().unwrap().unwrap(), ids.last().copied());

        wait_until("the commit", async || *self.group.core.applied.borrow() == Some(commit)).await;
    }

    async fn stop(self) {
        self.transport.shutdown().await;
        self.group.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_tail_of_a_higher_term_gives_way_to_a_snapshot_and_the_entries_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let (deposed, leader) = (Vote::new_committed(3, 3), Vote::new_committed(4, 1));
    let committed = [log_id(1, 1, 0), log_id(2, 1, 1), log_id(2, 1, 2), log_id(2, 1, 3), log_id(2, 1, 4)];
    let (end, next) = (committed[4], log_id(2, 1, 5));

    let source = Follower::open(dir.path(), 4).await;
    source.append(leader, None, &committed, end).await;
    let snapshot = Snapshot {
        meta: SnapshotMeta { last_log_id: Some(end), last_membership: Default::default() },
        snapshot: SnapshotSource::Local(source.group.core.raft.snapshot().await.unwrap()),
    };

    let follower = Follower::open(dir.path(), 2).await;
    follower.append(deposed, None, &[committed[0], log_id(3, 3, 1), log_id(3, 3, 2)], committed[0]).await;
    follower.group.core.raft.install_snapshot(leader, snapshot).await.unwrap();
    follower.append(leader, Some(end), &[next], next).await;
    follower.stop().await;

    let restarted = Follower::open(dir.path(), 2).await;
    assert_eq!(restarted.group.core.raft.last_log_id().await.unwrap(), Some(next));
    restarted.stop().await;
    source.stop().await;
}
