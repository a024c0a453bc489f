-- Applied by the first log entry that stores data of version 0.3, such as an ordering key. Earlier versions then refuse the
-- database, instead of dropping that data.
PRAGMA user_version = 5;
