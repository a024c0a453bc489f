//! Assembles the REST interface from the parts of a node.

use std::sync::Arc;
use std::time::Duration;

use hub_api::auth::Access;
use hub_api::{Hub, Leaving, Options, Ports, SESSION_COOKIE, Server, ServerOptions};
use hub_core::control::{Command, Reply, State};
use hub_core::message::Limits;
use hub_core::port::{
    AuditLog, Backups, BreakerNeighbours, BreakerView, ClusterControl, MessageStore, Replicator, SharedCache,
    TransactionNews, TransactionStore,
};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::targets::Targets;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::base::{Base, metrics};
use super::cache;
use super::delivery::Health;
use crate::coded::CodedError;
use crate::config::Config;

const KIND: TaskKind =
    TaskKind { name: "rest", stage: Stage::Serve, on_error: OnError::StopNode, on_cancel: OnCancel::Finish };

const TRAFFIC: TaskKind =
    TaskKind { name: "traffic", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };
/// How often the store's counters are read for the traffic of the last hour.
const MINUTE: Duration = Duration::from_secs(60);

/// The parts that the interface shows and controls.
pub struct Parts {
    /// The messages.
    pub store: Arc<dyn MessageStore>,
    /// Messages that wait for a transaction, and transactions that have ended.
    pub transactions: Arc<dyn TransactionStore>,
    /// The log of operator actions.
    pub audit: Arc<dyn AuditLog>,
    /// Reports the progress of transactions.
    pub news: Arc<dyn TransactionNews>,
    /// The cache that the nodes share.
    pub cache: Arc<dyn SharedCache>,
    /// Proposes control commands.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// The control state.
    pub state: watch::Receiver<State>,
    /// The cluster.
    pub cluster: Arc<dyn ClusterControl>,
    /// Reports the health of instances, and calls them.
    pub instances: Health,
    /// The breakers as this node sees them.
    pub breakers: Arc<dyn BreakerView>,
    /// The breakers as the other nodes see them.
    pub neighbours: Arc<dyn BreakerNeighbours>,
    /// Takes backups.
    pub backups: Arc<dyn Backups>,
    /// Which URLs may be registered.
    pub targets: Targets,
    /// How callers are authenticated.
    pub access: Access,
}

/// Starts the server. Returns the handle that sends clients elsewhere before the node ends.
///
/// # Errors
/// The metrics cannot be registered.
pub fn start(base: &Base, parts: Parts, listener: TcpListener) -> Result<Leaving, CodedError> {
    let targets = parts.targets;
    let hub = Hub::new(Ports {
        store: parts.store,
        audit: parts.audit,
        transactions: parts.transactions,
        news: parts.news,
        cache: parts.cache,
        control: parts.control,
        view: parts.state,
        cluster: parts.cluster,
        health: parts.instances.reports,
        breakers: parts.breakers,
        neighbours: parts.neighbours,
        heartbeats: parts.instances.heartbeats,
        direct: parts.instances.direct,
        backups: parts.backups,
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        urls: Arc::new(move |url| targets.check_url(url)),
        access: parts.access,
        tracer: base.tracer.clone(),
        registry: base.registry.clone(),
        options: base.settings.part(options),
    })
    .map_err(metrics)?;
    let leaving = hub.leaving();
    let counted = Arc::clone(&hub);
    base.tasks.restarting(TRAFFIC, move |_| {
        let counted = Arc::clone(&counted);
        async move {
            loop {
                if let Err(error) = counted.count_traffic().await {
                    tracing::debug!(%error, "the console lacks a minute of traffic: the store does not answer");
                }
                tokio::time::sleep(MINUTE).await;
            }
        }
    });
    let mut server = Server::new(hub, server_options(base), base.time(), TaskTracker::new());
    if *base.settings.part(|now| now.ui.enabled).get() {
        let settings =
            hub_console::Settings { version: Options::default().version, session_cookie: SESSION_COOKIE };
        server = server.pages(|api| hub_console::pages(api, settings));
    }
    base.tasks.once(KIND, |tokens| async move {
        server.run(listener, tokens.soft, tokens.hard).await;
        Ok(())
    });
    Ok(leaving)
}

fn options(config: &Config) -> Options {
    let max_content_bytes = usize::try_from(config.messages.max_content_bytes.0).unwrap_or(usize::MAX);
    Options {
        limits: Limits { max_content_bytes, ..Limits::default() },
        rates: cache::rates(&config.limits),
        max_age: config.messages.max_age,
        retention: config.messages.retention,
        transaction_timeout: config.transactions.timeout,
        max_transactions: config.transactions.max_open,
        deadline: config.rest.request_timeout,
        body_timeout: config.rest.body_timeout,
        max_in_flight: config.rest.max_in_flight,
        open_metrics: config.rest.open_metrics,
        open_docs: config.rest.open_docs,
        pages: config.ui.enabled,
        cors_origins: config.rest.cors_origins.iter().map(|origin| origin.as_str().to_owned()).collect(),
        log_requests: config.log.requests,
        ..Options::default()
    }
}

fn server_options(base: &Base) -> ServerOptions {
    ServerOptions {
        max_connections: base.settings.part(|now| now.rest.max_connections),
        header_timeout: base.settings.part(|now| now.rest.header_timeout),
        drain_limit: base.settings.part(|now| now.node.drain_limit),
        tls: Arc::clone(&base.encryption.rest),
        ..ServerOptions::default()
    }
}
