//! The column `messages.correlation_id`, which exists for its index.
//!
//! Each random id would change another page of that index. So since the upgrade to 0.4, a value begins with
//! the *span* of its row: a range of `seq`. New entries then lie close together, and so do those that
//! retention deletes. A search probes each span.

use std::sync::Arc;

use sqlx::{QueryBuilder, Sqlite};

/// Part of the format. With larger spans, a commit writes more pages; with smaller ones, a search reads more.
const ROWS_PER_SPAN: i64 = 4_096;
/// Begins a prefix. Unicode reserves this character for internal use.
const MARKER: char = '\u{FFFF}';

fn prefix(seq: i64) -> String {
    format!("{MARKER}{:x}:", seq / ROWS_PER_SPAN)
}

/// The value for a row that is accepted after the upgrade.
pub(in crate::sqlite) fn with_span(seq: i64, id: &str) -> Arc<str> {
    (prefix(seq) + id).into()
}

/// The id in the value of any row.
pub(in crate::sqlite) fn without_span(seq: i64, value: &str) -> Arc<str> {
    value.strip_prefix(&prefix(seq)).unwrap_or(value).into()
}

/// Adds the condition that a message `m` has this id.
pub(in crate::sqlite) fn push_condition(query: &mut QueryBuilder<Sqlite>, id: &str) {
    let prefix = format!("printf('{MARKER}%x:', m.seq / {ROWS_PER_SPAN})");
    let sql = format!("m.correlation_id IS iif(instr(m.correlation_id, {prefix}) = 1, {prefix}, '') || ?");
    push_with_id(query, &sql, id);
}

/// Adds a condition with which the index finds those messages: it lists the id with the prefix of each span,
/// and without one.
pub(in crate::sqlite) fn push_index_condition<'a>(
    query: &'a mut QueryBuilder<Sqlite>,
    id: &str,
) -> &'a mut QueryBuilder<Sqlite> {
    let sql = format!(
        "m.correlation_id IN (
            WITH RECURSIVE spans(number) AS (
                SELECT (SELECT min(seq) FROM messages) / {ROWS_PER_SPAN}
                UNION ALL
                SELECT number + 1 FROM spans WHERE number < (SELECT max(seq) FROM messages) / {ROWS_PER_SPAN}
            )
            SELECT prefix || ? FROM (SELECT '' AS prefix UNION ALL SELECT printf('{MARKER}%x:', number) FROM spans)
        )"
    );
    push_with_id(query, &sql, id);
    query
}

/// Adds SQL, and binds the id to each `?` in it.
fn push_with_id(query: &mut QueryBuilder<Sqlite>, sql: &str, id: &str) {
    for (index, part) in sql.split('?').enumerate() {
        if index > 0 {
            query.push_bind(id.to_owned());
        }
        query.push(part);
    }
}
