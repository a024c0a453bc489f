//! Groups the newest dead letters by target, type and cause.

use std::time::Instant;

use hub_core::id::ServiceName;
use hub_core::message::{DeadGroup, DeadGroups};
use hub_core::target_reason;
use hub_core::time::Moment;
use sqlx::postgres::PgRow;

use super::clock_offset::ClockOffset;
use super::error::PgError;
use super::inner::Inner;
use super::row;

/// Dead letters, newest first: all, or those for one target. As in [`super::list`], bounds and order are
/// those of the whole index, because the planner would otherwise choose another one.
macro_rules! newest {
    () => {
        "SELECT e.id FROM endings e WHERE (e.status, e.id) >= ('dead_letter', '00000000-0000-0000-0000-000000000000') \
         AND (e.status, e.id) <= ('dead_letter', 'ffffffff-ffff-ffff-ffff-ffffffffffff') ORDER BY e.status DESC, e.id DESC"
    };
    ($target:literal) => {
        concat!(
            "SELECT e.id FROM endings e WHERE e.status = 'dead_letter' \
             AND (e.target, e.id) >= (",
            $target,
            ", '00000000-0000-0000-0000-000000000000') AND (e.target, e.id) <= (",
            $target,
            ", 'ffffffff-ffff-ffff-ffff-ffffffffffff') ORDER BY e.target DESC, e.id DESC"
        )
    };
}

/// The messages are found before they are grouped. Otherwise the planner may walk a whole index because of
/// its order.
macro_rules! groups {
    ($($target:literal)?) => {
        concat!(
            "WITH newest AS MATERIALIZED (",
            newest!($($target)?),
            " LIMIT $1), letters AS MATERIALIZED ( \
              SELECT m.target_service, m.dead_reason, m.error_message, m.message_type, m.processed_at, m.id, \
               (SELECT a.response FROM attempts a WHERE a.id = ANY (ARRAY[m.id]) ORDER BY a.number DESC LIMIT 1) AS response \
              FROM newest n JOIN messages m ON m.id = ANY (ARRAY[n.id]) \
              WHERE $2::text IS NULL OR m.sender_service = $2 OR m.target_service = $2) \
             SELECT l.target_service, l.dead_reason, l.error_message, l.message_type, l.response, \
             count(*) AS count, hub_millis(min(l.processed_at)) AS oldest, \
             hub_millis(max(l.processed_at)) AS newest, max(l.id::text COLLATE \"C\")::uuid AS example, hub_millis(hub_now()) AS now \
             FROM letters l GROUP BY 1, 2, 3, 4, 5"
        )
    };
}

pub(super) const GROUP_ALL: &str = groups!();
pub(super) const GROUP_FOR_TARGET: &str = groups!("$3");
/// Whether there are more than `$1`.
pub(super) const HAS_MORE: &str = concat!("SELECT EXISTS (", newest!(), " OFFSET $1 LIMIT 1)");
pub(super) const HAS_MORE_FOR_TARGET: &str = concat!("SELECT EXISTS (", newest!("$2"), " OFFSET $1 LIMIT 1)");

/// Groups dead letters; see the port.
pub(super) async fn dead_groups(
    inner: &Inner,
    target: Option<&ServiceName>,
    visible_to: Option<&ServiceName>,
    limit: u32,
    deadline: Instant,
) -> Result<DeadGroups, PgError> {
    let during = "grouping dead letters";
    let limit = i64::from(limit);
    let visible_to = visible_to.map(ServiceName::as_str);
    let groups = || match target {
        None => sqlx::query(GROUP_ALL).bind(limit).bind(visible_to),
        Some(target) => sqlx::query(GROUP_FOR_TARGET).bind(limit).bind(visible_to).bind(target.as_str()),
    };
    let pool = &inner.reads;
    let before = inner.ports.clock.moment();
    let groups = pool.read(during, deadline, groups).await?;
    let after = inner.ports.clock.moment();
    let more = || match target {
        None => sqlx::query(HAS_MORE).bind(limit),
        Some(target) => sqlx::query(HAS_MORE_FOR_TARGET).bind(limit).bind(target.as_str()),
    };
    let more = pool.read(during, deadline, more).await?;
    let more = more.first().map_or(Ok(false), row::scalar)?;
    let groups = groups.iter().map(|row| read_group(row, before, after)).collect::<Result<_, _>>()?;
    Ok(DeadGroups::new(groups, !more))
}

/// `before` and `after`: this node's clock around the statement.
fn read_group(row: &PgRow, before: Moment, after: Moment) -> Result<DeadGroup, PgError> {
    let offset = ClockOffset::measure(before, row::time(row, "now")?, after);
    Ok(DeadGroup {
        target: row::service(row, "target_service")?,
        reason: row::get::<&str>(row, "dead_reason")?.into(),
        error: row::text(row, "error_message")?,
        message_type: row::get::<&str>(row, "message_type")?.into(),
        target_reason: row::get::<Option<&str>>(row, "response")?.and_then(target_reason::from_response),
        count: row::get::<i64>(row, "count")?.cast_unsigned(),
        oldest: offset.to_cluster_time(row::time(row, "oldest")?),
        newest: offset.to_cluster_time(row::time(row, "newest")?),
        example: row::message_id(row, "example")?,
    })
}
