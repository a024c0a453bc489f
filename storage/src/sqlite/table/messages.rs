//! The table `messages`: what was sent, and how it ended.
//!
//! Its columns fall into three groups, and a new one belongs in exactly one of them. A field of [`Message`]
//! goes into [`MESSAGE_COLUMNS`]. Every statement that inserts, reads, exports or repairs a message then has
//! it.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use hub_core::erasure::ERASED_CONTENT;
use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Extras, Message, NewMessage, Priority, Record, Status};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::{assignments, compressed_contents, correlation, message_flows, select_list};
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column::{self, blob};
use crate::sqlite::compression::CompressedContent;
use crate::sqlite::error::DbError;

const KEY_COLUMNS: &[&str] = &["seq", "id"];

/// A [`Message`] without its id, in the order of [`bind_message`].
const MESSAGE_COLUMNS: &[&str] = &[
    "sender_service",
    "target_service",
    "message_type",
    "content",
    "metadata",
    "priority",
    "created_at",
    "expires_at",
    "max_retries",
    "traceparent",
    "ordering_key",
    "extras",
    "checksum",
];

/// What a [`NewMessage`] has beyond its [`Message`], in the order of [`bind_insert`]. [`overwrite`] can
/// repair such a column only if a [`Record`] has it.
const INTERNAL_COLUMNS: &[&str] = &["correlation_id", "deliver_at", "too_old_at"];

/// The columns that change, in the order of [`bind_update`].
const STATE_COLUMNS: &[&str] = &[
    "status",
    "processed_at",
    "retry_count",
    "attempt",
    "may_have_arrived",
    "dead_reason",
    "error_message",
    "last_request",
];

/// The size of a message `m` in its target's backlog, as in [`NewMessage::bytes`]. SQLite finds it without
/// reading the texts.
pub(in crate::sqlite) fn size() -> String {
    // Damage must not make it negative.
    size_with("max(z.original_bytes, 0)")
}

/// The bytes that the content and the metadata of a message `m` take in the database.
pub(in crate::sqlite) fn stored_size() -> String {
    size_with("octet_length(z.frame)")
}

fn size_with(compressed_size: &str) -> String {
    let compressed_size = compressed_contents::lookup(compressed_size);
    format!("coalesce({compressed_size}, octet_length(m.content)) + coalesce(octet_length(m.metadata), 0)")
}

/// All columns, in the order of [`bind_insert`].
pub(super) fn columns() -> Vec<&'static str> {
    [KEY_COLUMNS, STATE_COLUMNS, MESSAGE_COLUMNS, INTERNAL_COLUMNS].concat()
}

/// Selects all columns of a message `m`.
pub(in crate::sqlite) fn select_all() -> String {
    format!("{}, {}", select_list("m", &columns()), compressed_contents::select())
}

/// Selects the columns of a message `m` for [`read_message`].
pub(in crate::sqlite) fn select_message() -> String {
    format!("{}, {}", select_list("m", &[&["id"], MESSAGE_COLUMNS].concat()), compressed_contents::select())
}

/// Reads a message, and checks it against its checksum.
pub(in crate::sqlite) fn read_message(row: &SqliteRow) -> Result<Message, DbError> {
    let (message, stored) = read_unchecked(row)?;
    if i64::from(checksum(&message)) == stored {
        Ok(message)
    } else {
        Err(DbError::Corrupt(format!("message {} does not match its checksum", message.id)))
    }
}

/// Reads a message and its stored checksum.
pub(in crate::sqlite) fn read_unchecked(row: &SqliteRow) -> Result<(Message, i64), DbError> {
    let message = Message {
        id: column::message_id(row, "id")?,
        sender: column::parse(row, "sender_service")?,
        target: column::parse(row, "target_service")?,
        message_type: column::text(row, "message_type")?,
        content: match compressed_contents::read(row)? {
            Some(content) => content,
            None => column::text(row, "content")?,
        },
        metadata: column::optional_text(row, "metadata")?,
        priority: column::priority(row, "priority")?,
        created_at: column::time(row, "created_at")?,
        expires_at: column::optional_time(row, "expires_at")?,
        max_retries: column::get(row, "max_retries")?,
        traceparent: column::optional_text(row, "traceparent")?,
        ordering_key: column::optional_text(row, "ordering_key")?,
        extras: column::extras(row, "extras")?,
    };
    Ok((message, column::get(row, "checksum")?))
}

