//! Rows as the state machine holds them in memory, those of messages and of idempotency keys, and how they are read from the
//! database.

use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::AttemptOutcome;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Attempt, Fingerprint, NewMessage, Priority, Status};
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{Decode, Row, Sqlite, Type};
use uuid::Uuid;

use super::error::DbError;

/// The columns of an open message `d`, in the order that [`DeliveryRow::read`] expects.
macro_rules! open_columns {
    () => {
        "d.id, d.seq, d.target, d.priority, d.status, d.created_at, d.due, d.expires_at, d.too_old_at, d.attempt, \
         d.retry_count, d.may_have_arrived, d.owner, d.term, d.claimed_at, d.lease_end, d.error_message, d.checksum, \
         d.bytes"
    };
}
pub(super) use open_columns;

/// The owner of a claim, and its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) owner: NodeId,
    pub(super) term: u64,
    pub(super) claimed_at: Timestamp,
    pub(super) lease_end: Timestamp,
}

/// The error message of an attempt whose node did not report the outcome.
pub(super) const UNREPORTED_ERROR: &str = "the node that made the attempt did not report how it ended";

impl Lease {
    /// The record of this claim's attempt if its outcome is unknown.
    pub(super) fn unreported_attempt(&self, number: u32) -> Attempt {
        Attempt {
            number,
            node: self.owner,
            instance: None,
            started_at: self.claimed_at,
            duration_ms: u32::try_from(self.lease_end.since(self.claimed_at).as_millis()).unwrap_or(u32::MAX),
            outcome: AttemptOutcome::NoAnswer,
            http_status: None,
            error_class: Some("lease_expired".into()),
            response: None,
        }
    }
}

/// An open message: its row in `deliveries`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeliveryRow {
    pub(super) id: MessageId,
    pub(super) seq: i64,
    pub(super) target: ServiceName,
    pub(super) priority: Priority,
    pub(super) status: Status,
    pub(super) created_at: Timestamp,
    pub(super) due: Timestamp,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) too_old_at: Timestamp,
    /// Number of the last claimed attempt.
    pub(super) attempt: u32,
    pub(super) retry_count: u32,
    pub(super) may_have_arrived: bool,
    pub(super) lease: Option<Lease>,
    pub(super) error: Option<Arc<str>>,
    /// Its size in its target's backlog.
    pub(super) bytes: u64,
}

impl DeliveryRow {
    /// When the message ends if it is still waiting then.
    pub(super) fn ends_at(&self) -> Timestamp {
        self.expires_at.map_or(self.too_old_at, |expires| expires.min(self.too_old_at))
    }

    /// The checksum over everything that decides what happens to the message; its size does not.
    pub(super) fn checksum(&self) -> u32 {
        let mut sum = Checksum::new();
        sum.bytes(self.id.0.as_bytes()).int(self.seq).text(self.target.as_str());
        sum.int(self.priority.get().into()).text(self.status.as_str());
        sum.int(self.created_at.as_millis()).int(self.due.as_millis());
        sum.option(self.expires_at.map(Timestamp::as_millis)).int(self.too_old_at.as_millis());
        sum.int(self.attempt.into()).int(self.retry_count.into()).int(self.may_have_arrived.into());
        if let Some(lease) = &self.lease {
            sum.int(lease.owner.0.cast_signed()).int(lease.term.cast_signed());
            sum.int(lease.claimed_at.as_millis()).int(lease.lease_end.as_millis());
        }
        sum.text(self.error.as_deref().unwrap_or_default());
        sum.0
    }

    /// Reads an open message from the columns `open_columns!`, which start at `at`; `None` if an outer join found nothing.
    pub(super) fn read(row: &SqliteRow, at: usize) -> Result<Option<Self>, DbError> {
        let Some(id) = get::<Option<&[u8]>>(row, at, "id")? else { return Ok(None) };
        let id = message_id(id)?;
        let owner: Option<i64> = get(row, at + 12, "owner")?;
        let lease = match owner {
            Some(owner) => Some(Lease {
                owner: NodeId(owner.cast_unsigned()),
                term: get::<i64>(row, at + 13, "term")?.cast_unsigned(),
                claimed_at: time(row, at + 14, "claimed_at")?,
                lease_end: time(row, at + 15, "lease_end")?,
            }),
            None => None,
        };
        let delivery = Self {
            id,
            seq: get(row, at + 1, "seq")?,
            target: service(row, at + 2, "target")?,
            priority: priority(row, at + 3)?,
            status: status(row, at + 4)?,
            created_at: time(row, at + 5, "created_at")?,
            due: time(row, at + 6, "due")?,
            expires_at: optional_time(row, at + 7, "expires_at")?,
            too_old_at: time(row, at + 8, "too_old_at")?,
            attempt: get(row, at + 9, "attempt")?,
            retry_count: get(row, at + 10, "retry_count")?,
            may_have_arrived: get(row, at + 11, "may_have_arrived")?,
            lease,
            error: text(row, at + 16, "error_message")?,
            bytes: get::<i64>(row, at + 18, "bytes")?.cast_unsigned(),
        };
        if i64::from(delivery.checksum()) != get::<i64>(row, at + 17, "checksum")? {
            return Err(DbError::Corrupt(format!(
                "the record of waiting message {id} does not match its checksum (on a lone node, `message-hub cluster recover` \
                 repairs it)"
            )));
        }
        Ok(Some(delivery))
    }
}

