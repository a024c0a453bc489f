//! The insert statement, which takes rows as columns.

use std::borrow::Cow;
use std::collections::HashSet;
use std::time::Instant;

use hub_core::message::HoldKind;
use hub_core::time::Timestamp;
use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::PendingRow;
use crate::postgres::error::{PgError, with_deadline};
use crate::postgres::{Ports, clock_offset, row, text};

const INSERT: &str = include_str!("../sql/insert.sql");

/// The columns of `insert.sql`, in the same order.
#[derive(Default)]
struct Columns<'a> {
    ids: Vec<Uuid>,
    senders: Vec<&'a str>,
    targets: Vec<&'a str>,
    types: Vec<&'a str>,
    contents: Vec<&'a str>,
    metadata: Vec<Option<&'a str>>,
    odd: Vec<bool>,
    correlations: Vec<Option<Cow<'a, str>>>,
    traces: Vec<Option<&'a str>>,
    priorities: Vec<i16>,
    retries: Vec<Option<i16>>,
    created: Vec<i64>,
    deliver: Vec<Option<i64>>,
    expires: Vec<Option<i64>>,
    too_old: Vec<i64>,
    callers: Vec<Option<Cow<'a, str>>>,
    keys: Vec<Option<Cow<'a, str>>>,
    fingerprints: Vec<Option<Vec<u8>>>,
    leases: Vec<Option<i64>>,
    publishes: Vec<Option<i64>>,
    transactions: Vec<Option<Uuid>>,
    paths: Vec<Option<&'a str>>,
    checks: Vec<Option<i64>>,
    ahead: Vec<Option<i64>>,
}

impl<'a> Columns<'a> {
    fn push(&mut self, one: &'a PendingRow) {
        let message = &one.message;
        let key = message.idempotency.as_ref();
        self.ids.push(message.id.0);
        self.senders.push(message.sender.as_str());
        self.targets.push(message.target.as_str());
        self.types.push(&message.message_type);
        self.contents.push(&message.content);
        self.metadata.push(message.metadata.as_deref());
        self.odd.push(message.metadata.as_deref().is_some_and(text::may_be_invalid_jsonb));
        self.correlations.push(message.correlation_id.as_deref().map(text::escape));
        self.traces.push(message.traceparent.as_deref());
        self.priorities.push(message.priority.get().into());
        self.retries.push(message.max_retries.map(i16::from));
        self.created.push(message.created_at.as_millis());
        self.deliver.push(message.deliver_at.map(Timestamp::as_millis));
        self.expires.push(message.expires_at.map(Timestamp::as_millis));
        self.too_old.push(message.too_old_at.as_millis());
        self.callers.push(key.map(|key| text::escape(&key.caller)));
        self.keys.push(key.map(|key| text::escape(&key.key)));
        self.fingerprints.push(key.map(|key| key.fingerprint.0.to_vec()));
        self.leases.push(one.lease.map(row::millis));
        self.publishes.push(one.publish_grace.map(row::millis));
        let (transaction, check) = match &message.hold {
            Some(HoldKind::Transaction(id)) => (Some(id.0), None),
            Some(HoldKind::Sender { path, check_at }) => (None, Some((&**path, check_at.as_millis()))),
            None => (None, None),
        };
        self.transactions.push(transaction);
        self.paths.push(check.map(|(path, _)| path));
        self.checks.push(check.map(|(_, at)| at));
        self.ahead.push(one.head_start.map(row::millis));
    }
}

/// Inserts rows and updates the counters in part `part`. Returns the ids that were new.
pub(super) async fn insert(
    connection: &mut PgConnection,
    rows: impl Iterator<Item = &PendingRow>,
    ports: &Ports,
    part: i64,
    deadline: Instant,
) -> Result<HashSet<Uuid>, PgError> {
    let mut columns = Columns::default();
    rows.for_each(|row| columns.push(row));
    let now = ports.clock.moment();
    let query = sqlx::query(INSERT)
        .bind(columns.ids)
        .bind(columns.senders)
        .bind(columns.targets)
        .bind(columns.types)
        .bind(columns.contents)
        .bind(columns.metadata)
        .bind(columns.odd)
        .bind(columns.correlations)
        .bind(columns.traces)
        .bind(columns.priorities)
        .bind(columns.retries)
        .bind(columns.created)
        .bind(columns.deliver)
        .bind(columns.expires)
        .bind(columns.too_old)
        .bind(columns.callers)
        .bind(columns.keys)
        .bind(columns.fingerprints)
        .bind(columns.leases)
        .bind(columns.publishes)
        .bind(columns.transactions)
        .bind(columns.paths)
        .bind(columns.checks)
        .bind(ports.node.0.cast_signed())
        .bind(part)
        .bind(columns.ahead)
        .bind(now.date.as_millis())
        .bind(clock_offset::cluster_lead(now));
    let rows = with_deadline("writing messages", deadline, query.fetch_all(connection)).await?;
    rows.iter().map(|found| row::get(found, 0)).collect()
}
