//! The column `messages.correlation_id`, which exists for its index.
//!
//! Each random id would change another page of that index. So since the upgrade to 0.4, a value begins with the *span* of its row: a
//! range of `seq`. New entries then lie close together, and so do those that retention deletes. A search probes each span.

use std::sync::Arc;

use sqlx::{QueryBuilder, Sqlite};

/// Part of the format. With larger spans, a commit writes more pages; with smaller ones, a search reads more.
const ROWS_PER_SPAN: i64 = 4_096;
/// Begins a prefix. Unicode reserves this character for internal use.
const MARKER: char = '\u{FFFF}';

fn prefix(seq: i64) -> String {
    format!("{MARKER}{:x}:", seq / ROWS_PER_SPAN)
}

/// The same in SQL, for an expression that gives the span.
fn sql_prefix(span: &str) -> String {
    format!("printf('{MARKER}%x:', {span})")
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
    let prefix = sql_prefix(&format!("m.seq / {ROWS_PER_SPAN}"));
    query.push(format!("m.correlation_id IS iif(instr(m.correlation_id, {prefix}) = 1, {prefix}, '') || "));
    query.push_bind(id.to_owned());
}

/// Adds a condition with which the index finds those messages.
pub(in crate::sqlite) fn push_index_condition<'a>(
    query: &'a mut QueryBuilder<Sqlite>,
    id: &str,
) -> &'a mut QueryBuilder<Sqlite> {
    query.push(format!(
        "m.correlation_id IN (WITH RECURSIVE spans(number) AS (SELECT (SELECT min(seq) FROM messages) / {ROWS_PER_SPAN} \
          UNION ALL SELECT number + 1 FROM spans WHERE number < (SELECT max(seq) FROM messages) / {ROWS_PER_SPAN}) \
         SELECT prefix || "
    ));
    query.push_bind(id.to_owned());
    query.push(format!(" FROM (SELECT '' AS prefix UNION ALL SELECT {} FROM spans))", sql_prefix("number")))
}
