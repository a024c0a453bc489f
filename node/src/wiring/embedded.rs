//! The embedded message store: SQLite on each node under the group `messages`.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::State;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Check, Clock as _, Group, NoCopy};
use hub_core::reloadable::Reloadable;
use hub_node_workers::control_port::disk_check;
use hub_node_workers::delivery::Handle;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::markers::Markers;
use hub_raft::{ControlGroup, RepairRpc, Transport};
use hub_storage::sqlite::{self, Feed, StoreOptions, StorePorts};
use tokio::sync::watch;

use super::groups;
use crate::context::{NodeContext, metrics_error};
use crate::data_folder::DataFolder;
use crate::error::CodedError;
use crate::groups::{MessageGroup, MessagePlane};
use crate::history;
use crate::telemetry::disk_space;
use crate::watchers::disk;

/// Entries between two checkpoints of the messages.
const CHECKPOINT_ENTRIES: u64 = 1_000;
/// The log's default size is this part of the disk, up to a size that a start reads within seconds.
const LOG_DISK_DIVISOR: u64 = 10;
const MAX_LOG_BYTES: u64 = 1 << 30;
/// The log's index is in memory. So small entries count as this large.
const MIN_ENTRY_BYTES: u64 = 1_400;
/// Time limit for handing over the leadership, and the backoff before this node looks whether it leads again.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum concurrent connections for reading messages.
const READ_CONNECTIONS: u32 = 4;

const TASK: TaskKind = TaskKind {
    name: "message_store",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Finish,
};

const fn watcher(name: &'static str) -> TaskKind {
    TaskKind { name, on_cancel: OnCancel::Drop, ..TASK }
}

/// Opens the database and its group, and starts their tasks.
///
/// # Errors
/// The data is damaged, or the disk fails.
pub(crate) async fn open(
    context: &NodeContext,
    folder: &DataFolder,
    transport: &Transport,
    control: &ControlGroup,
    state: watch::Receiver<State>,
    delivery: &Handle,
) -> Result<MessagePlane, CodedError> {
    let feed = Feed::new(transport.node(), Arc::new(delivery.clone()));
    let options =
        sqlite::Options { folder: folder.path().join("messages").join("db"), readers: READ_CONNECTIONS };
    let machine = options.open(Arc::clone(&feed)).await?;
    let reader = machine.reader();
    let compactor = machine.compactor();
    let mut options = groups::options(context, folder, Group::Messages);
    options.may_write = context.serving.subscribe();
    options.checkpoint_every = CHECKPOINT_ENTRIES;
    options.log.max_bytes = log_bytes(context, folder);
    options.keep_entries = options.log.max_bytes / MIN_ENTRY_BYTES;
    let group =
        MessageGroup::open(options, machine, transport, Some(feed.clone()), &context.registry).await?;
    groups::watch_failure(context, Group::Messages, &group);
    // The messages are often newer than the control state. If hub time were behind them, retries would not
    // wait.
    context.clock.advance_to(reader.clock().await);
    split_syncs(context, group.clone());
    stop_if_damaged(context, reader.clone());
    step_down_while_rebuilding(context, transport.node(), &reader, &group);

    let database = reader.clone();
    let log = group.clone();
    let ports = StorePorts {
        purgeable_log_bytes: Arc::new(move || log.reclaimable_log_bytes()),
        replicas: Arc::new(RepairRpc::new(transport)),
        replicator: Arc::new(group.clone()),
        reader: reader.clone(),
        feed,
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
    };
    let mut options = store_options(context, folder);
    options.scheduled_limit = context.scheduled_limit(state.clone());
    let (service, store) = options.build(ports);
    context.serving.spawn_once(TASK, |tokens| async move {
        service.run(tokens.soft).await;
        Ok(())
    });

    let store_status = Reloadable::from(None);
    let history_check = Reloadable::from(None);
    let monitor = history::StoreMonitor {
        context: context.clone(),
        folder: folder.path().join("messages"),
        store: store.clone(),
        group: group.clone(),
        transport: transport.clone(),
        state,
        metrics: history::Metrics::register(&context.registry).map_err(metrics_error)?,
        status: store_status.clone(),
        check: history_check.clone(),
    };
    let erasure_check = start_compaction(context, compactor, &monitor);
    limit_history(context, control, monitor);

    let store = Arc::new(store);
    transport.set_repair_handler(Arc::clone(&store) as _);
    disk::watch_messages(context, transport, folder, &group, &store);
    let headroom = transport.headroom().own();
    let checks = Arc::new(move || {
        std::iter::once(disk_check(*headroom.borrow()))
            .chain(database.damage_check())
            .chain(history_check.get().as_ref().clone())
            .chain(erasure_check.get().as_ref().clone())
            .collect()
    });
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        backfills: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        queue: Arc::clone(&store) as _,
        consumers: Arc::clone(&store) as _,
        store,
        group: Some(group),
        reader: Some(reader),
        store_status,
        projections: None,
        markers: Markers::default(),
        control_copy: Arc::new(NoCopy),
        checks,
    })
}

