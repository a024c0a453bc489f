//! PostgreSQL as the message store. The start brings it up to date and waits while it does not answer; from then on it is
//! watched. No raft group is involved.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::control::State;
use hub_core::port::{Check, CheckStatus, Clock};
use hub_node_workers::control_port::log_disk_check;
use hub_node_workers::drainable_queue::DrainableQueue;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::delivery::Handle;
use hub_raft::Transport;
use hub_storage::postgres::{self, Outbox, PgTransactionProjection, Ports, Prepared, Store, prepare};
use hub_storage::rabbitmq::Broker;
use secrecy::SecretString;
use tokio::sync::watch;
use tracing::{info, warn};
use uuid::Uuid;

use super::message_plane::{MessagePlane, Projections};
use super::rabbitmq;
use crate::context::{NodeContext, metrics_error};
use crate::data_folder::{DataFolder, DatabasePin};
use crate::database::{coded_error, url_of};
use crate::error::CodedError;

/// How long the start itself waits for the server. After that, the wait continues while the node runs.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a later attempt: migrations may take a while.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(600);
/// The pause after a failed attempt, and between two checks of a server that works.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server that takes longer than this to answer counts as unavailable.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

const fn task(name: &'static str, on_cancel: OnCancel) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel }
}

/// The state of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
enum DatabaseStatus {
    /// It has not answered since the start.
    Connecting(String),
    /// It answers; its version.
    Available(String),
    /// It works, but will soon stop accepting messages; its version, and why.
    Warning(String, &'static str),
    /// It answers, but accepts no writes; its version.
    ReadOnly(String),
    /// It answers, but no message can be written; its version, and why.
    WritesBlocked(String, String),
    /// It has answered before, but no longer does.
    Unreachable(String),
}

impl DatabaseStatus {
    fn check(&self) -> Check {
        let (status, detail) = match self {
            Self::Connecting(reason) => (CheckStatus::Failing, format!("waiting for PostgreSQL: {reason}")),
            Self::Available(version) => (CheckStatus::Ok, format!("PostgreSQL {version} answers")),
            Self::Warning(version, why) => (
                CheckStatus::Degraded,
                format!("PostgreSQL {version} answers; in a few days no message can be written: {why}"),
            ),
            Self::WritesBlocked(version, why) => {
                (CheckStatus::Failing, format!("PostgreSQL {version} accepts no messages: {why}"))
            }
            Self::ReadOnly(version) => (
                CheckStatus::Failing,
                format!("PostgreSQL {version} takes no writes: it is a standby, or was made read-only"),
            ),
            Self::Unreachable(reason) => {
                (CheckStatus::Failing, format!("PostgreSQL does not answer: {reason}"))
            }
        };
        Check { name: "store", status, detail }
    }
}

/// How this node knows the database that holds its messages.
struct DatabaseBinding {
    pin: DatabasePin,
    /// Another database that the operator accepts.
    accepted: Option<Uuid>,
}

impl DatabaseBinding {
    /// Refuses a database that does not hold the messages of this node.
    fn check(&self, found: &Prepared) -> Result<(), CodedError> {
        self.pin.check(Uuid::from_u128(found.id), found.copy, self.accepted)
    }
}

/// The database as found at the start.
pub struct Database {
    url: SecretString,
    binding: DatabaseBinding,
    /// The server's version, if it answered.
    version: Option<String>,
    status: watch::Sender<DatabaseStatus>,
}

/// Brings the database up to date, if one is configured and answers now.
///
/// # Errors
/// The database permanently refuses this hub, with a code. If it does not answer, the wait continues in the background.
pub async fn look(context: &NodeContext, folder: &DataFolder) -> Result<Option<Database>, CodedError> {
    let Some(url) = &context.config.postgres.url else { return Ok(None) };
    let url = url_of(url);
    let binding =
        DatabaseBinding { pin: folder.database_pin(), accepted: context.config.postgres.accept_database };
    let status = watch::Sender::new(DatabaseStatus::Connecting("it was not asked yet".to_owned()));
    let version = try_prepare(context, &url, &binding, &status).await?;
    Ok(Some(Database { url, binding, version, status }))
}

/// Creates the store and starts its tasks.
///
/// # Errors
/// The broker permanently refuses this hub, with a code.
pub async fn open(
    context: &NodeContext,
    database: Database,
    transport: &Transport,
    state: watch::Receiver<State>,
    slots: &Handle,
) -> Result<MessagePlane, CodedError> {
    let Database { url, binding, version, status } = database;
    let node = transport.node();
    let generation = transport.generation();
    let room = transport.headroom().own();
    let seen = status.subscribe();
    let copies = Projections {
        breakers: Arc::new(
            postgres::PgBreakerProjection::new(&url, generation, context.dyn_clock()).map_err(coded_error)?,
        ),
        transactions: Arc::new(
            PgTransactionProjection::new(&url, generation, context.dyn_clock()).map_err(coded_error)?,
        ),
    };
    let broker = rabbitmq::open(context, node, &state).await?;
    let outlet = broker.as_ref().map(Broker::publisher_handle);
    let ports = Ports {
        node,
        clock: context.dyn_clock(),
        ids: Arc::clone(&context.ids),
        slots: Arc::new(slots.clone()),
        outbox: outlet.clone().map(|outlet| Arc::new(outlet) as Arc<dyn Outbox>),
        metrics: postgres::Metrics::register(&context.registry).map_err(metrics_error)?,
    };
    let (service, store) = options(context, url.clone()).build(ports).map_err(coded_error)?;
    context.tasks.spawn_once(task("message_store", OnCancel::Finish), |tokens| async move {
        Box::pin(service.run(tokens.soft)).await;
        Ok(())
    });
    let id = Arc::clone(&context.database_id);
    let watcher =
        DatabaseMonitor { clock: context.dyn_clock(), url, binding, id, store: store.clone(), status };
    context
        .tasks
        .spawn_once(task("database", OnCancel::Drop), |_| async move { Ok(watcher.run(version).await?) });
    let store = Arc::new(store);
    let queue = match broker {
        Some(broker) => rabbitmq::attach(context, broker, &store),
        None => Arc::clone(&store) as _,
    };
    let queue = Arc::new(DrainableQueue::new(queue, node, state));
    let checks = move || {
        let broker = outlet.as_ref().map(rabbitmq::readiness_check);
        let disk = log_disk_check(*room.borrow());
        std::iter::once(seen.borrow().check()).chain(broker).chain([disk]).collect()
    };
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        store,
        queue,
        group: None,
        projections: Some(copies),
        checks: Arc::new(checks),
    })
}

