//! How much history the built-in store keeps, and how long its disk lasts. History is the messages that have
//! finished: delivered, cancelled, expired or discarded.

mod forecast;
mod limit;

use std::time::Duration;

pub use forecast::GrowthForecast;
pub use limit::{HistoryLimit, Volume};

/// The byte limit takes no message that has finished within this time, because callers still wait for its
/// result.
pub const MIN_HISTORY: Duration = Duration::from_secs(60);
/// How long an idempotency key is remembered, unless an operator shortens it.
pub const DEFAULT_KEY_RETENTION: Duration = Duration::from_secs(24 * 3600);