/// The checksum over the sender's part of a message. It is verified when the message is read for delivery or display.
pub(super) fn content_checksum(message: &NewMessage) -> u32 {
    envelope_checksum(
        &[message.sender.as_str(), message.target.as_str(), &message.message_type, &message.content],
        message.metadata.as_deref(),
        message.traceparent.as_deref(),
        message.id,
        message.created_at,
    )
}

/// Like [`content_checksum`], but takes the parts.
pub(super) fn envelope_checksum(
    texts: &[&str],
    metadata: Option<&str>,
    traceparent: Option<&str>,
    id: MessageId,
    created_at: Timestamp,
) -> u32 {
    let mut sum = Checksum::new();
    sum.bytes(id.0.as_bytes()).int(created_at.as_millis());
    for text in texts {
        sum.text(text);
    }
    sum.text(metadata.unwrap_or_default()).text(traceparent.unwrap_or_default());
    sum.0
}

/// A running CRC32C over fields, each with its length.
pub(super) struct Checksum(pub(super) u32);

impl Checksum {
    pub(super) fn new() -> Self {
        Self(0)
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0 = crc32c::crc32c_append(self.0, bytes);
        self
    }

    pub(super) fn int(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn option(&mut self, value: Option<i64>) -> &mut Self {
        match value {
            Some(value) => self.bytes(&[1]).int(value),
            None => self.bytes(&[0]),
        }
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        self.int(i64::try_from(text.len()).unwrap_or(i64::MAX)).bytes(text.as_bytes())
    }
}

/// Converts an id for binding to a statement.
pub(super) fn blob(id: MessageId) -> Vec<u8> {
    id.0.as_bytes().to_vec()
}

/// Reads one column. A value of the wrong type counts as damage, not as a failure to retry.
pub(super) fn get<'r, T>(row: &'r SqliteRow, column: usize, name: &'static str) -> Result<T, DbError>
where
    T: Decode<'r, Sqlite> + Type<Sqlite>,
{
    row.try_get(column).map_err(DbError::column(name))
}

pub(super) fn time(row: &SqliteRow, column: usize, name: &'static str) -> Result<Timestamp, DbError> {
    get(row, column, name).map(Timestamp::from_millis)
}

pub(super) fn optional_time(
    row: &SqliteRow,
    column: usize,
    name: &'static str,
) -> Result<Option<Timestamp>, DbError> {
    Ok(get::<Option<i64>>(row, column, name)?.map(Timestamp::from_millis))
}

pub(super) fn text(row: &SqliteRow, column: usize, name: &'static str) -> Result<Option<Arc<str>>, DbError> {
    Ok(get::<Option<&str>>(row, column, name)?.map(Arc::from))
}

pub(super) fn service(row: &SqliteRow, column: usize, name: &'static str) -> Result<ServiceName, DbError> {
    let text: &str = get(row, column, name)?;
    text.parse().map_err(|error| DbError::Corrupt(format!("column {name}: {text:?} {error}")))
}

pub(super) fn status(row: &SqliteRow, column: usize) -> Result<Status, DbError> {
    let text: &str = get(row, column, "status")?;
    text.parse().map_err(|error| DbError::Corrupt(format!("column status: {text:?} {error}")))
}

pub(super) fn priority(row: &SqliteRow, column: usize) -> Result<Priority, DbError> {
    let value: u8 = get(row, column, "priority")?;
    Priority::new(value).ok_or_else(|| DbError::Corrupt(format!("column priority: {value}")))
}

pub(super) fn message_id(bytes: &[u8]) -> Result<MessageId, DbError> {
    Uuid::from_slice(bytes)
        .map(MessageId)
        .map_err(|_| DbError::Corrupt(format!("an id of {} bytes", bytes.len())))
}

/// The smallest possible id for this time: ids begin with the time, in milliseconds.
pub(super) fn first_id_at(time: Timestamp) -> Vec<u8> {
    let millis = u64::try_from(time.as_millis()).unwrap_or(0);
    let mut id = millis.to_be_bytes().into_iter().skip(2).collect::<Vec<u8>>();
    id.resize(16, 0);
    id
}

/// The columns of a key `i`, in the order that [`KeyRow::read`] expects. `twin` is null in rows of earlier versions.
macro_rules! key_columns {
    () => {
        "i.fingerprint, i.message, i.accepted_at, i.stored_at, i.twin"
    };
}
pub(super) use key_columns;

/// Adds the column to a table of an earlier version. That version ignores the column if it opens the database again.
pub(super) const ADD_TWIN_COLUMN: &str = "ALTER TABLE idempotency ADD COLUMN twin BLOB";

/// How long a caller's idempotency key is remembered.
pub(super) const KEY_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// A stored idempotency key. Its row holds it twice, so that a damaged row still shows which message it belongs to. All nodes
/// then judge a repeat alike, and a lone node needs no other node to repair it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyRow {
    pub(super) fingerprint: Fingerprint,
    pub(super) message: MessageId,
    pub(super) accepted_at: Timestamp,
    pub(super) stored_at: Timestamp,
}