/// The server's version, if it answers now.
async fn try_prepare(
    context: &NodeContext,
    url: &SecretString,
    binding: &DatabaseBinding,
    standing: &watch::Sender<DatabaseStatus>,
) -> Result<Option<String>, CodedError> {
    match prepare(url, context.clock.instant() + STARTUP_TIMEOUT).await {
        Ok(prepared) => {
            binding.check(&prepared)?;
            record_prepared(&prepared, &context.database_id);
            standing.send_replace(DatabaseStatus::Available(prepared.server.clone()));
            Ok(Some(prepared.server))
        }
        Err(error) if error.is_permanent() => Err(coded_error(error)),
        Err(error) => {
            warn!(reason = %error, "waiting for the database; until it answers, this node is not ready");
            standing.send_replace(DatabaseStatus::Connecting(error.to_string()));
            Ok(None)
        }
    }
}

fn options(context: &NodeContext, url: SecretString) -> postgres::Options {
    let mut options = postgres::Options::new(url);
    options.connections = context.config.postgres.connections;
    options.backlog = context.settings.select(|now| now.messages.backlog());
    options
}

fn record_prepared(prepared: &Prepared, id: &OnceLock<u128>) {
    // The first id found is kept.
    let _first = id.set(prepared.id);
    info!(
        version = prepared.server,
        migrations_applied = prepared.applied_migrations,
        "the database is up to date"
    );
}

/// Brings the database up to date as soon as it answers, then checks whether it still does.
struct DatabaseMonitor {
    clock: Arc<dyn Clock>,
    url: SecretString,
    binding: DatabaseBinding,
    /// The id of the database, for the other nodes.
    id: Arc<OnceLock<u128>>,
    store: Store,
    status: watch::Sender<DatabaseStatus>,
}

impl DatabaseMonitor {
    /// Runs until the database permanently refuses this hub.
    async fn run(self, found: Option<String>) -> Result<(), CodedError> {
        let version = match found {
            Some(version) => version,
            None => self.wait_until_prepared().await?,
        };
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = self.poll(version.clone()).await;
            self.log_status(&now);
            self.set_status(now);
        }
    }

    async fn poll(&self, version: String) -> DatabaseStatus {
        if let Some(why) = self.store.write_problem() {
            return DatabaseStatus::WritesBlocked(version, why);
        }
        match self.store.is_writable(self.clock.instant() + PING_TIMEOUT).await {
            Ok(true) => match self.store.warning() {
                Some(why) => DatabaseStatus::Warning(version, why),
                None => DatabaseStatus::Available(version),
            },
            Ok(false) => DatabaseStatus::ReadOnly(version),
            Err(error) => DatabaseStatus::Unreachable(error.to_string()),
        }
    }

    async fn wait_until_prepared(&self) -> Result<String, CodedError> {
        loop {
            match prepare(&self.url, self.clock.instant() + PREPARE_TIMEOUT).await {
                Ok(prepared) => {
                    self.binding.check(&prepared)?;
                    record_prepared(&prepared, &self.id);
                    self.set_status(DatabaseStatus::Available(prepared.server.clone()));
                    return Ok(prepared.server);
                }
                Err(error) if error.is_permanent() => return Err(coded_error(error)),
                Err(error) => {
                    if self.set_status(DatabaseStatus::Connecting(error.to_string())) {
                        warn!(reason = %error, "still waiting for the database");
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Logs one line for each change of state, but not for each new reason why the database does not answer.
    fn log_status(&self, now: &DatabaseStatus) {
        let before = self.status.borrow().check().status;
        let check = now.check();
        match (before, check.status) {
            (CheckStatus::Ok | CheckStatus::Degraded, CheckStatus::Failing) => {
                warn!(reason = check.detail, "messages are refused until the database is back")
            }
            (CheckStatus::Failing, CheckStatus::Ok | CheckStatus::Degraded) => {
                info!(found = check.detail, "messages are accepted again")
            }
            _ => {}
        }
    }

    /// Records the state; returns whether it has changed.
    fn set_status(&self, now: DatabaseStatus) -> bool {
        self.status.send_if_modified(|known| {
            let news = *known != now;
            if news {
                *known = now;
            }
            news
        })
    }
}
