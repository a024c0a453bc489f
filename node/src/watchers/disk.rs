//! Tracks the free disk space: the other nodes are informed, and new messages are refused while a majority
//! has no room for them. The logs give up the space that the disk lacks. A node whose messages are in a
//! database needs room only for the cluster's log.

use std::sync::Arc;
use std::time::Duration;

use hub_core::membership::headroom::{DiskHeadroom, quorum_has_headroom};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{DiskSpace, HeadroomTracker, Transport};
use hub_storage::sqlite::Store;
use tracing::{error, info, warn};

use crate::context::NodeContext;
use crate::data_folder::DataFolder;
use crate::groups::MessageGroup;
use crate::telemetry::disk_space;

/// The time between two checks. The system reports no event for free space.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Below this free space, a node without messages writes nothing any more, because a full disk would stop it.
const RESERVE_BYTES: u64 = 32 << 20;

const TASK: TaskKind =
    TaskKind { name: "disk", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Watches the disk of a node that stores messages.
pub(crate) fn watch_messages(
    context: &NodeContext,
    transport: &Transport,
    folder: &DataFolder,
    group: &MessageGroup,
    store: &Arc<Store>,
) {
    let me = transport.node();
    let headrooms = transport.headroom().clone();
    let group = group.clone();
    let store = Arc::clone(store);
    watch(context, transport.headroom(), folder, move |_, _| {
        let headroom = store.headroom();
        let is_low = |node| if node == me { headroom > DiskHeadroom::Enough } else { headrooms.is_low(node) };
        store.set_quorum_disk_low(!quorum_has_headroom(&group.status().voters, is_low));
        headroom
    });
}

/// Watches the disk of a node whose messages are in a database. It refuses no messages. If space is low, it
/// lets other nodes lead; if hardly any is left, it stops writing its log.
pub(crate) fn watch_log(context: &NodeContext, transport: &Transport, folder: &DataFolder) {
    let current = transport.headroom().own();
    watch(context, transport.headroom(), folder, move |free, min_free| {
        let headroom = log_headroom(free, min_free);
        if headroom != *current.borrow() {
            log_change(headroom, free);
        }
        headroom
    });
}

/// `assess` gets the free bytes, and how many should stay free.
fn watch(
    context: &NodeContext,
    headrooms: &HeadroomTracker,
    folder: &DataFolder,
    assess: impl Fn(u64, u64) -> DiskHeadroom + Send + Sync + 'static,
) {
    let headrooms = headrooms.clone();
    let folder = folder.path().to_owned();
    let limit = context.settings.select(|config| config.messages.disk_limit());
    let measure = Arc::new(move || {
        // If the file system does not answer, the next write shows whether there is space.
        let (free, size) = disk_space(&folder).unwrap_or((u64::MAX, 0));
        let min_free = limit.get().required_free(size);
        headrooms.set(assess(free, min_free));
        headrooms.set_space(DiskSpace { free, reserve: min_free });
    });
    context.tasks.spawn_restarting(TASK, move |_| {
        let measure = Arc::clone(&measure);
        async move {
            loop {
                measure();
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    });
}

/// `min_free`: how many bytes should stay free.
fn log_headroom(free: u64, min_free: u64) -> DiskHeadroom {
    if free < RESERVE_BYTES.min(min_free / 8) {
        DiskHeadroom::Exhausted
    } else if free < min_free {
        DiskHeadroom::Low
    } else {
        DiskHeadroom::Enough
    }
}

fn log_change(headroom: DiskHeadroom, free: u64) {
    match headroom {
        DiskHeadroom::Enough => info!(free, "there is enough free disk space again"),
        DiskHeadroom::Low => warn!(free, "free disk space is low: this node lets others lead"),
        DiskHeadroom::Exhausted => {
            error!(free, "free disk space is spent: this node writes nothing until you free some");
        }
    }
}

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;
    use tokio::net::TcpListener;

    use super::*;
    use crate::admission::Admission;
    use crate::auth::cluster_key;
    use crate::config::{Inputs, ServeFlags, load};
    use crate::settings::Settings;
    use hub_node_workers::clock::HubClock;

    #[test]
    fn the_last_space_is_left_alone() {
        const MIB: u64 = 1 << 20;
        for (free, min_free, expected) in [
            (256, 256, DiskHeadroom::Enough),
            (255, 256, DiskHeadroom::Low),
            (32, 256, DiskHeadroom::Low),
            (31, 256, DiskHeadroom::Exhausted),
            (31, 50_000, DiskHeadroom::Exhausted),
            (9, 80, DiskHeadroom::Exhausted),
            (0, 0, DiskHeadroom::Enough),
        ] {
            assert_eq!(log_headroom(free * MIB, min_free * MIB), expected, "{free} of {min_free} MiB");
        }
    }

    #[tokio::test]
    async fn a_node_whose_messages_are_in_a_database_knows_when_its_disk_is_low() {
        let data = tempfile::tempdir().unwrap();
        let empty = tempfile::NamedTempFile::new().unwrap();
        let set = vec!["messages.min_free_disk=1000000GiB".to_owned()];
        let flags = ServeFlags { set, ..ServeFlags::default() }.overrides();
        let inputs = Inputs { file: Some(empty.path().into()), flags, ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let context = NodeContext::new(settings, HubClock::default()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admission = Admission::new(&context, cluster_key(&context).unwrap());
        let transport = admission.start_transport(listener, NodeId(1), (1, 1), "127.0.0.1:1");

        watch_log(&context, &transport, &DataFolder::open(data.path()).unwrap());
        let mut own = transport.headroom().own();
        let low = own.wait_for(|headroom| *headroom > DiskHeadroom::Enough);
        assert!(tokio::time::timeout(Duration::from_secs(30), low).await.unwrap().is_ok());
        context.tasks.abort();
        transport.shutdown().await;
    }
}
