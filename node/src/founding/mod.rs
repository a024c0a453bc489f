//! A node founds no cluster on a database that has the control state of another one: it would accept revoked
//! tokens, and apply no access rule. It stops, or takes the place of that cluster's only node. `rules`
//! decides; this module acts.

mod rules;

use std::time::Duration;

use hub_core::control::Machine;
use hub_core::port::{Clock as _, CopySource};
use hub_storage::postgres::{StoredCopy, Takeover, TakeoverError};
use tracing::warn;
use uuid::Uuid;

use self::rules::{Obstacle, Step, check_takeover, next_step};
use crate::backup::{COPY_TIMEOUT, decrypt_copy, write_control};
use crate::context::NodeContext;
use crate::data_folder::DataFolder;
use crate::database::{coded_error, url_of};
use crate::error::CodedError;
use crate::identity::Identity;
use crate::startup_server::StartupServer;

/// Time limit for one look at the header of the copy.
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How a node begins that has found no cluster to join.
pub(crate) enum Founding {
    /// With an empty state.
    New,
    /// With the state of a single node that is gone.
    TakeOver(Box<Predecessor>),
}

/// The state that a single node has left in the database.
pub(crate) struct Predecessor {
    database: Takeover,
    copy: StoredCopy,
    machine: Machine,
}

/// Why there is no decision.
enum Undecided {
    /// The database may answer later.
    Unavailable(String),
    Refused(CodedError),
}

impl From<TakeoverError> for Undecided {
    fn from(error: TakeoverError) -> Self {
        match error {
            TakeoverError::Setup(error) if error.is_permanent() => Self::Refused(coded_error(error)),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

/// Decides how the node begins. Waits for the database, however long that takes, and changes nothing.
///
/// # Errors
/// The database belongs to another cluster (`HUB-2043`), or cannot be used.
pub(crate) async fn decide(context: &NodeContext, startup: &StartupServer) -> Result<Founding, CodedError> {
    let Some(url) = &context.config.postgres.url else { return Ok(Founding::New) };
    loop {
        let database = Takeover::new(url_of(url)).map_err(coded_error)?;
        match watch_copy(context, startup, database).await {
            Ok(founding) => return Ok(founding),
            Err(Undecided::Refused(error)) => return Err(error),
            Err(Undecided::Unavailable(reason)) => {
                startup.report_waiting(&format!("waiting for PostgreSQL: {reason}"));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn watch_copy(
    context: &NodeContext,
    startup: &StartupServer,
    database: Takeover,
) -> Result<Founding, Undecided> {
    let clock = &context.clock;
    let mut first_look = None;
    loop {
        let Some(header) = database.header(clock.instant() + LOOK_TIMEOUT).await? else {
            return Ok(Founding::New);
        };
        let (first, since) = *first_look.get_or_insert_with(|| (header, clock.instant()));
        let watched = clock.instant().saturating_duration_since(since);

        let examined = match next_step(&first, &header, watched, context.config.postgres.accept_database) {
            Step::Overwrite => return Ok(Founding::New),
            Step::Examine => examine(context, database).await?,
            Step::Refuse(obstacle) => Err(obstacle),
            Step::Wait => {
                let cluster = header.source.cluster;
                startup.report_waiting(&format!(
                    "the database has the control state of the cluster {cluster}: waiting to see whether that still runs"
                ));
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        return examined.map_err(|obstacle| Undecided::Refused(obstacle.refusal(&header)));
    }
}

/// Reads a silent copy, and checks whether this node may take it over.
async fn examine(
    context: &NodeContext,
    database: Takeover,
) -> Result<Result<Founding, Obstacle>, TakeoverError> {
    let deadline = context.clock.instant() + COPY_TIMEOUT;
    let copy = match database.read(deadline).await {
        Err(TakeoverError::InUse(_)) => return Ok(Err(Obstacle::Running)),
        Err(error @ TakeoverError::Incomplete { .. }) => {
            return Ok(Err(Obstacle::Unreadable(error.to_string())));
        }
        copy => copy?,
    };
    let machine = match decrypt_copy(&copy, &context.config) {
        Ok(machine) => machine,
        Err(error) => return Ok(Err(Obstacle::Unreadable(error.detail))),
    };

    let provenance = database.provenance(machine.state().database.marker, deadline).await?;
    let checked = check_takeover(&copy.header, machine.state().members.len(), provenance);
    Ok(checked.map(|()| Founding::TakeOver(Box::new(Predecessor { database, copy, machine }))))
}

impl Predecessor {
    /// Fences the old node, and writes its state into the folder. Returns the identity that goes with it.
    /// Until that is saved, the next start begins again: the claim leaves the content of the copy as it is.
    ///
    /// # Errors
    /// The old node or another new one has written the copy meanwhile (`HUB-2043`), or the database or the
    /// disk fails.
    pub(crate) async fn take_over(
        self,
        context: &NodeContext,
        folder: &DataFolder,
        fresh: &Identity,
    ) -> Result<Identity, CodedError> {
        let Self { database, copy, machine } = self;
        let source = copy.header.source;
        let (cluster, generation) = (context.random(), source.generation + 1);

        let claimed = CopySource { cluster: Uuid::from_u128(cluster), generation, ..source };
        match database.claim(&copy, claimed, context.clock.instant() + COPY_TIMEOUT).await {
            Err(TakeoverError::InUse(_)) => return Err(Obstacle::Running.refusal(&copy.header)),
            claim => claim?,
        }

        let (machine, node) = machine.taken_over(cluster, fresh.incarnation());
        folder.create_folders()?;
        write_control(folder, machine, node, source).await?;
        warn!(
            previous = %source.cluster,
            as_of = %copy.header.written_at,
            "the data folder is empty, so this node goes on with the control state in the database. To start without this \
             wait, also after a failover of the database, put the folder on a volume (`-v message-hub:/data`)"
        );
        Ok(fresh.admitted(cluster, node, generation).established())
    }
}
