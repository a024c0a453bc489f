/** Recognizes the SQL of SQLite that can neither change nor end a transaction. */

const QUOTED_OR_COMMENT = /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--.*|\/\*[^]*?\*\//g;
const QUERY = /^(SELECT|VALUES|EXPLAIN|WITH)\b/i;
const WRITE_AFTER_WITH = /^WITH\b[^]*\)\s*(INSERT|UPDATE|DELETE|REPLACE)\b/i;
const PRAGMA = /^PRAGMA\s+(?:\w*\s*\.\s*)?(\w+)\s*([^]*)$/i;
/** Any other pragma only reports its value if it has no argument. */
const ACTING_PRAGMA = /^(optimize|incremental_vacuum|wal_checkpoint)$/i;
/** Their argument says what to report on. */
const REPORTING_PRAGMA = /_(x?info|list|check)$/i;

export function isRead(sql: string): boolean {
  const statements = sql.replace(QUOTED_OR_COMMENT, " ").split(";");
  return statements.every((statement) => isReadStatement(statement.trim()));
}

function isReadStatement(statement: string): boolean {
  if (statement === "") return true;
  if (QUERY.test(statement)) return !WRITE_AFTER_WITH.test(statement);

  const [, pragma, argument] = PRAGMA.exec(statement) ?? [];
  if (!pragma) return false;
  return argument ? REPORTING_PRAGMA.test(pragma) : !ACTING_PRAGMA.test(pragma);
}
