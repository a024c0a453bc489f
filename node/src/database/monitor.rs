//! The state of the message database. The start brings the database up to date, and waits while it does not
//! answer. From then on, the node polls it for `/readyz`. If no other node has confirmed this node's clock,
//! the database's clock can.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hub_core::error::code;
use hub_core::port::{Check, CheckStatus, Clock as _, MessageStore as _, StoreError};
use hub_core::time::LeaderClock;
use hub_node_workers::clock::HubClock;
use hub_node_workers::control_copy::ControlCopy;
use hub_storage::ServerUrl;
use hub_storage::postgres::{DatabaseIdentity, SetupError, Store, identify, prepare};
use tokio::sync::watch;
use tracing::{info, warn};
use uuid::Uuid;

use super::{coded_error, url_of};
use crate::context::NodeContext;
use crate::data_folder::{DataFolder, DatabasePin};
use crate::error::CodedError;
use crate::identity::Identity;

/// How long the start itself waits for the server. After that, the wait continues while the node runs.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a later attempt: migrations may take a while.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(600);
/// The time after a failed attempt, and between two checks of a server that works.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server that takes longer than this to answer counts as unavailable.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// It answers, but refuses even a read until an operator changes something.
    Refusing(String),
    /// Its clock is this far from this node's, and no other node has shown which one is right.
    ClockSkew(Duration),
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
            Self::Refusing(reason) => (CheckStatus::Failing, reason.clone()),
            Self::ClockSkew(skew) => (
                CheckStatus::Failing,
                format!(
                    "[{}] this node has reached no other, and its clock is {} s from PostgreSQL's: correct the wrong clock, or \
                     start another node",
                    code::CLOCK,
                    skew.as_secs()
                ),
            ),
            Self::Unreachable(reason) => {
                (CheckStatus::Failing, format!("PostgreSQL does not answer, or cannot be used: {reason}"))
            }
        };
        Check { name: Check::STORE, status, detail }
    }
}

/// Why the database was not brought up to date.
enum PrepareError {
    /// It does not help to try again.
    Permanent(CodedError),
    Transient(SetupError),
}

impl From<SetupError> for PrepareError {
    fn from(error: SetupError) -> Self {
        if error.is_permanent() { Self::Permanent(coded_error(error)) } else { Self::Transient(error) }
    }
}

/// The database that stores the messages of this node.
pub(crate) struct Database {
    clock: Arc<HubClock>,
    url: ServerUrl,
    pin: DatabasePin,
    /// Another database that the operator accepts.
    accepted: Option<Uuid>,
    /// The id of the database, for the other nodes.
    id: Arc<OnceLock<u128>>,
    /// The server's version, if it answered at the start.
    version: Option<String>,
    status: watch::Sender<DatabaseStatus>,
    /// Whether this start creates the cluster, and with it an empty registry.
    is_new_cluster: bool,
    /// Whether it is brought up to date only once the node has a cluster.
    is_deferred: bool,
}

impl Database {
    /// Brings the database up to date, if one is configured and answers at once. A node that may found a
    /// cluster leaves existing tables as they are until [`Self::for_node`]: they may be another cluster's.
    ///
    /// # Errors
    /// The database permanently rejects this hub, with a code. If it does not answer, [`Self::monitor`] waits
    /// for it.
    pub(crate) async fn connect(
        context: &NodeContext,
        folder: &DataFolder,
    ) -> Result<Option<Self>, CodedError> {
        let settings = &context.config.postgres;
        let Some(url) = &settings.url else { return Ok(None) };
        let mut database = Self {
            clock: Arc::clone(&context.clock),
            url: url_of(url),
            pin: folder.database_pin(),
            accepted: settings.accept_database,
            id: Arc::clone(&context.database_id),
            version: None,
            is_new_cluster: false,
            is_deferred: false,
            status: watch::Sender::new(DatabaseStatus::Connecting("it was not asked yet".to_owned())),
        };
        if !folder.has_member() && context.config.raft.join.is_empty() {
            let found = database.identify(database.clock.instant() + STARTUP_TIMEOUT).await;
            let found = database.unless_unavailable(found)?;
            if let Some(id) = found.and_then(|found| found.id) {
                // The first id found is kept.
                let _first = database.id.set(id.as_u128());
            }
            database.is_deferred = found.is_none_or(|found| found.id.is_some());
        }
        if !database.is_deferred {
            database.prepare_at_start().await?;
        }
        Ok(Some(database))
    }

