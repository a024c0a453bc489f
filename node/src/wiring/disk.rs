//! Tracks the free disk space: the other nodes are informed, and new messages are refused while a majority has no room for
//! them. The logs give up the space that the disk lacks. A node whose messages are in a database needs room only for the
//! cluster's log.

use std::sync::Arc;
use std::time::Duration;

use hub_core::membership::room::{Room, takes_messages};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{Rooms, Transport};
use hub_storage::sqlite::Store;
use tracing::{error, info, warn};

use super::base::Base;
use super::message_plane::MessageGroup;
use crate::data_folder::DataFolder;
use crate::telemetry::space;

/// The pause between two checks. The system reports no event for free space.
const LOOK: Duration = Duration::from_millis(250);
/// Below this free space, a node without messages writes nothing any more, because a full disk would stop it.
const RESERVE: u64 = 32 << 20;

/// Below this free space, the logs are not shortened for space: even that writes a record.
const FOR_PURGE: u64 = 1 << 20;

const KIND: TaskKind =
    TaskKind { name: "disk", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// Watches the disk of a node that stores messages.
pub(super) fn watch_messages(
    base: &Base,
    transport: &Transport,
    folder: &DataFolder,
    group: &MessageGroup,
    store: &Arc<Store>,
) {
    let me = transport.node();
    let rooms = transport.rooms().clone();
    let group = group.clone();
    let store = Arc::clone(store);
    watch(base, transport.rooms(), folder, move |_, _| {
        let room = store.room();
        let is_low = |node| if node == me { room > Room::Enough } else { rooms.is_low(node) };
        store.crowd(!takes_messages(&group.status().voters, is_low));
        room
    });
}

/// Watches the disk of a node whose messages are in a database. It refuses no messages. If space is low, it lets other nodes
/// lead; if hardly any is left, it stops writing its log.
pub(super) fn watch_log(base: &Base, transport: &Transport, folder: &DataFolder) {
    let known = transport.rooms().own();
    watch(base, transport.rooms(), folder, move |free, least| {
        let room = room_for_log(free, least);
        if room != *known.borrow() {
            tell(room, free);
        }
        room
    });
}

/// `look` gets the free bytes, and how many should stay free.
fn watch(
    base: &Base,
    rooms: &Rooms,
    folder: &DataFolder,
    look: impl Fn(u64, u64) -> Room + Send + Sync + 'static,
) {
    let rooms = rooms.clone();
    let folder = folder.path().to_owned();
    let limit = base.settings.part(|now| now.messages.disk_limit());
    let measure = Arc::new(move || {
        // If the file system does not answer, the next write shows whether there is space.
        let (free, size) = space(&folder).unwrap_or((u64::MAX, 0));
        let least = limit.get().of(size);
        rooms.set(look(free, least));
        rooms.set_shortfall(shortfall(free, least));
    });
    base.tasks.restarting(KIND, move |_| {
        let measure = Arc::clone(&measure);
        async move {
            loop {
                measure();
                tokio::time::sleep(LOOK).await;
            }
        }
    });
}

/// The bytes that the logs should give up, so that `least` are free.
const fn shortfall(free: u64, least: u64) -> u64 {
    if free < FOR_PURGE { 0 } else { least.saturating_sub(free) }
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
    use hub_node_workers::clock::HubClock;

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

    #[test]
    fn the_logs_give_up_what_the_reserve_lacks() {
        const MIB: u64 = 1 << 20;
        assert_eq!(shortfall(300 * MIB, 256 * MIB), 0);
        assert_eq!(shortfall(254 * MIB, 256 * MIB), 2 * MIB);
        assert_eq!(shortfall(4_096, 256 * MIB), 0, "a write to a full disk would stop the node");
    }

    #[tokio::test]
    async fn a_node_whose_messages_are_in_a_database_knows_when_its_disk_is_low() {
        let data = tempfile::tempdir().unwrap();
        let empty = tempfile::NamedTempFile::new().unwrap();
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
