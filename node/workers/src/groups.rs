//! The two replicated groups of a node. `Group` is generic, so it is compiled where it is opened, where it becomes a
//! [`Replicator`], and where its [`Keeper`] runs. All of that happens here, in an optimised crate.

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use hub_core::control::{self, Machine};
use hub_core::port::Replicator;
use hub_raft::{ControlGroup, Group, GroupOptions, Keeper, MemoryState, OpenError, Transport};
use hub_storage::sqlite::{self, Feed, SqliteMachine};
use prometheus::Registry;

use crate::lifecycle::{Tokens, Work};

/// The group that stores messages on the nodes themselves.
pub type MessageGroup = Group<SqliteMachine>;

/// Opens the group `control`.
///
/// # Errors
/// The log is damaged, or the disk fails.
pub fn open_control<'a>(
    options: GroupOptions,
    machine: MemoryState<Machine>,
    transport: &'a Transport,
    metrics: &'a Registry,
) -> BoxFuture<'a, Result<ControlGroup, OpenError>> {
    Box::pin(Group::open(options, machine, transport, None, metrics))
}

/// Opens the group `messages`; `feed` stamps its entries.
///
/// # Errors
/// The log is damaged, or the disk fails.
pub fn open_messages<'a>(
    options: GroupOptions,
    machine: SqliteMachine,
    feed: Arc<Feed>,
    transport: &'a Transport,
    metrics: &'a Registry,
) -> BoxFuture<'a, Result<MessageGroup, OpenError>> {
    Box::pin(Group::open(options, machine, transport, Some(feed), metrics))
}

/// Proposes commands to the group `control`.
#[must_use]
pub fn control_proposals(group: &ControlGroup) -> Arc<dyn Replicator<control::Command, control::Reply>> {
    Arc::new(group.clone())
}

/// Proposes commands to the group `messages`.
#[must_use]
pub fn message_proposals(group: &MessageGroup) -> Arc<dyn Replicator<sqlite::Command, sqlite::Reply>> {
    Arc::new(group.clone())
}

#[async_trait]
impl Work for Keeper<SqliteMachine> {
    async fn run(self, _: Tokens) {
        Keeper::run(self).await;
    }
}