    /// Continues once the node has a cluster.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub(crate) async fn for_node(mut self, identity: &Identity) -> Result<Self, CodedError> {
        self.is_new_cluster = identity.founder && !identity.established && identity.recovery.is_none();
        if self.is_deferred {
            self.prepare_at_start().await?;
        }
        Ok(self)
    }

    async fn prepare_at_start(&mut self) -> Result<(), CodedError> {
        let prepared = self.prepare(STARTUP_TIMEOUT).await;
        self.version = self.unless_unavailable(prepared)?;
        Ok(())
    }

    /// Reports a database that may answer later, and returns `None` for it.
    fn unless_unavailable<T>(&self, result: Result<T, PrepareError>) -> Result<Option<T>, CodedError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(PrepareError::Permanent(error)) => Err(error),
            Err(PrepareError::Transient(error)) => {
                warn!(reason = %error, "waiting for the database; until it answers, this node is not ready");
                self.set_status(DatabaseStatus::Connecting(error.to_string()));
                Ok(None)
            }
        }
    }

    pub(crate) const fn url(&self) -> &ServerUrl {
        &self.url
    }

    /// Returns a function that reads the current check for `/readyz`.
    pub(crate) fn readiness(&self) -> impl Fn() -> Check + use<> {
        let status = self.status.subscribe();
        move || status.borrow().check()
    }

    /// Brings the database up to date as soon as it answers, then checks whether it still does. Runs until
    /// the database permanently rejects this hub.
    pub(crate) async fn monitor(mut self, store: Store, copy: ControlCopy) -> Result<(), CodedError> {
        let version = match self.version.take() {
            Some(version) => version,
            None => self.wait_until_prepared().await?,
        };
        if self.is_new_cluster {
            warn_of_earlier_cluster(&store).await;
        }
        loop {
            let status = self.poll(&store, version.clone()).await;
            if store.is_cluster_replaced() {
                let detail = "another cluster has taken over the database: start this node with `--rejoin`, and with \
                              a node of that cluster in `--join`";
                return Err(CodedError::new(code::CLUSTER_REPLACED, detail));
            }
            if let Some(reason) = copy.forbidden_reason() {
                return Err(CodedError::new(code::FOREIGN_CONTROL_STATE, reason));
            }

            self.log_status(&status);
            self.set_status(status);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that the database holds the messages of this node. Changes nothing.
    async fn identify(&self, deadline: Instant) -> Result<DatabaseIdentity, PrepareError> {
        let found = identify(self.url.clone(), deadline).await?;
        self.pin.check(&found, self.accepted).map_err(PrepareError::Permanent)?;
        Ok(found)
    }

    /// Brings the database up to date and marks it as available, if it holds the messages of this node.
    /// Returns the server's version.
    async fn prepare(&self, timeout: Duration) -> Result<String, PrepareError> {
        let deadline = self.clock.instant() + timeout;

        // A refused database must stay as it is, or a dump could not be restored into it.
        let found = self.identify(deadline).await?;

        let prepared = prepare(self.url.clone(), deadline).await?;
        let found = DatabaseIdentity { id: Some(Uuid::from_u128(prepared.id)), copy: prepared.copy, ..found };
        self.pin.bind(&found, self.accepted).map_err(PrepareError::Permanent)?;

        // The first id found is kept.
        let _first = self.id.set(prepared.id);
        info!(
            version = prepared.server,
            migrations_applied = prepared.applied_migrations,
            "the database is up to date"
        );
        self.set_status(DatabaseStatus::Available(prepared.server.clone()));
        Ok(prepared.server)
    }

    async fn poll(&self, store: &Store, version: String) -> DatabaseStatus {
        if let Some(why) = store.write_problem() {
            return DatabaseStatus::WritesBlocked(version, why);
        }
        match self.query_status(store, version).await {
            Ok(status) => status,
            Err(StoreError::Unavailable { reason, retryable: false }) => DatabaseStatus::Refusing(reason),
            Err(error) => DatabaseStatus::Unreachable(error.to_string()),
        }
    }

    async fn query_status(&self, store: &Store, version: String) -> Result<DatabaseStatus, StoreError> {
        if !store.is_writable(self.clock.instant() + PING_TIMEOUT).await? {
            return Ok(DatabaseStatus::ReadOnly(version));
        }

        // The other nodes count first, because the database may share this machine's wrong clock.
        if self.clock.is_isolated() {
            let server_time = store.server_time(self.clock.instant() + PING_TIMEOUT).await?;
            let date = self.clock.moment().date;
            let skew = server_time.since(date).max(date.since(server_time));
            if skew > LeaderClock::TOLERANCE {
                return Ok(DatabaseStatus::ClockSkew(skew));
            }
            self.clock.mark_settled();
        }

        Ok(match store.warning() {
            Some(why) => DatabaseStatus::Warning(version, why),
            None => DatabaseStatus::Available(version),
        })
    }

    async fn wait_until_prepared(&self) -> Result<String, CodedError> {
        loop {
            match self.prepare(PREPARE_TIMEOUT).await {
                Ok(version) => return Ok(version),
                Err(PrepareError::Permanent(error)) => return Err(error),
                Err(PrepareError::Transient(error)) => {
                    if self.set_status(DatabaseStatus::Connecting(error.to_string())) {
                        warn!(reason = %error, "still waiting for the database");
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Logs one line for each change of state, but not for each new reason why the database does not answer.
    fn log_status(&self, status: &DatabaseStatus) {
        let before = self.status.borrow().check().status;
        let check = status.check();
        match (before, check.status) {
            (CheckStatus::Ok | CheckStatus::Degraded, CheckStatus::Failing) => {
                warn!(reason = check.detail, "messages are refused until the database can be used")
            }
            (CheckStatus::Failing, CheckStatus::Ok | CheckStatus::Degraded) => {
                info!(found = check.detail, "messages are accepted again")
            }
            _ => {}
        }
    }

    /// Records the state; returns whether it has changed.
    fn set_status(&self, status: DatabaseStatus) -> bool {
        self.status.send_if_modified(|current| {
            let changed = *current != status;
            if changed {
                *current = status;
            }
            changed
        })
    }
}

/// Without a key, the database has no copy of the control state. A container without a volume then starts as
/// a new cluster each time, while the database keeps the messages.
async fn warn_of_earlier_cluster(store: &Store) {
    match store.backlogs().await {
        Ok(backlogs) if backlogs.is_empty() => {}
        Ok(backlogs) => warn!(
            open_messages = backlogs.iter().map(|(_, backlog)| backlog.depth).sum::<u64>(),
            "the data folder is new, but the database has messages of an earlier cluster: the registry is empty, and open \
             messages wait until their targets register again. To keep the registry, put the data folder on a volume \
             (`-v message-hub:/data`)"
        ),
        Err(error) => warn!(%error, "cannot tell whether the database has messages of an earlier cluster"),
    }
}
