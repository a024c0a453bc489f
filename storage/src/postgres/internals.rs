//! What `tests/servers` needs of this module's private parts: the statements whose plans it checks, and the
//! pool.

use std::error::Error;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hub_core::message::Filter;
use secrecy::SecretString;

use super::accept::dedup;
use super::commands::statements as commands;
use super::connector::Connector;
use super::error::{execute_command, with_deadline};
use super::floors::Floors;
use super::pool::Pool;
use super::session::{self, Purpose};
use super::store::Store;
use super::{
    archive, backfills, backlog, blocked_keys, broker_rows, claim, consumers, dead_letter_groups,
    dead_letter_retention, erasure, expedite, held, key_locks, list, load, old_snapshot, planned_claim,
    promoter, queue_reader, record, retention, settle, sweep, unpublished,
};
use crate::listing::{ScanState, plan_scans};
use crate::suite::RealClock;

/// Sums the backlogs of all targets.
pub const SUM_BACKLOGS: &str = backlog::SUM_ALL;
/// By how many transactions vacuum is held back.
pub const VACUUM_LAG: &str = old_snapshot::VACUUM_LAG;
/// Describes what holds it back.
pub const OLDEST_SNAPSHOT: &str = old_snapshot::OLDEST_SNAPSHOT;

/// The `SET` statements with which a session of the store begins.
#[must_use]
pub fn session_settings() -> String {
    session::dedicated_settings()
}

/// The statements that read large tables, each with a name.
#[must_use]
pub fn statements() -> [(&'static str, &'static str); 67] {
    static PROMOTE: LazyLock<String> = LazyLock::new(|| promoter::statement(None, &Floors::default()));
    [
        ("promote", PROMOTE.as_str()),
        ("extend all leases", claim::EXTEND_LEASES),
        ("exhausted", consumers::EXHAUSTED.as_str()),
        ("unlock", key_locks::UNLOCK),
        ("blocked keys", blocked_keys::LIST),
        ("ack", consumers::ACK),
        ("extend", settle::EXTEND),
        ("list a key", list::SELECT_KEY),
        ("claim", claim::CLAIM.as_str()),
        ("untried", claim::UNTRIED),
        ("expire leases", claim::EXPIRE_CLAIMS),
        ("due", claim::DUE.as_str()),
        ("first waiting", old_snapshot::FIRST_WAITING.as_str()),
        ("claim by id", claim::CLAIM_BY_ID.as_str()),
        ("take parked", broker_rows::TAKE_PARKED.as_str()),
        ("take overdue", broker_rows::TAKE_OVERDUE),
        ("pending publishes", broker_rows::PENDING_PUBLISHES),
        ("parked", broker_rows::TARGETS_WITH_PARKED.as_str()),
        ("park", unpublished::PARK),
        ("finish", settle::FINISH.as_str()),
        ("requeue", settle::REQUEUE.as_str()),
        ("expedite", expedite::EXPEDITE),
        ("ended targets", sweep::TARGETS_WITH_EXPIRED),
        ("expire waiting", sweep::EXPIRE_WAITING),
        ("next end", sweep::NEXT_EXPIRY),
        ("prune delivered", retention::PRUNE_DELIVERED),
        ("prune undelivered", retention::PRUNE_UNDELIVERED),
        ("old keys", sweep::PRUNE_KEYS),
        ("already settled", settle::ALREADY_SETTLED),
        ("with attempts", record::SELECT_WITH_ATTEMPTS.as_str()),
        ("many", record::SELECT_MANY.as_str()),
        ("find existing", dedup::FIND_EXISTING),
        ("keys", dedup::FIND_KEYS),
        ("lock idle", commands::LOCK_IDLE),
        ("lock deliveries", commands::LOCK_DELIVERIES),
        ("lock messages", commands::LOCK_MESSAGES),
        ("expire given leases", commands::EXPIRE_CLAIMS),
        ("cancel", commands::CANCEL),
        ("replay", commands::REPLAY),
        ("discard", commands::DISCARD),
        ("ack a dead letter", commands::ACK_DEAD_LETTER),
        ("dead groups", dead_letter_groups::GROUP_ALL),
        ("dead groups of one", dead_letter_groups::GROUP_FOR_TARGET),
        ("dead letter sizes", dead_letter_retention::SELECT_SIZES),
        ("drop old dead letters", dead_letter_retention::DROP_OLDER),
        ("count due", queue_reader::COUNT_DUE.as_str()),
        ("sum scheduled", queue_reader::SUM_SCHEDULED.as_str()),
        ("subtract unscheduled", queue_reader::SUBTRACT_UNSCHEDULED.as_str()),
        ("list heads", queue_reader::LIST_HEADS.as_str()),
        ("count flows", queue_reader::COUNT_FLOWS.as_str()),
        ("pick shares", planned_claim::PICK_SHARES.as_str()),
        ("count leases", planned_claim::COUNT_CLAIMS),
        ("untried in a flow", planned_claim::UNTRIED_IN_FLOW),
        ("pick", queue_reader::PICK.as_str()),
        ("sizes", list::SELECT_SIZES),
        ("loads", load::TARGET_LOADS.as_str()),
        ("end a hold", held::END_HOLD),
        ("summaries", record::SELECT_SUMMARIES),
        ("held", held::SELECT_HELD.as_str()),
        ("expire held", sweep::EXPIRE_HELD),
        ("archived", archive::SELECT),
        ("prune archive", archive::PRUNE),
        ("list archive", archive::LIST),
        ("erase", erasure::ERASE),
        ("last attempts", record::SELECT_LAST_ATTEMPTS.as_str()),
        ("record copies", backfills::RECORD_COPIES),
        ("held copies", backfills::SELECT_COPIES),
    ]
}

