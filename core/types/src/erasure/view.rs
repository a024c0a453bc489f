//! The response to the erasure of one message or saga.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::id::{MessageId, SagaId};
use crate::message::MessageStatus;
use crate::time::Timestamp;

/// What an erasure has done.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErasureView {
    /// The messages whose content is gone, since this call or earlier.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub erased: Vec<MessageId>,
    /// The saga whose contents and replies are gone.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = "uuid"))]
    pub saga_id: Option<SagaId>,
    /// The messages that keep their content. Repeat the call once they have ended.
    pub skipped: Vec<SkippedMessageView>,
    /// Set if the search for resends has stopped at this time. Later ones keep their content: erase them with
    /// a job.
    pub resends_searched_to: Option<Timestamp>,
}

/// A message that is open or a dead letter, or a resend that has led to one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SkippedMessageView {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = "uuid"))]
    pub id: MessageId,
    /// Its current state.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: MessageStatus,
}
