//! Opens the replicated groups of a node, which share one transport, and the message store.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::breaker::Config;
use hub_core::control::{Machine, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{self, ClusterError, GroupStatus, StateMachine};
use hub_node_workers::breaker;
use hub_node_workers::cluster_filter::ClusterFilter;
use hub_node_workers::control_port::GroupAdmin;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ControlGroup, Group, GroupOptions, MemoryOptions, Profile, Transport};
use tokio::sync::watch;

use super::{delivery, embedded, postgres};
use crate::cleanup::Cleanup;
use crate::config::RaftProfile;
use crate::context::{NodeContext, metrics_error};
use crate::data_folder::DataFolder;
use crate::database::Database;
use crate::error::CodedError;
use crate::groups::Groups;
use crate::split_brain;
use crate::watchers::{disk, distance};

const fn task(name: &'static str, on_cancel: OnCancel) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel }
}

/// Opens the groups and the message store, and starts their tasks. `cleanup` ends the groups if the start
/// fails.
///
/// # Errors
/// The data is damaged, the disk fails, or the database refuses this hub.
pub(super) async fn open(
    context: &NodeContext,
    folder: &DataFolder,
    transport: &Transport,
    database: Option<Database>,
    cleanup: &mut Cleanup,
) -> Result<Groups, CodedError> {
    let memory = MemoryOptions { dir: folder.path().join("control").join("snapshot") };
    let built = tokio::task::spawn_blocking(move || memory.build::<Machine>()).await;
    let (machine, view) = built.map_err(|error| open_error("control", &error))??;
    let options = options(context, folder, port::Group::Control);
    let profile = options.profile;
    let control = ControlGroup::open(options, machine, transport, None, &context.registry).await?;
    watch_failure(context, port::Group::Control, &control);
    cleanup.push(control.clone().shutdown());
    let state = view.subscribe();
    // New timestamps must not be older than those in the log.
    context.clock.advance_to(state.borrow().clock);
    context.serving.follow(state.clone());
    let (filter, cluster) = ClusterFilter::new(state.clone());
    context.tasks.spawn_worker(task("cluster_filter", OnCancel::Drop), filter);
    let breakers = breakers(context, transport.node(), &control, &state)?;
    // The message store reserves delivery slots for new messages, so they exist before it.
    let delivery = delivery::handle(context, state.clone(), breakers.clone());
    let mut messages = match database {
        Some(database) => {
            disk::watch_log(context, transport, folder);
            postgres::open(context, database, transport, &control, state.clone(), &delivery).await?
        }
        None => embedded::open(context, folder, transport, &control, state.clone(), &delivery).await?,
    };
    if let Some(group) = messages.group.clone() {
        cleanup.push(group.shutdown());
    }
    messages.checks = split_brain::watch(context, transport, &control, &state, &messages);
    let distance = distance::watch(&context.tasks, transport, state.clone(), profile);
    Ok(Groups {
        node: transport.node(),
        control,
        view,
        state,
        cluster,
        messages,
        delivery,
        breakers,
        distance,
    })
}

/// The breakers of this node, connected to those of the cluster.
fn breakers(
    context: &NodeContext,
    node: NodeId,
    control: &ControlGroup,
    state: &watch::Receiver<State>,
) -> Result<breaker::Handle, CodedError> {
    let (sender, defaults) = watch::channel(Config::default());
    context
        .settings
        .subscribe(|config| config.breakers.defaults(), move |defaults| _ = sender.send_replace(*defaults));
    let ports = breaker::Ports {
        node,
        control_state: state.clone(),
        control: Arc::new(control.clone()),
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        metrics: context.registry.clone(),
    };
    // With PostgreSQL, every node delivers. Otherwise, only the leader of the messages does.
    let (worker, handle) = breaker::Options { defaults, all_deliver: context.config.postgres.url.is_some() }
        .build(ports)
        .map_err(metrics_error)?;
    context.serving.spawn_worker(task("breakers", OnCancel::Drop), worker);
    Ok(handle)
}

/// The options that both groups have in common.
pub(super) fn options(context: &NodeContext, folder: &DataFolder, which: port::Group) -> GroupOptions {
    let mut options = GroupOptions::new(which.into_str(), folder.path().join(which.into_str()));
    options.profile = match context.config.raft.profile {
        RaftProfile::Default => Profile::Default,
        RaftProfile::Fast => Profile::Fast,
        RaftProfile::Wan => Profile::Wan,
    };
    options.log.max_age = context.config.raft.log_age;
    options.max_pending_bytes =
        context.settings.select(|config| usize::try_from(config.raft.max_waiting.0).unwrap_or(usize::MAX));
    options
}

/// Stops the node if the group fails.
pub(super) fn watch_failure<M: StateMachine>(context: &NodeContext, which: port::Group, group: &Group<M>) {
    let group = group.clone();
    context.tasks.spawn_once(task(which.into_str(), OnCancel::Drop), |_| async move {
        let failure = group.failed().await;
        Err(CodedError::new(failure.code, failure.reason.to_string()).into())
    });
}

fn open_error(what: &str, error: &dyn std::fmt::Display) -> CodedError {
    CodedError::new(code::INTERNAL, format!("{what} cannot be opened: {error}"))
}

/// Lets cluster control see a group's status and transfer its leadership.
pub(crate) struct GroupControl<M: StateMachine>(pub Group<M>);

#[async_trait]
impl<M: StateMachine> GroupAdmin for GroupControl<M> {
    fn status(&self) -> GroupStatus {
        let status = self.0.status();
        GroupStatus {
            leader: status.leadership.leader,
            term: status.leadership.term,
            ready: status.leadership.ready,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            purged_index: status.purged_index,
            snapshot_index: status.snapshot_index,
            voters: status.voters,
            learners: status.learners,
            catching_up: self.0.catching_up(),
            divergence: self.0.divergence(),
        }
    }

    fn has_lost_majority(&self) -> bool {
        self.0.has_lost_majority()
    }

    fn has_had_leader_contact(&self) -> bool {
        self.0.has_had_leader_contact()
    }

    async fn transfer(&self, to: Option<NodeId>, deadline: Instant) -> Result<NodeId, ClusterError> {
        self.0.transfer(to, deadline).await
    }
}
