-- Applied by the first log entry that stores compressed content, after `0006_retention.sql`. Earlier versions then refuse the
-- database, instead of delivering empty content.
PRAGMA user_version = 7;
