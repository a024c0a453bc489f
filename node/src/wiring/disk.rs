//! Tracks the free disk space: the other nodes are informed, and new messages are refused while a majority has no room for
//! them. A node whose messages are in a database needs room only for the cluster's log.

use std::sync::Arc;
use std::time::Duration;

use hub_core::membership::room::{Room, takes_messages};
use hub_node_runtime::groups::MessageGroup;
use hub_node_runtime::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_raft::{Rooms, Transport};
use hub_storage::sqlite::Store;
use tracing::{error, info, warn};

use super::base::Base;
use crate::data_folder::DataFolder;
use crate::telemetry::space;

/// The pause between two checks. The system reports no event for free space.
const LOOK: Duration = Duration::from_millis(250);
/// Below this free space, a node without messages writes nothing any more, because a full disk would stop it.
const RESERVE: u64 = 32 << 20;

const KIND: TaskKind =
    TaskKind { name: "disk", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Watches the disk of a node that stores messages.
pub(super) fn watch_messages(tasks: &Tasks, transport: &Transport, group: &MessageGroup, store: &Arc<Store>) {
    let (me, rooms) = (transport.node(), transport.rooms().clone());
    let (group, store) = (group.clone(), Arc::clone(store));
    watch(tasks, transport.rooms(), move || {
        let room = store.room();
        let is_low = |node| if node == me { room > Room::Enough } else { rooms.is_low(node) };
        store.crowd(!takes_messages(&group.status().voters, is_low));
        room
    });
}

/// Watches the disk of a node whose messages are in a database. It refuses no messages. If space is low, it lets other nodes
/// lead; if hardly any is left, it stops writing its log.
pub(super) fn watch_log(base: &Base, transport: &Transport, folder: &DataFolder) {
    let (folder, known) = (folder.path().to_owned(), transport.rooms().own());
    let limit = base.settings.part(|now| now.messages.disk_limit());
    watch(&base.tasks, transport.rooms(), move || {
        // If the file system does not answer, the next write shows whether there is space.
        let (free, size) = space(&folder).unwrap_or((u64::MAX, 0));
        let room = room_for_log(free, limit.get().of(size));
        if room != *known.borrow() {
            tell(room, free);
        }
        room
    });
}

fn watch(tasks: &Tasks, rooms: &Rooms, look: impl Fn() -> Room + Send + Sync + 'static) {
    let (rooms, look) = (rooms.clone(), Arc::new(look));
    tasks.restarting(KIND, move |_| {
        let (rooms, look) = (rooms.clone(), Arc::clone(&look));
        async move {
            loop {
                rooms.set(look());
                tokio::time::sleep(LOOK).await;
            }
        }
    });
}

/// `least`: how many bytes should stay free.
fn room_for_log(free: u64, least: u64) -> Room {
    if free < RESERVE.min(least / 8) {
        Room::Spent
    } else if free < least {
        Room::Low
    } else {
        Room::Enough
    }
}

fn tell(room: Room, free: u64) {
    match room {
        Room::Enough => info!(free, "there is enough free disk space again"),
        Room::Low => warn!(free, "free disk space is low: this node lets others lead"),
        Room::Spent => {
            error!(free, "free disk space is spent: this node writes nothing until you free some");
        }
    }
}

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;
    use tokio::net::TcpListener;

    use super::*;
    use crate::config::{Inputs, ServeFlags, load};
    use crate::settings::Settings;
    use crate::wiring::access::cluster_key;
    use crate::wiring::admission::Admission;
    use hub_node_runtime::clock::HubClock;

    #[test]
    fn the_last_space_is_left_alone() {
        const MIB: u64 = 1 << 20;
        for (free, least, expected) in [
            (256, 256, Room::Enough),
            (255, 256, Room::Low),
            (32, 256, Room::Low),
            (31, 256, Room::Spent),
            (31, 50_000, Room::Spent),
            (9, 80, Room::Spent),
            (0, 0, Room::Enough),
        ] {
            assert_eq!(room_for_log(free * MIB, least * MIB), expected, "{free} of {least} MiB");
        }
    }

    #[tokio::test]
    async fn a_node_whose_messages_are_in_a_database_knows_when_its_disk_is_low() {
        let (data, empty) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let set = vec!["messages.min_free_disk=1000000GiB".to_owned()];
        let flags = ServeFlags { set, ..ServeFlags::default() }.overrides();
        let inputs = Inputs { file: Some(empty.path().into()), flags, ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let base = Base::new(settings, HubClock::default()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admission = Admission::new(&base, cluster_key(&base).unwrap());
        let transport = admission.serve(listener, NodeId(1), (1, 1), "127.0.0.1:1");

        watch_log(&base, &transport, &DataFolder::open(data.path()).unwrap());
        let mut own = transport.rooms().own();
        let low = own.wait_for(|room| *room > Room::Enough);
        assert!(tokio::time::timeout(Duration::from_secs(30), low).await.unwrap().is_ok());
        base.tasks.abort();
        transport.shutdown().await;
    }
}
