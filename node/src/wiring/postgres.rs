//! PostgreSQL as the message store. The start brings it up to date and waits while it does not answer; from then on it is
//! watched. No raft group is involved.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::control::State;
use hub_core::port::{Check, CheckStatus, Clock};
use hub_node_workers::control_port::log_disk_check;
use hub_node_workers::drained_queue::DrainedQueue;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_node_workers::worker::delivery::Handle;
use hub_raft::Transport;
use hub_storage::postgres::{self, Outbox, Ports, Prepared, Store, TransactionCopies, prepare};
use hub_storage::rabbitmq::Broker;
use secrecy::SecretString;
use tokio::sync::watch;
use tracing::{info, warn};
use uuid::Uuid;

use super::base::{Base, metrics};
use super::message_plane::{Copies, MessagePlane};
use super::rabbitmq;
use crate::coded::CodedError;
use crate::data_folder::{DataFolder, KnownDatabase};
use crate::database::{refused, url_of};

/// How long the start itself waits for the server. After that, the wait continues while the node runs.
const FIRST: Duration = Duration::from_secs(5);
/// Time limit for a later attempt: migrations may take a while.
const ATTEMPT: Duration = Duration::from_secs(600);
/// The pause after a failed attempt, and between two checks of a server that works.
const PAUSE: Duration = Duration::from_secs(1);
/// A server that takes longer than this to answer counts as unavailable.
const ANSWER: Duration = Duration::from_secs(3);

const fn kind(name: &'static str, on_cancel: OnCancel) -> TaskKind {
    TaskKind { name, stage: Stage::Base, on_error: OnError::StopNode, on_cancel }
}

/// The state of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Standing {
    /// It has not answered since the start.
    Waited(String),
    /// It answers; its version.
    Answers(String),
    /// It works, but will soon stop accepting messages; its version, and why.
    Warns(String, &'static str),
    /// It answers, but accepts no writes; its version.
    ReadOnly(String),
    /// It answers, but no message can be written; its version, and why.
    Refuses(String, String),
    /// It has answered before, but no longer does.
    Silent(String),
}

impl Standing {
    fn check(&self) -> Check {
        let (status, detail) = match self {
            Self::Waited(reason) => (CheckStatus::Failing, format!("waiting for PostgreSQL: {reason}")),
            Self::Answers(version) => (CheckStatus::Ok, format!("PostgreSQL {version} answers")),
            Self::Warns(version, why) => (
                CheckStatus::Degraded,
                format!("PostgreSQL {version} answers; in a few days no message can be written: {why}"),
            ),
            Self::Refuses(version, why) => {
                (CheckStatus::Failing, format!("PostgreSQL {version} accepts no messages: {why}"))
            }
            Self::ReadOnly(version) => (
                CheckStatus::Failing,
                format!("PostgreSQL {version} takes no writes: it is a standby, or was made read-only"),
            ),
            Self::Silent(reason) => (CheckStatus::Failing, format!("PostgreSQL does not answer: {reason}")),
        };
        Check { name: "store", status, detail }
    }
}

/// How this node knows the database that holds its messages.
struct Home {
    known: KnownDatabase,
    /// Another database that the operator accepts.
    accepted: Option<Uuid>,
}

impl Home {
    /// Refuses a database that does not hold the messages of this node.
    fn check(&self, found: &Prepared) -> Result<(), CodedError> {
        self.known.check(Uuid::from_u128(found.id), found.copy, self.accepted)
    }
}

/// The database as found at the start.
pub struct Database {
    url: SecretString,
    home: Home,
    /// The server's version, if it answered.
    found: Option<String>,
    standing: watch::Sender<Standing>,
}

/// Brings the database up to date, if one is configured and answers now.
///
/// # Errors
/// The database permanently refuses this hub, with a code. If it does not answer, the wait continues in the background.
pub async fn look(base: &Base, folder: &DataFolder) -> Result<Option<Database>, CodedError> {
    let Some(url) = &base.config.postgres.url else { return Ok(None) };
    let url = url_of(url);
    let home = Home { known: folder.database(), accepted: base.config.postgres.accept_database };
    let standing = watch::Sender::new(Standing::Waited("it was not asked yet".to_owned()));
    let found = first_look(base, &url, &home, &standing).await?;
    Ok(Some(Database { url, home, found, standing }))
}

