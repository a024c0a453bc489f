//! What the hub makes of the reports of relays.

use serde::{Deserialize, Serialize};

use crate::id::ServiceName;
use crate::time::Timestamp;

/// The response to a report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RelayReportView {
    /// Another service whose relay reads the same table.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub shared_with: Option<ServiceName>,
}

/// What the relays of a service report about its table `hub_outgoing`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OutboxView {
    /// All but `working` and `stopped` need an operator.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::OutboxStatus))]
    pub status: String,
    /// How many relays run.
    pub relays: usize,
    /// The rows that wait, up to 10,000. With several tables, the figures are those of the worst.
    pub rows: u32,
    /// Those of them that the hub has refused.
    pub refused_rows: u32,
    /// The age of the first row at the time of the report.
    pub oldest_seconds: u32,
    /// Since when the status holds, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, format = DateTime))]
    pub since: Option<Timestamp>,
    /// The status and what to do, in one sentence.
    pub explanation: String,
    /// Whether the status is that of a bridge to RabbitMQ, which reports like a relay.
    pub bridge: bool,
}