/// The statements that must find messages by their primary key.
#[must_use]
pub fn primary_key_lookups() -> [&'static str; 4] {
    [claim::CLAIM.as_str(), settle::FINISH.as_str(), consumers::ACK, record::SELECT_SUMMARIES]
}

/// Statements, each with the index that it has to use.
#[must_use]
pub fn statements_with_indexes() -> Vec<(String, &'static str)> {
    vec![
        (backlog::SUM_ONE.to_owned(), "deliveries_waiting"),
        (dead_letter_groups::GROUP_ALL.to_owned(), "endings_status"),
        (dead_letter_groups::HAS_MORE.to_owned(), "endings_status"),
        (dead_letter_groups::GROUP_FOR_TARGET.to_owned(), "endings_dead"),
        (dead_letter_groups::HAS_MORE_FOR_TARGET.to_owned(), "endings_dead"),
        (dead_letter_retention::SELECT_SIZES.to_owned(), "endings_dead"),
        (dead_letter_retention::DROP_OLDER.to_owned(), "endings_status"),
        (key_locks::EXPIRE.to_owned(), "key_locks_end"),
        (blocked_keys::COUNT.to_owned(), "deliveries_head"),
        (queue_reader::COUNT_DUE.clone(), "deliveries_due"),
        (queue_reader::SUM_SCHEDULED.clone(), "deliveries_due"),
        (queue_reader::SUBTRACT_UNSCHEDULED.clone(), "deliveries_due"),
        (queue_reader::COUNT_FLOWS.clone(), "deliveries_due"),
        (queue_reader::LIST_HEADS.clone(), "deliveries_flow"),
        (planned_claim::PICK_SHARES.clone(), "deliveries_flow"),
        (planned_claim::UNTRIED_IN_FLOW.to_owned(), "deliveries_flow"),
        (planned_claim::COUNT_CLAIMS.to_owned(), "deliveries_lease"),
        (queue_reader::PICK.clone(), "deliveries_due"),
        (claim::UNTRIED.to_owned(), "deliveries_due"),
        (promoter::statement(None, &Floors::default()), "deliveries_head"),
        (promoter::statement(None, &Floors::default()), "deliveries_behind"),
        (settle::FINISH.clone(), "deliveries_behind"),
    ]
}

/// The floors at which the scans of this store begin, as its statements take them.
#[must_use]
pub fn floors(store: &Store) -> Option<serde_json::Value> {
    store.inner().floors.to_json()
}

/// The floor at which its scans of the claims begin.
#[must_use]
pub fn claim_floor(store: &Store) -> i64 {
    store.inner().expiry_scanner.floor()
}

/// The floor at which its promoter begins.
#[must_use]
pub fn first_mark(store: &Store) -> i64 {
    store.inner().floors.first_mark()
}

/// The statements that read the first page of a list.
#[must_use]
pub fn list_statements(filter: &Filter) -> Vec<String> {
    let state = ScanState::new(filter, None, 50);
    plan_scans(filter)
        .iter()
        .map(|scan| list::query(scan, filter, &state).sql().as_str().to_owned())
        .collect()
}

/// The store's pool, for statements that return one text.
pub struct TestPool(Pool);

impl TestPool {
    /// A pool that has no connection yet.
    pub fn new(url: &SecretString, max_connections: u32) -> Result<Self, Box<dyn Error>> {
        Ok(Self(Pool::new(Connector::new(url)?, max_connections, Arc::new(RealClock))))
    }

    /// Runs it on a connection for new messages.
    pub async fn accept(&self, statement: &'static str) -> Result<String, Box<dyn Error>> {
        self.query(Purpose::Accept, statement).await
    }

    /// Runs it on a connection for reads.
    pub async fn read(&self, statement: &'static str) -> Result<String, Box<dyn Error>> {
        self.query(Purpose::Read, statement).await
    }

    /// Runs it on a connection for other work.
    pub async fn work(&self, statement: &'static str) -> Result<String, Box<dyn Error>> {
        self.query(Purpose::Work, statement).await
    }

    async fn query(&self, purpose: Purpose, statement: &'static str) -> Result<String, Box<dyn Error>> {
        let deadline = self.0.now() + Duration::from_secs(60);
        let mut pooled = self.0.get(purpose, None, deadline, None).await?;
        let query = sqlx::query_scalar(statement).fetch_one(&mut pooled.connection);
        let text = with_deadline("a test", deadline, query).await?;

        execute_command(&mut pooled.connection, "a test", deadline, "COMMIT").await?;
        self.0.release(pooled);
        Ok(text)
    }
}
