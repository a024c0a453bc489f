//! What the hub needs to notice an external database that went back in time. See
//! [`DatabaseState`](crate::control::DatabaseState).

use std::time::Instant;

use async_trait::async_trait;
use uuid::Uuid;

use super::{ReadError, StoreError};
use crate::control::{Marker, State};
use crate::id::MessageId;
use crate::time::Timestamp;

/// What a database says about a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerStatus {
    /// It has the marker.
    Present,
    /// It has lost the marker.
    Missing {
        /// When the newest of its markers was written; [`Timestamp::EPOCH`] if it has none.
        since: Timestamp,
    },
}

/// The markers in a database.
#[async_trait]
pub trait MarkerStore: Send + Sync + 'static {
    /// Turns a random id into the writer of the next marker. The result changes with each failover.
    fn writer_id(&self, random: Uuid) -> Uuid;

    /// Writes `marker` if the database has `previous`. Returns whether it did. The marker is as durable as a
    /// message.
    async fn write_marker(
        &self,
        previous: Option<Marker>,
        marker: Marker,
        deadline: Instant,
    ) -> Result<bool, StoreError>;

    /// Looks for a marker on all servers. Fails on a standby, which may still get it.
    async fn find_marker(&self, marker: Marker, deadline: Instant) -> Result<MarkerStatus, StoreError>;

    /// Those of these messages that the database lacks. Unlike the store's other reads, this works while a
    /// loss is not recorded yet.
    async fn missing_messages(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<Vec<MessageId>, StoreError>;

    /// When this server got its first marker after a failover or a restart; `None` if it has none yet.
    /// Earlier writes may be lost although no marker is.
    async fn primary_since(&self, deadline: Instant) -> Result<Option<Timestamp>, StoreError>;

    /// A number that changes whenever any node accepts, claims or ends a message, and with the server.
    async fn change_token(&self, deadline: Instant) -> Result<i64, StoreError>;
}

/// Gives a store the control state.
#[async_trait]
pub trait ControlReader: Send + Sync + 'static {
    /// The cluster's id, once it is founded.
    fn cluster(&self) -> Option<Uuid>;

    /// The newest marker, as far as this node knows.
    fn marker(&self) -> Option<Marker>;

    /// A state with every marker that was recorded before the call.
    async fn read(&self, deadline: Instant) -> Result<State, ReadError>;
}
