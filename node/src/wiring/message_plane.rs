//! The message store of a node, whatever its kind. Everything else uses only the ports defined here, and the group if the
//! nodes themselves store the messages.

use std::sync::Arc;

use hub_core::port::{
    AuditLog, BreakerProjection, DeliveryQueue, MessageStore, TransactionProjection, TransactionStore,
};
use hub_node_workers::control_port::StoreChecks;
use hub_raft::Group;
use hub_storage::sqlite::SqliteMachine;

/// The Raft group that stores messages on the nodes themselves.
pub type MessageGroup = Group<SqliteMachine>;

/// Stores copies of the state that the cluster has agreed on.
pub struct Projections {
    /// Copies of breakers.
    pub breakers: Arc<dyn BreakerProjection>,
    /// Copies of transactions.
    pub transactions: Arc<dyn TransactionProjection>,
}

/// The message store, and everything that belongs to it.
pub struct MessagePlane {
    /// The messages.
    pub store: Arc<dyn MessageStore>,
    /// Messages that wait for a transaction, and transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// The log of operator actions.
    pub audit: Arc<dyn AuditLog>,
    /// The messages to deliver.
    pub queue: Arc<dyn DeliveryQueue>,
    /// The replicated group that stores them; `None` if a database does.
    pub group: Option<MessageGroup>,
    /// Stores copies for programs that query the database; `None` if there is none.
    pub projections: Option<Projections>,
    /// The checks of the store, and of strangers where the other nodes that store messages should be.
    pub checks: StoreChecks,
}

impl MessagePlane {
    /// Leaves the group and closes everything that is open.
    pub async fn shutdown(self) {
        let Self { store, transactions, audit, queue, group, projections, checks } = self;
        drop((store, transactions, audit, queue, projections, checks));
        if let Some(group) = group {
            group.shutdown().await;
        }
    }
}
