//! Frozen shapes of what the control state knows about an external database, and of the commands about it.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::frozen::{Optional, frozen};
use crate::control::{DataLoss, DatabaseCommand, DatabaseState, Marker};
use crate::id::MessageId;
use crate::time::Timestamp;
use crate::transaction::TransactionId;

frozen!(struct MarkerV1 of Marker { writer: Uuid, sequence: u64 });
frozen!(struct DataLossV1 of DataLoss { since: Timestamp, until: Timestamp, commits: OrdSet<TransactionId> });

frozen!(struct DatabaseStateV1 of DatabaseState {
    marker: Optional<MarkerV1>,
    rewound_at: Option<Timestamp>,
    loss: Optional<DataLossV1>,
});

frozen!(enum DatabaseCommandV1 of DatabaseCommand {
    Marked { previous: Optional<MarkerV1>, marker: MarkerV1 },
    Rewound { lost: MarkerV1, marker: MarkerV1, since: Timestamp },
    MessagesLost { messages: Vec<(TransactionId, MessageId)> },
});