/// Makes small syncs of the log cheaper once the node serves. Until then, it may go back to any version.
fn split_syncs(context: &NodeContext, group: MessageGroup) {
    context.serving.spawn_once(watcher("split_syncs"), |_| async move {
        group.split_syncs().await;
        Ok(())
    });
}

fn log_bytes(context: &NodeContext, folder: &DataFolder) -> u64 {
    match context.config.raft.log_bytes {
        Some(size) => size.0,
        None => disk_space(folder.path())
            .map_or(MAX_LOG_BYTES, |(_, size)| MAX_LOG_BYTES.min(size / LOG_DISK_DIVISOR)),
    }
}

/// Starts the monitor, and the trimmer that acts on its limit.
fn limit_history(context: &NodeContext, control: &ControlGroup, monitor: history::StoreMonitor) {
    let trimmer = history::HistoryTrimmer {
        store: monitor.store.clone(),
        control: Arc::new(control.clone()),
        state: monitor.state.clone(),
        settings: context.settings.clone(),
        status: monitor.status.clone(),
        clock: context.dyn_clock(),
        trimmed: monitor.metrics.trimmed.clone(),
    };
    context.serving.spawn_worker(watcher("store_monitor"), monitor);
    context.serving.spawn_worker(watcher("history_trimmer"), trimmer);
}

/// Starts the compaction after erasures, and returns its check.
fn start_compaction(
    context: &NodeContext,
    compactor: sqlite::Compactor,
    monitor: &history::StoreMonitor,
) -> Reloadable<Option<Check>> {
    let check = Reloadable::from(None);
    let worker = history::CompactionWorker {
        context: context.clone(),
        folder: monitor.folder.clone(),
        store: monitor.store.clone(),
        compactor,
        pending: monitor.metrics.erasure_pending.clone(),
        check: check.clone(),
    };
    context.serving.spawn_worker(TaskKind { name: "compaction", ..TASK }, worker);
    check
}

/// Lets another node lead while this one rebuilds an index, and so applies nothing.
fn step_down_while_rebuilding(
    context: &NodeContext,
    me: NodeId,
    reader: &sqlite::Reader,
    group: &MessageGroup,
) {
    let mut is_rebuilding = reader.is_rebuilding();
    let group = group.clone();
    let clock = Arc::clone(&context.clock);
    context.tasks.spawn_once(watcher("index_rebuild"), |_| async move {
        while is_rebuilding.wait_for(|is_rebuilding| *is_rebuilding).await.is_ok() {
            let status = group.status();
            if status.leadership.leader == Some(me)
                && status.voters.len() > 1
                && let Err(error) = group.transfer(None, clock.instant() + TRANSFER_TIMEOUT).await
            {
                tracing::warn!(%error, "no other node leads while this one rebuilds an index");
            }
            tokio::time::sleep(TRANSFER_TIMEOUT).await;
        }
        Ok(())
    });
}

/// Stops the node as soon as its database turns out to be damaged. An idle node would otherwise stay ready
/// until its next write.
fn stop_if_damaged(context: &NodeContext, reader: sqlite::Reader) {
    context.tasks.spawn_once(watcher("message_database"), |_| async move {
        Err(CodedError::new(code::DAMAGED, reader.wait_for_damage().await).into())
    });
}

fn store_options(context: &NodeContext, folder: &DataFolder) -> StoreOptions {
    let mut options = StoreOptions::new(folder.path().to_owned());
    options.backlog = context.settings.select(|config| config.messages.backlog());
    options.disk_limit = context.settings.select(|config| config.messages.disk_limit());
    options
}