/// Size of the second copy: fingerprint, message, both times, and their checksum.
const TWIN_LEN: usize = 16 + 16 + 8 + 8 + 4;

impl KeyRow {
    /// The second copy.
    pub(super) fn twin(&self) -> Vec<u8> {
        let mut twin = Vec::with_capacity(TWIN_LEN);
        twin.extend(self.fingerprint.0);
        twin.extend(self.message.0.as_bytes());
        twin.extend(self.accepted_at.as_millis().to_be_bytes());
        twin.extend(self.stored_at.as_millis().to_be_bytes());
        let sum = Checksum::new().bytes(&twin).0;
        twin.extend(sum.to_be_bytes());
        twin
    }

    /// Reads the second copy; `None` if it is damaged.
    fn from_twin(twin: &[u8]) -> Option<Self> {
        let (fields, sum) = twin.split_at_checked(TWIN_LEN - 4)?;
        if sum != Checksum::new().bytes(fields).0.to_be_bytes() {
            return None;
        }
        let (fingerprint, rest) = fields.split_first_chunk()?;
        let (message, rest) = rest.split_first_chunk()?;
        let (accepted_at, rest) = rest.split_first_chunk()?;
        Some(Self {
            fingerprint: Fingerprint(*fingerprint),
            message: MessageId(uuid::Uuid::from_bytes(*message)),
            accepted_at: Timestamp::from_millis(i64::from_be_bytes(*accepted_at)),
            stored_at: Timestamp::from_millis(i64::from_be_bytes(rest.try_into().ok()?)),
        })
    }

    /// Reads the columns that start at `at`.
    pub(super) fn read(found: &SqliteRow, at: usize) -> Result<Self, DbError> {
        let twin: Option<&[u8]> = get(found, at + 4, "twin")?;
        if let Some(intact) = twin.and_then(Self::from_twin) {
            return Ok(intact);
        }
        let fingerprint: &[u8] = get(found, at, "fingerprint")?;
        let fingerprint =
            fingerprint.try_into().map_err(|_| DbError::Corrupt("column fingerprint".to_owned()))?;
        Ok(Self {
            fingerprint: Fingerprint(fingerprint),
            message: message_id(get(found, at + 1, "message")?)?,
            accepted_at: time(found, at + 2, "accepted_at")?,
            stored_at: time(found, at + 3, "stored_at")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_tells_the_same_and_knows_when_it_is_damaged() {
        let row = KeyRow {
            fingerprint: Fingerprint([7; 16]),
            message: MessageId(uuid::Uuid::from_u128(9)),
            accepted_at: Timestamp::from_millis(1_000),
            stored_at: Timestamp::from_millis(-1),
        };
        let twin = row.twin();
        assert_eq!(twin.len(), TWIN_LEN);
        assert_eq!(KeyRow::from_twin(&twin), Some(row));
        for bit in 0..twin.len() * 8 {
            let mut damaged = twin.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(KeyRow::from_twin(&damaged), None, "bit {bit}");
        }
        assert_eq!(KeyRow::from_twin(&twin[1..]), None);
        assert_eq!(KeyRow::from_twin(&[]), None);
    }
}