/// Binds [`MESSAGE_COLUMNS`]. It takes the message by value, because sqlx copies a borrowed text but shares
/// an owned one.
fn bind_message(query: Query, message: Message, is_compressed: bool) -> Query {
    let checksum = checksum(&message);
    let Message {
        id: _,
        sender,
        target,
        message_type,
        content,
        metadata,
        priority,
        created_at,
        expires_at,
        max_retries,
        traceparent,
        ordering_key,
        extras,
    } = message;
    query
        .bind(sender.as_str().to_owned())
        .bind(target.as_str().to_owned())
        .bind(message_type)
        .bind(if is_compressed { Arc::default() } else { content })
        .bind(metadata)
        .bind(priority.get())
        .bind(created_at.as_millis())
        .bind(expires_at.map(Timestamp::as_millis))
        .bind(max_retries)
        .bind(traceparent)
        .bind(ordering_key)
        .bind(extras.map(|extras| extras.to_json()))
        .bind(i64::from(checksum))
}

/// The checksum of a message. Stored checksums must stay valid, so a new field may count only when it is set.
pub(in crate::sqlite) fn checksum(message: &Message) -> u32 {
    let Message {
        id,
        sender,
        target,
        message_type,
        content,
        metadata,
        priority: _,
        created_at,
        expires_at: _,
        max_retries: _,
        traceparent,
        ordering_key,
        extras,
    } = message;
    let mut sum = Checksum::new();
    sum.bytes(id.0.as_bytes()).int(created_at.as_millis());
    sum.text(sender.as_str()).text(target.as_str()).text(message_type).text(content);
    sum.text(metadata.as_deref().unwrap_or_default()).text(traceparent.as_deref().unwrap_or_default());
    if let Some(key) = ordering_key {
        sum.bytes(b"k").text(key);
    }
    if let Some(extras) = extras {
        sum.bytes(b"x").text(&extras.to_json());
    }
    sum.0
}

/// An update of the columns that change.
#[derive(Clone, Debug)]
pub(in crate::sqlite) struct RowUpdate {
    pub(in crate::sqlite) seq: i64,
    pub(in crate::sqlite) status: Status,
    pub(in crate::sqlite) processed_at: Option<Timestamp>,
    pub(in crate::sqlite) retry_count: u32,
    pub(in crate::sqlite) attempt: u32,
    pub(in crate::sqlite) may_have_arrived: bool,
    pub(in crate::sqlite) dead_reason: Option<Arc<str>>,
    pub(in crate::sqlite) error: Option<Arc<str>>,
    /// Left unchanged if `None`.
    pub(in crate::sqlite) last_request: Option<Uuid>,
}

impl RowUpdate {
    pub(in crate::sqlite) fn initial(seq: i64, message: &NewMessage) -> Self {
        Self {
            seq,
            status: message.initial_status(),
            processed_at: None,
            retry_count: 0,
            attempt: 0,
            may_have_arrived: false,
            dead_reason: None,
            error: None,
            last_request: None,
        }
    }
}

/// Binds [`STATE_COLUMNS`].
fn bind_update(query: Query, update: &RowUpdate) -> Query {
    let RowUpdate {
        seq: _,
        status,
        processed_at,
        retry_count,
        attempt,
        may_have_arrived,
        dead_reason,
        error,
        last_request,
    } = update;
    query
        .bind(status.into_str())
        .bind(processed_at.map(Timestamp::as_millis))
        .bind(i64::from(*retry_count))
        .bind(i64::from(*attempt))
        .bind(i64::from(*may_have_arrived))
        .bind(dead_reason.clone())
        .bind(error.clone())
        .bind(last_request.map(|request| request.as_bytes().to_vec()))
}

pub(in crate::sqlite) struct PendingInsert {
    pub(in crate::sqlite) seq: i64,
    pub(in crate::sqlite) message: Arc<NewMessage>,
    pub(in crate::sqlite) compressed: Option<CompressedContent>,
    /// Whether its correlation id gets the prefix of its span.
    pub(in crate::sqlite) has_span: bool,
    /// How it has ended since it was accepted.
    pub(in crate::sqlite) update: Option<RowUpdate>,
}

