//! What a relay tells the hub about its outbox table.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::id::ServiceName;

/// The state of one relay or bridge. It holds nothing of what the rows say.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"relay_id": "5f0c", "service": "character", "rows": 3, "refused_rows": 1, "oldest_seconds": 12, "failing_seconds": 0, "stopped": false})))]
pub struct RelayReportInput {
    /// New with each start of the relay; 1 to 100 bytes.
    pub relay_id: String,
    /// The sender of the rows; by default the service of the token.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub service: Option<ServiceName>,
    /// The same for all relays of a table; 1 to 100 bytes. Left out until the relay has read the table.
    pub table_id: Option<String>,
    /// Tells the table's server from its copies, and may change with a restart; 1 to 100 bytes.
    pub server_id: Option<String>,
    /// The rows in the table. A relay counts up to 10,000.
    pub rows: u32,
    /// Those of them that the hub has refused.
    pub refused_rows: u32,
    /// Those of the refused rows that get no retry.
    #[serde(default)]
    pub unretried_rows: u32,
    /// The age of the first row.
    pub oldest_seconds: u32,
    /// For how long its rounds have failed.
    pub failing_seconds: u32,
    /// Whether it was told to stop, and sends no further report.
    pub stopped: bool,
    /// Whether it is a bridge to RabbitMQ. Its `table_id` then stands for its routes, and it has no rows.
    #[serde(default)]
    pub bridge: bool,
    /// What a bridge could not carry since its last report.
    pub refusals: Option<BridgeRefusals>,
}

/// Messages that a bridge could not carry, or only in part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BridgeRefusals {
    /// How many.
    pub count: u32,
    /// The reason for the last one. The hub keeps 300 bytes of it.
    pub reason: String,
}
