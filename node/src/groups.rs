//! The Raft groups of a running node, and its message store, whatever its kind. The rest of the node reaches
//! the store only through these ports, and through its group if the nodes themselves store the messages.

use std::sync::Arc;

use hub_core::control::{Command, Machine, Reply, State};
use hub_core::id::NodeId;
use hub_core::port::{
    AuditLog, BackfillStore, BreakerProjection, Check, CheckStatus, ConsumerQueue, CopyBarrier,
    DeliveryQueue, MessageStore, Replicator, StoreStatus, TransactionProjection, TransactionStore,
};
use hub_core::reloadable::Reloadable;
use hub_node_workers::breaker;
use hub_node_workers::control_port::StoreChecks;
use hub_node_workers::delivery::Handle;
use hub_node_workers::markers::Markers;
use hub_raft::{ControlGroup, Group, View};
use hub_storage::sqlite::{Reader, SqliteMachine};
use tokio::sync::watch;

use crate::auth::keys_check;
use crate::context::NodeContext;

/// The Raft group that stores messages on the nodes themselves.
pub(crate) type MessageGroup = Group<SqliteMachine>;

/// The groups and the message store.
pub(crate) struct Groups {
    pub node: NodeId,
    /// Members, services and settings.
    pub control: ControlGroup,
    /// The control state as this node has applied it.
    pub view: View<Machine>,
    /// The control state, with notification of its changes.
    pub state: watch::Receiver<State>,
    /// The same, with notification only when the members, the formats or the restore hold change.
    pub cluster: watch::Receiver<State>,
    pub messages: MessagePlane,
    /// The delivery slots.
    pub delivery: Handle,
    /// This node's view of the targets' breakers.
    pub breakers: breaker::Handle,
    /// Set while another node is too far away.
    pub distance: watch::Receiver<Option<Check>>,
}

impl Groups {
    /// The checks of the formats, of the store, of the results of deliveries, of the certificates, and of the
    /// keys for tokens.
    pub(crate) fn checks(&self, context: &NodeContext) -> StoreChecks {
        let (serving, state, node) = (context.serving.clone(), self.state.clone(), self.node);
        let store = Arc::clone(&self.messages.checks);
        let delivery = self.delivery.clone();
        let tls = context.tls.clone();
        let verifier = context.verifier.clone();
        let distance = self.distance.clone();
        let control = self.control.clone();
        let messages = self.messages.group.clone();

        Arc::new(move || {
            let mut checks = store();
            if control.is_stalled() || messages.as_ref().is_some_and(MessageGroup::is_stalled) {
                checks.push(stall_check());
            }
            checks.extend(serving.check(&state, node));
            checks.extend(delivery.results_check());
            checks.extend(distance.borrow().clone());
            checks.extend(tls.checks());
            checks.extend(verifier.as_deref().and_then(keys_check));
            checks
        })
    }

    /// Proposes control commands.
    #[must_use]
    pub(crate) fn proposals(&self) -> Arc<dyn Replicator<Command, Reply>> {
        Arc::new(self.control.clone())
    }

    /// Leaves the groups and closes the logs.
    pub(crate) async fn shutdown(self) {
        let Self { node: _, control, view, state, cluster, messages, delivery, breakers, distance: _ } = self;
        drop((view, state, cluster, delivery, breakers));
        tokio::join!(control.shutdown(), messages.shutdown());
    }
}

fn stall_check() -> Check {
    let seconds = hub_raft::STALL_THRESHOLD.as_secs();
    let detail = format!(
        "writes to this node's data folder take more than {seconds} s: its disk hangs or is overloaded"
    );
    Check { name: Check::PROGRESS, status: CheckStatus::Failing, detail }
}

/// Projections of the control state in the database.
pub(crate) struct Projections {
    pub breakers: Arc<dyn BreakerProjection>,
    pub transactions: Arc<dyn TransactionProjection>,
}

/// The message store, and everything that belongs to it.
pub(crate) struct MessagePlane {
    pub store: Arc<dyn MessageStore>,
    /// Messages that wait for a transaction, and transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// What backfills need of it.
    pub backfills: Arc<dyn BackfillStore>,
    /// The log of operator actions.
    pub audit: Arc<dyn AuditLog>,
    /// The messages to deliver.
    pub queue: Arc<dyn DeliveryQueue>,
    /// The messages, for consumers and callers that wait.
    pub consumers: Arc<dyn ConsumerQueue>,
    /// The replicated group that stores them; `None` if a database does.
    pub group: Option<MessageGroup>,
    /// This node's database of them; `None` with PostgreSQL.
    pub reader: Option<Reader>,
    /// Its last measurement.
    pub store_status: Reloadable<Option<StoreStatus>>,
    /// Projections for programs that query the database; `None` if there is none.
    pub projections: Option<Projections>,
    /// Shows whether a database has lost writes.
    pub markers: Markers,
    /// Tells when a database has a change of the control state.
    pub control_copy: Arc<dyn CopyBarrier>,
    /// The checks of the store, and of the split-brain detector.
    pub checks: StoreChecks,
}

impl MessagePlane {
    /// Leaves the group and closes everything that is open.
    pub(crate) async fn shutdown(self) {
        let Self {
            store,
            transactions,
            backfills,
            audit,
            queue,
            consumers,
            group,
            reader,
            store_status: _,
            projections,
            markers,
            control_copy,
            checks,
        } = self;
        drop((store, transactions, backfills, audit, queue, consumers, reader, projections));
        drop((markers, control_copy, checks));
        if let Some(group) = group {
            group.shutdown().await;
        }
    }
}
