//! Opens connections to the hub's current database: chooses among the hosts of the URL, and verifies the
//! server.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hub_core::control::Marker;
use hub_core::port::ControlReader;
use hub_tls::certificate_hint;
use parking_lot::Mutex;
use secrecy::ExposeSecret as _;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, Row as _};
use uuid::Uuid;

use super::database_url::{DatabaseUrl, SessionTarget};
use super::pool::CONNECT_TIMEOUT;
use super::server_state::{ServerState, WrongServer};
use super::session::{Isolation, Purpose, ServerId, begin_with_settings};
use super::setup::{ADVANCE_SEQUENCES, SetupError};
use super::timeline::Timeline;
use crate::ServerUrl;

/// `pg_hba.conf` admits no such connection.
const NOT_ADMITTED_CODE: &str = "28000";
/// The head start of the host that was chosen last. A dead one delays a connection by only this time.
const HEAD_START: Duration = Duration::from_millis(500);
/// Once an acceptable host has responded, a more current one has this long to do so.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

/// Clones share what they learn.
#[derive(Clone)]
pub(crate) struct Connector {
    source: ServerUrl,
    application_name: &'static str,
    control: Option<Arc<dyn ControlReader>>,
    /// The database that an operator accepts even on a former primary.
    accepted: Option<Uuid>,
    accepts_loss: bool,
    state: Arc<Mutex<State>>,
}

struct State {
    url: Arc<DatabaseUrl>,
    /// The index of the host that was chosen last.
    chosen: Option<usize>,
    /// The last server that had the cluster's marker.
    current: Option<ServerState>,
    /// Whether another cluster has taken over the database.
    is_replaced: bool,
}

/// A host that has accepted a login.
struct Candidate {
    index: usize,
    connection: PgConnection,
    server: ServerState,
}

impl Connector {
    pub(crate) fn new(source: impl Into<ServerUrl>) -> Result<Self, SetupError> {
        let source = source.into();
        let url = DatabaseUrl::parse(source.get().expose_secret()).map_err(SetupError::Url)?;
        let state = Arc::new(Mutex::new(State {
            url: Arc::new(url),
            chosen: None,
            current: None,
            is_replaced: false,
        }));
        Ok(Self {
            source,
            application_name: "message-hub",
            control: None,
            accepted: None,
            accepts_loss: false,
            state,
        })
    }

    pub(crate) fn with_application_name(self, application_name: &'static str) -> Self {
        Self { application_name, ..self }
    }

    /// Demands the newest marker of this control state.
    pub(super) fn with_control(
        self,
        control: Option<Arc<dyn ControlReader>>,
        accepted: Option<Uuid>,
    ) -> Self {
        Self { control, accepted, ..self }
    }

    /// A connector that also takes a server that has lost writes, if no host has them.
    pub(super) fn accepting_loss(&self) -> Self {
        Self { accepts_loss: true, ..self.clone() }
    }

    pub(crate) fn ignored_parameters(&self) -> Vec<String> {
        self.state.lock().url.ignored_parameters().to_vec()
    }

