//! The response to an ack, a nack and an extension of a lease.

use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

/// A message after an ack, a nack or an extension of its lease.
// The client's type of this name is released, so it cannot get the fields about sagas.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(super) struct LeaseView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub(super) id: MessageId,
    /// `delivered` after an ack, `retrying` or `dead_letter` after a nack, `delivering` after an extension.
    #[schema(value_type = crate::enums::MessageStatus)]
    pub(super) status: &'static str,
    /// When the retry is due.
    pub(super) retry_at: Option<Timestamp>,
    /// When the lease ends.
    pub(super) lease_until: Option<Timestamp>,
    /// After an extension: the message's saga waits only for this attempt to end, and then compensates for
    /// this cause. Stop the work if you can, and ack or nack the message.
    #[schema(value_type = Option<crate::enums::SagaCause>)]
    pub(super) saga_cause: Option<&'static str>,
    /// After an ack: what its sender will not get, such as a reply for which its saga has no room.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub(super) warnings: Vec<&'static str>,
}

impl LeaseView {
    pub(super) const fn new(id: MessageId, status: Status) -> Self {
        Self {
            id,
            status: status.into_str(),
            retry_at: None,
            lease_until: None,
            saga_cause: None,
            warnings: Vec::new(),
        }
    }
}
