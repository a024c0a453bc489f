//! Starts the REST interface and the console.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hub_api::{Hub, Options, Ports, SESSION_COOKIE, Server, ServerOptions, ShutdownNotice};
use hub_core::message::Limits;
use hub_core::reloadable::Reloadable;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::net::TcpListener;
use tokio_util::task::TaskTracker;

use super::cache;
use crate::auth::sso::OpenIdConnect;
use crate::config::Config;
use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::history::follow_retention;
use crate::open_files::ConnectionLimits;

const SERVER_TASK: TaskKind =
    TaskKind { name: "rest", stage: Stage::Serve, on_error: OnError::StopNode, on_cancel: OnCancel::Finish };

const TRAFFIC_TASK: TaskKind =
    TaskKind { name: "traffic", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };
/// How often the store's counters are read for the traffic of the last hour.
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(60);
const OUTBOX_INTERVAL: Duration = Duration::from_secs(10);
const DEAD_LETTER_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the server. Returns the handle that sends clients elsewhere before the node ends.
///
/// # Errors
/// The metrics cannot be registered.
pub(crate) fn start(
    context: &NodeContext,
    ports: Ports,
    listeners: Vec<TcpListener>,
) -> Result<ShutdownNotice, CodedError> {
    let hub = Hub::new(ports).map_err(metrics_error)?;
    let leaving = hub.shutdown();
    let counted = Arc::clone(&hub);
    context.tasks.spawn_restarting(TRAFFIC_TASK, move |_| {
        let counted = Arc::clone(&counted);
        async move {
            tokio::join!(sample_traffic(&counted), sample_outboxes(&counted), sample_dead_letters(&counted));
            Ok(())
        }
    });
    let mut server = Server::new(hub, server_options(context), context.dyn_clock(), TaskTracker::new());
    if *context.settings.select(|config| config.ui.enabled).get() {
        let sso = context.verifier.clone().map(|verifier| {
            Arc::new(OpenIdConnect {
                settings: context.settings.clone(),
                verifier,
                clock: context.dyn_clock(),
            }) as _
        });
        let settings = hub_console::Settings {
            version: Options::default().version,
            session_cookie: SESSION_COOKIE,
            sso,
        };
        server = server.pages(|api| hub_console::pages(api, settings));
    }
    context.tasks.spawn_once(SERVER_TASK, |tokens| async move {
        server.run(listeners, tokens.soft, tokens.hard).await;
        Ok(())
    });
    Ok(leaving)
}

/// The options of the API, which follow the settings. `folder` is the node's data folder.
pub(super) fn options(context: &NodeContext, folder: &Path) -> Reloadable<Options> {
    // This subscribes to the settings first, so it is up to date when the options change.
    let deleted_until = follow_retention(context, folder);
    context
        .settings
        .select(move |config| Options { deleted_until: *deleted_until.get(), ..options_from(config) })
}

fn options_from(config: &Config) -> Options {
    let max_content_bytes = usize::try_from(config.messages.max_content_bytes.0).unwrap_or(usize::MAX);
    Options {
        limits: Limits { max_content_bytes, ..Limits::default() },
        rates: cache::rates(&config.limits),
        max_age: config.messages.max_age,
        backlog: config.messages.backlog(),
        dead_letter_bytes: config.messages.dead_letter_byte_limit(),
        retention: config.messages.retention,
        transaction_timeout: config.transactions.timeout.0,
        max_transactions: config.transactions.max_open,
        saga_limits: hub_core::saga::Limits {
            open: config.sagas.max_open,
            open_bytes: usize::try_from(config.sagas.max_open_bytes.0).unwrap_or(usize::MAX),
        },
        deadline: config.rest.request_timeout,
        body_timeout: config.rest.body_timeout,
        max_in_flight: config.rest.max_in_flight,
        default_max_concurrency: config.delivery.default_max_concurrency,
        delivery_slots: ConnectionLimits::of(config).slots,
        open_metrics: config.rest.open_metrics,
        open_docs: config.rest.open_docs,
        pages: config.ui.enabled,
        cors_origins: config.rest.cors_origins.iter().map(|origin| origin.as_str().to_owned()).collect(),
        log_requests: config.log.requests,
        ..Options::default()
    }
}

async fn sample_traffic(hub: &Hub) {
    loop {
        if let Err(error) = hub.sample_traffic().await {
            tracing::debug!(%error, "the console lacks a minute of traffic: the store does not answer");
        }
        tokio::time::sleep(TRAFFIC_INTERVAL).await;
    }
}

async fn sample_outboxes(hub: &Hub) {
    loop {
        tokio::time::sleep(OUTBOX_INTERVAL).await;
        hub.sample_outboxes().await;
    }
}

async fn sample_dead_letters(hub: &Hub) {
    loop {
        if let Err(error) = hub.sample_dead_letters().await {
            tracing::debug!(%error, "the size of the dead letters is out of date: the store does not answer");
        }
        tokio::time::sleep(DEAD_LETTER_INTERVAL).await;
    }
}

fn server_options(context: &NodeContext) -> ServerOptions {
    ServerOptions {
        max_connections: context.settings.select(|config| ConnectionLimits::of(config).callers),
        header_timeout: context.settings.select(|config| config.rest.header_timeout),
        drain_limit: context.settings.select(|config| config.node.drain_limit),
        tls: Arc::clone(&context.tls.rest),
        ..ServerOptions::default()
    }
}