    /// Hosts and ports, for errors.
    pub(super) fn addresses(&self) -> String {
        self.state.lock().url.servers.iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// The marker that a server must have.
    pub(super) fn marker(&self) -> Option<Marker> {
        self.control.as_ref()?.marker()
    }

    /// The cluster that a server must not have fenced.
    pub(super) fn cluster(&self) -> Option<Uuid> {
        self.control.as_ref()?.cluster()
    }

    pub(super) fn mark_replaced(&self) {
        self.state.lock().is_replaced = true;
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.state.lock().is_replaced
    }

    /// The timeline of the last server that had the cluster's marker.
    pub(super) fn timeline(&self) -> Option<Timeline> {
        self.state.lock().current.as_ref()?.timeline
    }

    /// Connects to the most current host. Whether that is current enough is for [`Self::verify`] to say.
    pub(super) async fn connect(&self) -> sqlx::Result<PgConnection> {
        let connected = Box::pin(self.connect_once()).await;

        if connected.as_ref().is_err_and(is_refused_login)
            && let Some(url) = self.source.reload(|url| DatabaseUrl::parse(url).ok()).await
        {
            self.state.lock().url = Arc::new(url);
            return Box::pin(self.connect_once()).await;
        }
        connected
    }

    /// Fails unless the connection leads to a server with this marker. Returns that server.
    pub(super) async fn verify(
        &self,
        connection: &mut PgConnection,
        marker: Marker,
    ) -> sqlx::Result<ServerId> {
        // Outside a transaction, a pooler could send each statement to another server.
        let begin = begin_with_settings(Isolation::ReadCommitted, Purpose::Work);
        let mut transaction = connection.begin_with(AssertSqlSafe(begin)).await?;

        let current = self.state.lock().current.clone();
        let server =
            ServerState::read(&mut transaction, Some(marker), self.cluster(), current.as_ref()).await?;
        if server.has_fenced {
            self.mark_replaced();
        }
        match server.check(marker, current.as_ref()) {
            Ok(()) => {}
            Err(WrongServer::Behind) if self.accepts_loss => {}
            Err(WrongServer::FormerPrimary(id)) if self.accepts_loss && self.accepted == Some(id) => {}
            Err(wrong) => return Err(sqlx::Error::InvalidArgument(wrong.to_string())),
        }

        // The database may have moved while this node was running.
        let id = server.id;
        let has_moved =
            server.has_marker && !server.is_standby && current.is_none_or(|current| current.id != id);
        if has_moved {
            transaction.execute(ADVANCE_SEQUENCES).await?;
        }
        transaction.commit().await?;

        if has_moved {
            self.state.lock().current = Some(server);
        }
        Ok(id)
    }

    async fn connect_once(&self) -> sqlx::Result<PgConnection> {
        let url = Arc::clone(&self.state.lock().url);
        if let [server] = &url.servers[..] {
            return with_host_timeout(&url, connect_to(&url, server, self.application_name)).await;
        }

        let best = self.choose_host(&url).await;
        self.state.lock().chosen =
            best.as_ref().ok().filter(|best| best.server.has_marker).map(|best| best.index);
        best.map(|best| best.connection)
    }

    /// Stays with the host that was chosen last while that has the marker. Otherwise, compares all that
    /// respond.
    async fn choose_host(&self, url: &DatabaseUrl) -> sqlx::Result<Candidate> {
        let chosen = self.state.lock().chosen;
        let mut attempts = FuturesUnordered::new();
        for (index, host) in url.servers.iter().enumerate() {
            attempts.push(async move {
                if chosen.is_some_and(|chosen| chosen != index) {
                    tokio::time::sleep(HEAD_START).await;
                }
                (host, with_host_timeout(url, self.examine(url, index, host)).await)
            });
        }

        let mut candidates = Vec::new();
        let mut refusal = None;
        let mut reasons = Vec::new();
        let mut timeout = Duration::MAX;
        while let Ok(Some((host, attempt))) = tokio::time::timeout(timeout, attempts.next()).await {
            match attempt {
                Ok(candidate) if candidate.server.has_marker && Some(candidate.index) == chosen => {
                    return Ok(candidate);
                }
                Ok(candidate) => {
                    if candidate.server.has_marker {
                        timeout = COMPARISON_TIMEOUT;
                    }
                    candidates.push(candidate);
                }
                Err(error @ sqlx::Error::Database(_)) => refusal = refusal.or(Some(error)),
                Err(error) => reasons.push(format!("{}: {error}", address(host))),
            }
        }
        reasons.sort();

        let best = candidates
            .into_iter()
            .max_by_key(|candidate| (candidate.server.rank(), Reverse(candidate.index)));
        match (best, refusal) {
            // An old primary still takes the password from before a rotation.
            (Some(best), Some(refusal)) if !best.server.has_marker && is_refused_login(&refusal) => {
                Err(refusal)
            }
            (Some(best), _) => Ok(best),
            // Callers act on the code of a refusal, such as a wrong password or a full server.
            (None, Some(refusal)) => Err(refusal),
            (None, None) => Err(io::Error::other(reasons.join("; ")).into()),
        }
    }

    async fn examine(
        &self,
        url: &DatabaseUrl,
        index: usize,
        host: &PgConnectOptions,
    ) -> sqlx::Result<Candidate> {
        let mut connection = connect_to(url, host, self.application_name).await?;
        let server = ServerState::read(&mut connection, self.marker(), self.cluster(), None).await?;
        Ok(Candidate { index, connection, server })
    }
}

/// PgBouncer reports a wrong password as a protocol violation.
fn is_refused_login(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| code.starts_with("28") || code == "08P01")
}

/// The caller's deadline may allow for long migrations. A login that hangs must not use that time.
async fn with_host_timeout<T>(
    url: &DatabaseUrl,
    login: impl Future<Output = sqlx::Result<T>>,
) -> sqlx::Result<T> {
    tokio::time::timeout(url.host_timeout.unwrap_or(CONNECT_TIMEOUT), login).await.map_err(io::Error::from)?
}

async fn connect_to(
    url: &DatabaseUrl,
    host: &PgConnectOptions,
    application_name: &str,
) -> sqlx::Result<PgConnection> {
    let mut connection = Box::pin(log_in(url, host.clone().application_name(application_name))).await?;
    check_target(&mut connection, url.target).await?;
    Ok(connection)
}

async fn log_in(url: &DatabaseUrl, options: PgConnectOptions) -> sqlx::Result<PgConnection> {
    let options = url.tls.apply(options).await;
    let options = options.map_err(|reason| sqlx::Error::Configuration(reason.into()))?;
    let connected = match PgConnection::connect_with(&options).await {
        // With `allow`, sqlx never encrypts. libpq does if the server insists.
        Err(sqlx::Error::Database(refusal))
            if matches!(url.tls.mode, PgSslMode::Allow)
                && refusal.code().as_deref() == Some(NOT_ADMITTED_CODE) =>
        {
            PgConnection::connect_with(&options.ssl_mode(PgSslMode::Prefer)).await
        }
        connected => connected,
    };
    connected.map_err(|error| match certificate_hint(&error.to_string()) {
        Some(advice) => sqlx::Error::Tls(advice.into()),
        None => error,
    })
}

async fn check_target(connection: &mut PgConnection, target: SessionTarget) -> sqlx::Result<()> {
    let (is_unacceptable, reason) = match target {
        SessionTarget::Any => return Ok(()),
        SessionTarget::Primary => ("SELECT pg_is_in_recovery()", "the server is a standby"),
        SessionTarget::ReadWrite => {
            ("SELECT current_setting('transaction_read_only') = 'on'", "the server is read-only")
        }
    };
    if connection.fetch_one(is_unacceptable).await?.try_get(0)? {
        return Err(sqlx::Error::InvalidArgument(reason.to_owned()));
    }
    Ok(())
}

fn address(server: &PgConnectOptions) -> String {
    let port = server.get_port();
    match (server.get_socket(), server.get_host()) {
        (Some(folder), _) => format!("{}:{port}", folder.display()),
        (None, host) if host.contains(':') => format!("[{host}]:{port}"),
        (None, host) => format!("{host}:{port}"),
    }
}
