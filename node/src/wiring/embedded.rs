//! The embedded message store: SQLite on each node under the group `messages`.

use std::sync::Arc;

use hub_core::control::State;
use hub_core::error::code;
use hub_core::port::Group;
use hub_node_workers::control_port::disk_check;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::delivery::Handle;
use hub_raft::{RepairRpc, Transport};
use hub_storage::sqlite::{self, Feed, StoreOptions, StorePorts};
use tokio::sync::watch;

use super::groups;
use crate::context::NodeContext;
use crate::data_folder::DataFolder;
use crate::error::CodedError;
use crate::groups::{MessageGroup, MessagePlane};
use crate::watchers::disk;

/// Entries between two checkpoints of the messages, and entries kept in the log for followers that were away.
const CHECKPOINT_ENTRIES: u64 = 1_000;
/// Maximum concurrent connections for reading messages.
const READ_CONNECTIONS: u32 = 4;

const TASK: TaskKind = TaskKind {
    name: "message_store",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Finish,
};

/// Opens the database and its group, and starts their tasks.
///
/// # Errors
/// The data is damaged, or the disk fails.
pub(crate) async fn open(
    context: &NodeContext,
    folder: &DataFolder,
    transport: &Transport,
    state: watch::Receiver<State>,
    delivery: &Handle,
) -> Result<MessagePlane, CodedError> {
    let feed = Feed::new(transport.node(), Arc::new(delivery.clone()));
    let options =
        sqlite::Options { folder: folder.path().join("messages").join("db"), readers: READ_CONNECTIONS };
    let machine = options.open(Arc::clone(&feed)).await?;
    let reader = machine.reader();
    let mut options = groups::options(context, folder, Group::Messages);
    options.checkpoint_every = CHECKPOINT_ENTRIES;
    options.keep_entries = CHECKPOINT_ENTRIES;
    let group =
        MessageGroup::open(options, machine, transport, Some(feed.clone()), &context.registry).await?;
    groups::watch_failure(context, Group::Messages, &group);
    // The messages are often newer than the control state. If hub time were behind them, retries would not wait.
    context.clock.advance_to(reader.clock().await);
    stop_if_damaged(context, reader.clone());
    let database = reader.clone();
    let log = group.clone();
    let ports = StorePorts {
        purgeable_log_bytes: Arc::new(move || log.reclaimable_log_bytes()),
        formats: Arc::new(move || state.borrow().formats),
        replicas: Arc::new(RepairRpc::new(transport)),
        replicator: Arc::new(group.clone()),
        reader,
        feed,
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
    };
    let (service, store) = store_options(context, folder).build(ports);
    context.tasks.spawn_once(TASK, |tokens| async move {
        service.run(tokens.soft).await;
        Ok(())
    });
    let store = Arc::new(store);
    transport.set_repair_handler(Arc::clone(&store) as _);
    disk::watch_messages(context, transport, folder, &group, &store);
    let headroom = transport.headroom().own();
    let checks = Arc::new(move || {
        std::iter::once(disk_check(*headroom.borrow())).chain(database.damage_check()).collect()
    });
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        queue: Arc::clone(&store) as _,
        consumers: Arc::clone(&store) as _,
        store,
        group: Some(group),
        projections: None,
        checks,
    })
}

/// Stops the node as soon as its database turns out to be damaged. An idle node would otherwise stay ready until its next write.
fn stop_if_damaged(context: &NodeContext, reader: sqlite::Reader) {
    let kind = TaskKind { name: "message_database", on_cancel: OnCancel::Drop, ..TASK };
    context.tasks.spawn_once(kind, |_| async move {
        Err(CodedError::new(code::DAMAGED, reader.wait_for_damage().await).into())
    });
}

fn store_options(context: &NodeContext, folder: &DataFolder) -> StoreOptions {
    let mut options = StoreOptions::new(folder.path().to_owned());
    options.backlog = context.settings.select(|config| config.messages.backlog());
    options.disk_limit = context.settings.select(|config| config.messages.disk_limit());
    options
}