/// Creates the store and starts its tasks.
///
/// # Errors
/// The broker permanently refuses this hub, with a code.
pub async fn open(
    base: &Base,
    database: Database,
    transport: &Transport,
    state: watch::Receiver<State>,
    slots: &Handle,
) -> Result<MessagePlane, CodedError> {
    let Database { url, home, found, standing } = database;
    let node = transport.node();
    let generation = transport.generation();
    let room = transport.rooms().own();
    let seen = standing.subscribe();
    let copies = Copies {
        breakers: Arc::new(postgres::Copies::new(&url, generation, base.time()).map_err(refused)?),
        transactions: Arc::new(TransactionCopies::new(&url, generation, base.time()).map_err(refused)?),
    };
    let broker = rabbitmq::open(base, node, &state).await?;
    let outlet = broker.as_ref().map(Broker::outlet);
    let ports = Ports {
        node,
        clock: base.time(),
        ids: Arc::clone(&base.ids),
        slots: Arc::new(slots.clone()),
        outbox: outlet.clone().map(|outlet| Arc::new(outlet) as Arc<dyn Outbox>),
        metrics: postgres::Metrics::register(&base.registry).map_err(metrics)?,
    };
    let (service, store) = options(base, url.clone()).build(ports).map_err(refused)?;
    base.tasks.once(kind("message_store", OnCancel::Finish), |tokens| async move {
        Box::pin(service.run(tokens.soft)).await;
        Ok(())
    });
    let id = Arc::clone(&base.database_id);
    let watcher = Watcher { clock: base.time(), url, home, id, store: store.clone(), standing };
    base.tasks.once(kind("database", OnCancel::Drop), |_| async move { Ok(watcher.run(found).await?) });
    let store = Arc::new(store);
    let queue = match broker {
        Some(broker) => rabbitmq::attach(base, broker, &store),
        None => Arc::clone(&store) as _,
    };
    let queue = Arc::new(DrainedQueue::new(queue, node, state));
    let checks = move || {
        let broker = outlet.as_ref().map(rabbitmq::check);
        let disk = log_disk_check(*room.borrow());
        std::iter::once(seen.borrow().check()).chain(broker).chain([disk]).collect()
    };
    Ok(MessagePlane {
        transactions: Arc::clone(&store) as _,
        audit: Arc::clone(&store) as _,
        store,
        queue,
        group: None,
        copies: Some(copies),
        checks: Arc::new(checks),
    })
}

/// The server's version, if it answers now.
async fn first_look(
    base: &Base,
    url: &SecretString,
    home: &Home,
    standing: &watch::Sender<Standing>,
) -> Result<Option<String>, CodedError> {
    match prepare(url, base.clock.instant() + FIRST).await {
        Ok(prepared) => {
            home.check(&prepared)?;
            told(&prepared, &base.database_id);
            standing.send_replace(Standing::Answers(prepared.server.clone()));
            Ok(Some(prepared.server))
        }
        Err(error) if error.is_final() => Err(refused(error)),
        Err(error) => {
            warn!(reason = %error, "waiting for the database; until it answers, this node is not ready");
            standing.send_replace(Standing::Waited(error.to_string()));
            Ok(None)
        }
    }
}

fn options(base: &Base, url: SecretString) -> postgres::Options {
    let mut options = postgres::Options::new(url);
    options.connections = base.config.postgres.connections;
    options.backlog = base.settings.part(|now| now.messages.backlog());
    options
}

fn told(prepared: &Prepared, id: &OnceLock<u128>) {
    // The first id found is kept.
    let _first = id.set(prepared.id);
    info!(version = prepared.server, migrations_applied = prepared.applied, "the database is up to date");
}

/// Brings the database up to date as soon as it answers, then checks whether it still does.
struct Watcher {
    clock: Arc<dyn Clock>,
    url: SecretString,
    home: Home,
    /// The id of the database, for the other nodes.
    id: Arc<OnceLock<u128>>,
    store: Store,
    standing: watch::Sender<Standing>,
}

impl Watcher {
    /// Runs until the database permanently refuses this hub.
    async fn run(self, found: Option<String>) -> Result<(), CodedError> {
        let version = match found {
            Some(version) => version,
            None => self.wait().await?,
        };
        loop {
            tokio::time::sleep(PAUSE).await;
            let now = self.look(version.clone()).await;
            self.tell(&now);
            self.note(now);
        }
    }

    async fn look(&self, version: String) -> Standing {
        if let Some(why) = self.store.trouble() {
            return Standing::Refuses(version, why);
        }
        match self.store.takes_writes(self.clock.instant() + ANSWER).await {
            Ok(true) => match self.store.warning() {
                Some(why) => Standing::Warns(version, why),
                None => Standing::Answers(version),
            },
            Ok(false) => Standing::ReadOnly(version),
            Err(error) => Standing::Silent(error.to_string()),
        }
    }

    async fn wait(&self) -> Result<String, CodedError> {
        loop {
            match prepare(&self.url, self.clock.instant() + ATTEMPT).await {
                Ok(prepared) => {
                    self.home.check(&prepared)?;
                    told(&prepared, &self.id);
                    self.note(Standing::Answers(prepared.server.clone()));
                    return Ok(prepared.server);
                }
                Err(error) if error.is_final() => return Err(refused(error)),
                Err(error) => {
                    if self.note(Standing::Waited(error.to_string())) {
                        warn!(reason = %error, "still waiting for the database");
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Logs one line for each change of state, but not for each new reason why the database does not answer.
    fn tell(&self, now: &Standing) {
        let before = self.standing.borrow().check().status;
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
    fn note(&self, now: Standing) -> bool {
        self.standing.send_if_modified(|known| {
            let news = *known != now;
            if news {
                *known = now;
            }
            news
        })
    }
}