/// Binds all [`columns`].
fn bind_insert(query: Query, insert: &PendingInsert) -> Query {
    let PendingInsert { seq, message, compressed, has_span, update } = insert;
    let NewMessage {
        id,
        correlation_id,
        deliver_at,
        too_old_at,
        // These are part of the `Message`.
        sender: _,
        target: _,
        message_type: _,
        content: _,
        metadata: _,
        priority: _,
        created_at: _,
        expires_at: _,
        max_retries: _,
        traceparent: _,
        ordering_key: _,
        extras: _,
        // These have their own tables.
        idempotency: _,
        hold: _,
    } = &**message;
    let query = query.bind(*seq).bind(blob(*id));
    let query = match update {
        Some(update) => bind_update(query, update),
        None => bind_update(query, &RowUpdate::initial(*seq, message)),
    };
    let correlation_id = match correlation_id {
        Some(id) if *has_span => Some(correlation::with_span(*seq, id)),
        plain => plain.clone(),
    };

    bind_message(query, message.to_message(), compressed.is_some())
        .bind(correlation_id)
        .bind(deliver_at.map(Timestamp::as_millis))
        .bind(too_old_at.as_millis())
}

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    inserts: &[PendingInsert],
) -> Result<(), DbError> {
    // With `OR FAIL`, SQLite does not copy each page before it changes it. No transaction is committed after
    // a failure.
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("inserting messages", "INSERT OR FAIL INTO messages", &columns())
    });
    INSERT.execute(connection, inserts, bind_insert).await?;

    let compressed: Vec<_> =
        inserts.iter().filter_map(|insert| Some((insert.seq, insert.compressed.as_ref()?))).collect();
    compressed_contents::insert(connection, &compressed).await
}

pub(in crate::sqlite) async fn update(
    connection: &mut SqliteConnection,
    updates: &[RowUpdate],
) -> Result<(), DbError> {
    // The columns of `VALUES` are named by their position. The first one is the sequence number.
    static UPDATE: LazyLock<BulkStatement> = LazyLock::new(|| {
        let assignment = |(column, position): (&&str, usize)| match *column {
            "last_request" => format!("{column} = coalesce(v.column{position}, {column})"),
            _ => format!("{column} = v.column{position}"),
        };
        let assignments: Vec<String> = STATE_COLUMNS.iter().zip(2..).map(assignment).collect();
        BulkStatement::values(
            "ending messages",
            format!("UPDATE OR FAIL messages SET {} FROM (VALUES ", assignments.join(", ")),
            1 + STATE_COLUMNS.len(),
            ") AS v WHERE messages.seq = v.column1",
        )
    });
    UPDATE.execute(connection, updates, |query, update| bind_update(query.bind(update.seq), update)).await
}

/// Overwrites the row of a message with what another node has. The attempts have their own table.
pub(in crate::sqlite) async fn overwrite(
    connection: &mut SqliteConnection,
    replica: &Record,
) -> sqlx::Result<()> {
    static OVERWRITE_MESSAGE: LazyLock<String> =
        LazyLock::new(|| format!("UPDATE messages SET {} WHERE id = ?", assignments(MESSAGE_COLUMNS)));
    // A message with a row in `deliveries` is left unchanged: that row holds its status and follows the log.
    // A readable status that differs from the replica's stays too: the other node may have applied more of
    // the log, or less.
    const OVERWRITE_STATE: &str = "UPDATE messages SET status = ?2, processed_at = ?3, retry_count = ?4, dead_reason = ?5, \
         error_message = ?6, deliver_at = ?7 WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM deliveries d WHERE d.id = ?1) \
         AND EXISTS (SELECT 1 FROM held h WHERE h.id = ?1) = (?2 = 'held') \
         AND (status <> ?2 AND status IN ('held', 'delivered', 'cancelled', 'expired', 'dead_letter', 'discarded')) IS NOT TRUE";

    let Record {
        message,
        status,
        retry_count,
        processed_at,
        error_message,
        dead_reason,
        deliver_at,
        // These come from other tables.
        retry_at: _,
        holder: _,
        attempts: _,
    } = replica;
    // Repairs are rare, so the content is not compressed again.
    compressed_contents::delete_by_id(connection, message.id).await?;
    bind_message(sqlx::query(OVERWRITE_MESSAGE.as_str()), message.clone(), false)
        .bind(blob(message.id))
        .execute(&mut *connection)
        .await?;
    if *status == Status::Held || !status.is_open() {
        sqlx::query(OVERWRITE_STATE)
            .bind(blob(message.id))
            .bind(status.into_str())
            .bind(processed_at.map(Timestamp::as_millis))
            .bind(*retry_count)
            .bind(dead_reason.as_deref())
            .bind(error_message.as_deref())
            .bind(deliver_at.map(Timestamp::as_millis))
            .execute(connection)
            .await?;
    }
    Ok(())
}

