//! The embedded message store: SQLite on each node under the group `messages`.

use std::sync::Arc;

use hub_core::control::State;
use hub_core::error::code;
use hub_core::port::Group;
use hub_node_workers::control_port::disk_check;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::delivery::Handle;
use hub_raft::{CopyCalls, Transport};
use hub_storage::sqlite::{self, Feed, StoreOptions, StorePorts};
use tokio::sync::watch;

use super::base::Base;
use super::message_plane::{MessageGroup, MessagePlane};
use super::{disk, groups};
use crate::coded::CodedError;
use crate::data_folder::DataFolder;

/// Entries between two checkpoints of the messages, and entries kept in the log for followers that were away.
const MESSAGE_ENTRIES: u64 = 1_000;
/// Maximum concurrent connections for reading messages.
const READERS: u32 = 4;

const KIND: TaskKind = TaskKind {
    name: "message_store",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Finish,
};

/// Opens the database and its group, and starts their tasks.
///
/// # Errors
/// The data is damaged, or the disk fails.
pub async fn open(
    base: &Base,
    folder: &DataFolder,
    transport: &Transport,
    state: watch::Receiver<State>,
    delivery: &Handle,
) -> Result<MessagePlane, CodedError> {
    let feed = Feed::new(transport.node(), Arc::new(delivery.clone()));
    let options = sqlite::Options { folder: folder.path().join("messages").join("db"), readers: READERS };
    let machine = options.open(Arc::clone(&feed)).await?;
    let reader = machine.reader();
    let mut options = groups::options(base, folder, Group::Messages);
    options.checkpoint_every = MESSAGE_ENTRIES;
    options.keep_entries = MESSAGE_ENTRIES;
    let group = MessageGroup::open(options, machine, transport, Some(feed.clone()), &base.registry).await?;
    groups::watch_failure(base, Group::Messages, &group);
    // The messages are often newer than the control state. If hub time were behind them, retries would not wait.
    base.clock.reach(reader.clock().await);
    stop_if_damaged(base, reader.clone());
    let database = reader.clone();
    let log = group.clone();
    let ports = StorePorts {
        log_surplus: Arc::new(move || log.surplus_log_bytes()),
        formats: Arc::new(move || state.borrow().formats),
        copies: Arc::new(CopyCalls::new(transport)),
        replicator: Arc::new(group.clone()),
        reader,
        feed,
        clock: base.time(),
        ids: Arc::clone(&base.ids),
    };
    let (service, store) = store_options(base, folder).build(ports);
    base.tasks.once(KIND, |tokens| async move {
        service.run(tokens.soft).await;
        Ok(())
    });
    let store = Arc::new(store);
    transport.answer_copies(Arc::clone(&store) as _);
    disk::watch_messages(base, transport, folder, &group, &store);
    let room = transport.rooms().own();
    let checks = Arc::new(move || {
        std::iter::once(disk_check(*room.borrow())).chain(database.damage_check()).collect()
    });
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        queue: Arc::clone(&store) as _,
        store,
        group: Some(group),
        copies: None,
        checks,
    })
}

/// Stops the node as soon as its database turns out to be damaged. An idle node would otherwise stay ready until its next write.
fn stop_if_damaged(base: &Base, reader: sqlite::Reader) {
    let kind = TaskKind { name: "message_database", on_cancel: OnCancel::Drop, ..KIND };
    base.tasks.once(kind, |_| async move {
        Err(CodedError::new(code::DAMAGED, reader.found_damage().await).into())
    });
}

fn store_options(base: &Base, folder: &DataFolder) -> StoreOptions {
    let mut options = StoreOptions::new(folder.path().to_owned());
    options.backlog = base.settings.part(|now| now.messages.backlog());
    options.disk_limit = base.settings.part(|now| now.messages.disk_limit());
    options
}
