//! Changes which log lines are written while the process runs.

use hub_core::error::chain;
use tracing::warn;
use tracing_subscriber::{EnvFilter, Registry, reload};

use crate::config::filter;

/// Changes the log level while the process runs.
pub struct LevelHandle(reload::Handle<EnvFilter, Registry>);

impl LevelHandle {
    pub(super) fn new(handle: reload::Handle<EnvFilter, Registry>) -> Self {
        Self(handle)
    }

    /// Uses this level from now on. It was validated with the other settings.
    pub fn set(&self, level: &str) {
        let changed = filter(level)
            .map_err(|error| chain(&error))
            .and_then(|filter| self.0.reload(filter).map_err(|error| chain(&error)));
        if let Err(error) = changed {
            warn!(error, level, "the log level stays as it is");
        }
    }
}
