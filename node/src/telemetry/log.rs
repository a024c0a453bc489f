//! Sets up logging, changes its level, and logs why the process ends.

use std::io::{IsTerminal, stderr};

use hub_core::error::chain;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use crate::config::{Log, filter};
use crate::error::CodedError;

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The level cannot be read.
    #[error("log level is not valid")]
    Level(#[from] ParseError),
    /// Logging was set up before.
    #[error("logging is already set up")]
    AlreadyInstalled,
}

/// Changes the log level while the process runs.
pub struct LevelHandle(reload::Handle<EnvFilter, Registry>);

impl LevelHandle {
    /// Uses this level from now on. It was validated with the other settings.
    pub fn set(&self, level: &str) {
        let changed = filter(level)
            .map_err(|error| chain(&error))
            .and_then(|filter| self.0.reload(filter).map_err(|error| chain(&error)));
        if let Err(error) = changed {
            tracing::warn!(error, level, "the log level stays as it is");
        }
    }
}

/// Logs why the process ends, with cause and cure. `false` without a log.
#[must_use]
pub fn log_fatal(error: &CodedError) -> bool {
    let cure = error.explanation().map(|explanation| explanation.cure);
    tracing::error!(code = %error.code, error = %chain(error), cure, "node exiting");
    tracing::dispatcher::has_been_set()
}

/// Sends log lines to stderr from now on, including panics. The level can change later.
///
/// # Errors
/// The level is invalid, or logging was set up before.
pub fn init(options: &Log) -> Result<LevelHandle, LogError> {
    let (filter, handle) = reload::Layer::new(filter(&options.level)?);
    let lines = fmt::layer().with_writer(stderr);
    let lines = if options.format.is_json() {
        lines.json().flatten_event(true).with_current_span(true).with_span_list(false).boxed()
    } else {
        lines.with_ansi(stderr().is_terminal()).boxed()
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .try_init()
        .map_err(|_| LogError::AlreadyInstalled)?;
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("no message");
        tracing::error!(place, message, "panic");
    }));
    Ok(LevelHandle(handle))
}
