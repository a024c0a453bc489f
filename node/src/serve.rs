//! `serve`: one node from its start to its end, with the signals that end it or change its settings.

use std::sync::Arc;

use hub_core::error::code;
use hub_node_workers::lifecycle::Signals;
use tracing::{info, warn};

use crate::config::{Config, Inputs, Loaded};
use crate::context::metrics_error;
use crate::error::CodedError;
use crate::open_files;
use crate::rejoin;
use crate::reload::Reloader;
use crate::settings::Settings;
use crate::systemd;
use crate::telemetry::{self, LevelHandle};
use crate::wiring::Node;

/// Runs a node until a signal or a failure ends it. `config` was read from `inputs`, which are read again on
/// SIGHUP.
///
/// # Errors
/// It did not start, or could not go on.
pub fn run(inputs: Inputs, loaded: Loaded, rejoin: bool) -> Result<(), CodedError> {
    let Loaded { config, warnings, file_has_text, .. } = loaded;
    let level = telemetry::init(&config.log)
        .map_err(|error| CodedError::new(code::CONFIG, "logging cannot be set up").with_source(error))?;
    open_files::raise_limit();
    for warning in &warnings {
        warn!(doubt = %warning, "look at this setting: it may not mean what you want");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("hub")
        .build()
        .map_err(|error| CodedError::new(code::IO, "the runtime cannot be started").with_source(error))?;
    let outcome = runtime.block_on(serve(inputs, file_has_text, config, Arc::new(level), rejoin));
    // A thread that still blocks (on a disk that hangs) must not keep the process alive.
    runtime.shutdown_background();
    outcome
}

async fn serve(
    inputs: Inputs,
    file_has_text: bool,
    config: Config,
    level: Arc<LevelHandle>,
    rejoin: bool,
) -> Result<(), CodedError> {
    let uncaught = |error| CodedError::new(code::IO, "signals cannot be caught").with_source(error);
    let mut signals = Signals::catch().map_err(uncaught)?;
    let mut reloader = Reloader::install(inputs, file_has_text).map_err(uncaught)?;
    if rejoin {
        rejoin::check(&config)?;
    }
    let settings = settings(config, &level)?;
    let cause = match run_with_reloads(&settings, &mut signals, &mut reloader).await {
        Err(error) if rejoin && rejoin::is_needed(error.code) => {
            warn!(%error, "this node cannot go on with its data: it joins as a new one");
            error.code
        }
        outcome => return outcome,
    };
    let config = Config::clone(&settings.current());
    tokio::select! {
        joined = rejoin::run(Settings::new(config.clone()).map_err(metrics_error)?, cause) => joined?,
        signal = signals.next() => {
            info!(signal, "stopped before the node had joined");
            return Ok(());
        }
    }
    run_with_reloads(&self::settings(config, &level)?, &mut signals, &mut reloader).await
}

/// The settings of one life. The log level follows them.
fn settings(config: Config, level: &Arc<LevelHandle>) -> Result<Settings, CodedError> {
    let settings = Settings::new(config).map_err(metrics_error)?;
    let level = Arc::clone(level);
    settings.subscribe(|now| now.log.level.clone(), move |wanted| level.set(wanted));
    Ok(settings)
}

/// One life of a node, from its start to its end. Its settings may change at any time.
async fn run_with_reloads(
    settings: &Settings,
    signals: &mut Signals,
    reloader: &mut Reloader,
) -> Result<(), CodedError> {
    tokio::select! {
        ended = run_node(settings, signals) => ended,
        never = reloader.run(settings) => match never {},
    }
}

async fn run_node(settings: &Settings, signals: &mut Signals) -> Result<(), CodedError> {
    let node = tokio::select! {
        started = Node::start(settings.clone()) => started?,
        signal = signals.next() => {
            info!(signal, "stopped before the node was up");
            return Ok(());
        }
    };
    info!(
        node = node.endpoints().node_id.0,
        rest = node.endpoints().rest_url,
        raft = node.endpoints().raft_addr,
        "node is up"
    );
    systemd::notify_ready(&format!("node {} serves {}", node.endpoints().node_id, node.endpoints().rest_url));
    let failure = tokio::select! {
        signal = signals.next() => {
            info!(signal, "draining; a second signal ends the node at once");
            None
        }
        failure = node.failed() => Some(failure),
    };
    systemd::notify_stopping(settings.current().node.drain_limit);
    let tasks = node.tasks();
    let stopped = tokio::select! {
        () = node.stop(failure.is_none()) => true,
        signal = signals.next() => {
            warn!(signal, "ended at once");
            tasks.abort();
            false
        }
    };
    match failure {
        Some(failure) => Err(failure.into()),
        None if stopped => Ok(()),
        None => Err(CodedError::new(code::ABORTED, "a second signal ended the node before it was drained")),
    }
}