/// Erases the row of a message. A damaged row loses its texts, too, but keeps its checksum, so that it is
/// still repaired.
pub(in crate::sqlite) async fn erase(
    connection: &mut SqliteConnection,
    id: MessageId,
    at: Timestamp,
    removes_ordering_key: bool,
) -> Result<(), DbError> {
    static SELECT: LazyLock<String> =
        LazyLock::new(|| format!("SELECT {} FROM messages m WHERE m.id = ?", select_message()));
    const UPDATE: &str = "UPDATE messages SET content = ?2, metadata = NULL, correlation_id = NULL, extras = ?3, \
         checksum = coalesce(?4, checksum), ordering_key = iif(?5, NULL, ordering_key) WHERE id = ?1";
    let during = "erasing a message";

    let row = sqlx::query(SELECT.as_str()).bind(blob(id)).fetch_optional(&mut *connection).await;
    let mut intact = row.map_err(DbError::sql(during))?.and_then(|row| read_message(&row).ok());
    if let Some(message) = &mut intact {
        message.erase(at, removes_ordering_key);
    }

    compressed_contents::delete_by_id(connection, id).await.map_err(DbError::sql(during))?;
    message_flows::delete_by_id(connection, id).await.map_err(DbError::sql(during))?;
    let update = sqlx::query(UPDATE)
        .bind(blob(id))
        .bind(ERASED_CONTENT)
        .bind(intact.as_ref().and_then(|message| message.extras.as_deref()).map(Extras::to_json))
        .bind(intact.as_ref().map(|message| i64::from(checksum(message))))
        .bind(removes_ordering_key);
    update.execute(connection).await.map(drop).map_err(DbError::sql(during))
}

/// Whether the row of a message has no ordering key. The rest of it may be damaged.
pub(in crate::sqlite) async fn lacks_ordering_key(
    connection: &mut SqliteConnection,
    id: MessageId,
) -> Result<bool, DbError> {
    let query = sqlx::query("SELECT 1 FROM messages WHERE id = ? AND ordering_key IS NULL").bind(blob(id));
    Ok(query.fetch_optional(connection).await.map_err(DbError::sql("reading an ordering key"))?.is_some())
}

/// What the state machine needs of a message: the columns that change, and those from which it makes a
/// delivery row.
#[derive(Clone, Debug)]
pub(in crate::sqlite) struct MessageState {
    pub(in crate::sqlite) target: ServiceName,
    pub(in crate::sqlite) priority: Priority,
    pub(in crate::sqlite) created_at: Timestamp,
    pub(in crate::sqlite) deliver_at: Option<Timestamp>,
    pub(in crate::sqlite) expires_at: Option<Timestamp>,
    pub(in crate::sqlite) too_old_at: Timestamp,
    pub(in crate::sqlite) status: Status,
    pub(in crate::sqlite) attempt: u32,
    pub(in crate::sqlite) retry_count: u32,
    pub(in crate::sqlite) may_have_arrived: bool,
    pub(in crate::sqlite) dead_reason: Option<Arc<str>>,
    pub(in crate::sqlite) error: Option<Arc<str>>,
    pub(in crate::sqlite) last_request: Option<Uuid>,
    /// The size of the message. For a stored message it is known only if it is held or a dead letter, because
    /// these may still be delivered.
    pub(in crate::sqlite) bytes: u64,
    /// Known in the same cases as `bytes`.
    pub(in crate::sqlite) ordering_key: Option<Arc<str>>,
    /// Likewise.
    pub(in crate::sqlite) flow: FlowKey,
}

