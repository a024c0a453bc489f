//! Changes which log lines are written while the process runs.

use hub_core::error::chain;
use tracing::warn;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::{Error, Handle};

use crate::config::filter;

/// Changes the log level while the process runs.
pub struct Level(Box<dyn Fn(EnvFilter) -> Result<(), Error> + Send + Sync>);

impl Level {
    pub(super) fn of<S: 'static>(handle: Handle<EnvFilter, S>) -> Self {
        Self(Box::new(move |filter| handle.reload(filter)))
    }

    /// Uses this level from now on. It was validated with the other settings.
    pub fn set(&self, level: &str) {
        let changed = filter(level)
            .map_err(|error| chain(&error))
            .and_then(|filter| (self.0)(filter).map_err(|error| chain(&error)));
        if let Err(error) = changed {
            warn!(error, level, "the log level stays as it is");
        }
    }
}
