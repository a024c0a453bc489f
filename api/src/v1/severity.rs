//! How bad a problem is, in the overview and in the statistics.

use serde::Serialize;
use utoipa::ToSchema;

/// How bad a finding is. Later is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Somebody wanted it so, or it ends by itself.
    Notice,
    /// Somebody has to look at it.
    Warning,
    /// Messages are not delivered, or the cluster is in danger.
    Critical,
}