/// Selects the columns of a message `m` from which its delivery row is made. None of them is wide.
pub(in crate::sqlite) fn select_scheduling() -> String {
    let scheduling = ["target_service", "priority", "created_at", "deliver_at", "expires_at", "too_old_at"];
    select_list("m", &[KEY_COLUMNS, &scheduling].concat())
}

impl MessageState {
    pub(in crate::sqlite) fn new(message: &NewMessage, flow: FlowKey) -> Self {
        Self {
            target: message.target.clone(),
            priority: message.priority,
            created_at: message.created_at,
            deliver_at: message.deliver_at,
            expires_at: message.expires_at,
            too_old_at: message.too_old_at,
            status: message.initial_status(),
            attempt: 0,
            retry_count: 0,
            may_have_arrived: false,
            dead_reason: None,
            error: None,
            last_request: None,
            bytes: message.bytes(),
            ordering_key: message.ordering_key.clone(),
            flow,
        }
    }

    /// Selects the columns of a message `m` for [`Self::read`], and its keys.
    pub(in crate::sqlite) fn select() -> String {
        format!(
            "{}, {}, CASE WHEN m.status IN ('held', 'dead_letter') THEN {size} ELSE 0 END AS bytes, \
             CASE WHEN m.status IN ('held', 'dead_letter') THEN m.ordering_key END AS ordering_key, \
             CASE WHEN m.status IN ('held', 'dead_letter') THEN {flow} ELSE 0 END AS flow",
            select_scheduling(),
            select_list("m", STATE_COLUMNS),
            size = size(),
            flow = message_flows::LOOKUP
        )
    }

    pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<Self, DbError> {
        Ok(Self {
            target: column::parse(row, "target_service")?,
            priority: column::priority(row, "priority")?,
            created_at: column::time(row, "created_at")?,
            deliver_at: column::optional_time(row, "deliver_at")?,
            expires_at: column::optional_time(row, "expires_at")?,
            too_old_at: column::time(row, "too_old_at")?,
            status: column::parse(row, "status")?,
            attempt: column::get(row, "attempt")?,
            retry_count: column::get(row, "retry_count")?,
            may_have_arrived: column::get(row, "may_have_arrived")?,
            dead_reason: column::optional_text(row, "dead_reason")?,
            error: column::optional_text(row, "error_message")?,
            last_request: column::optional_uuid(row, "last_request")?,
            bytes: column::unsigned(row, "bytes")?,
            flow: column::flow(row, "flow")?,
            ordering_key: column::optional_text(row, "ordering_key")?,
        })
    }
}

/// The id in a row that may be damaged.
pub(in crate::sqlite) fn readable_id(row: &SqliteRow) -> Option<MessageId> {
    column::message_id(row, "id").ok()
}

/// The messages `m` that had finished at `?1`. One that locks its key is left out, because only its ack ends
/// the lock early.
pub(in crate::sqlite) const SELECT_PRUNABLE: &str = "SELECT m.seq AS seq, m.id AS id FROM messages m INDEXED BY messages_final \
     WHERE m.status IN ('delivered', 'cancelled', 'expired', 'discarded') AND m.processed_at <= ?1 \
     AND m.id NOT IN (SELECT id FROM key_locks)";

/// False if `m` is the copy of an unfinished publication. If it were deleted, a repeated fan-out would store
/// it again.
pub(in crate::sqlite) const PUBLICATION_IS_FINISHED: &str = "CASE WHEN json_valid(m.extras) THEN NOT EXISTS \
     (SELECT 1 FROM messages p INDEXED BY messages_id WHERE p.id = unhex(m.extras ->> 'publication_id', '-') \
      AND p.status NOT IN ('delivered', 'cancelled', 'expired', 'discarded')) ELSE true END";

/// Those of the messages that are open, or dead letters.
pub(in crate::sqlite) async fn unfinished(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<HashSet<MessageId>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = "SELECT m.id AS id FROM messages m \
             WHERE m.status NOT IN ('delivered', 'cancelled', 'expired', 'discarded') AND m.id";
        BulkStatement::in_list("looking for unfinished messages", head)
    });
    SELECT.fetch(connection, ids, bind_id).await?.iter().map(|row| column::message_id(row, "id")).collect()
}
