//! SIGHUP: a running node reloads its settings, and logs the result.

use std::io;

use hub_core::error::chain;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

use crate::config::{self, ConfigErrors, Inputs, Loaded};
use crate::settings::{Changes, Settings};

/// Waits for SIGHUP. Only the file is read again; environment and flags stay as they were at the start.
pub(crate) struct Reloader {
    inputs: Inputs,
    hangup: Signal,
    /// Whether the settings in effect were read from a file with any text in it.
    file_had_text: bool,
}

impl Reloader {
    /// Catches the signal from now on, so that it no longer ends the process.
    ///
    /// # Errors
    /// The system refused.
    pub(crate) fn install(inputs: Inputs, file_had_text: bool) -> io::Result<Self> {
        Ok(Self { inputs, hangup: signal(SignalKind::hangup())?, file_had_text })
    }

    /// Updates `settings` at each signal.
    pub(crate) async fn run(&mut self, settings: &Settings) -> ! {
        loop {
            if self.hangup.recv().await.is_none() {
                std::future::pending::<!>().await;
            }
            let inputs = self.inputs.clone();
            // A disk that hangs must not delay a signal that ends the node.
            match tokio::task::spawn_blocking(move || config::load(&inputs)).await {
                // An editor may be in the middle of saving it, and the defaults could delete messages.
                Ok(Ok(newer)) if self.file_had_text && !newer.file_has_text => warn!(
                    "no setting was changed: the settings file is empty or missing; to go back to the defaults, leave a comment in it"
                ),
                Ok(Ok(newer)) => {
                    self.file_had_text = newer.file_has_text;
                    log_changes(&settings.apply(&newer.config), &newer);
                }
                Ok(Err(mistakes)) => log_rejection(&mistakes),
                Err(error) => warn!(error = %chain(&error), "the settings could not be read again"),
            }
        }
    }
}

fn log_changes(changes: &Changes, newer: &Loaded) {
    for warning in &newer.warnings {
        warn!(doubt = %warning, "look at this setting: it may not mean what you want");
    }
    let list = |keys: &[&config::SettingSpec]| {
        keys.iter().map(|key| config::assignment(key, newer)).collect::<Vec<_>>().join(", ")
    };
    if changes.applied.is_empty() {
        info!("the settings were read again: none that a running node can apply has changed");
    } else {
        info!(settings = list(&changes.applied), "the settings were read again: these have changed");
    }
    if !changes.pending_restart.is_empty() {
        let settings = list(&changes.pending_restart);
        warn!(settings, "restart this node for these settings: until then it keeps their old values");
    }
}

fn log_rejection(ConfigErrors(mistakes): &ConfigErrors) {
    let mistakes = mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    warn!(mistakes, "no setting was changed: correct these mistakes, then send SIGHUP again");
}
