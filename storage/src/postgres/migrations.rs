//! The database migrations, built into the program. Each database stores the checksums of its migrations, so a released
//! migration must never change.

use std::sync::LazyLock;

use sqlx::SqlSafeStr as _;
use sqlx::migrate::{Migration, MigrationType, Migrator};

/// Version, description and text, as recorded by databases.
const FILES: [(i64, &str, &str); 9] = [
    (1, "messages", include_str!("../../../migrations/postgres/0001_messages.sql")),
    (2, "copies", include_str!("../../../migrations/postgres/0002_copies.sql")),
    (3, "store copy", include_str!("../../../migrations/postgres/0003_store_copy.sql")),
    (4, "audit", include_str!("../../../migrations/postgres/0004_audit.sql")),
    (5, "backlog bytes", include_str!("../../../migrations/postgres/0005_backlog_bytes.sql")),
    (6, "copies generation", include_str!("../../../migrations/postgres/0006_copies_generation.sql")),
    (7, "transactions", include_str!("../../../migrations/postgres/0007_transactions.sql")),
    (8, "database id", include_str!("../../../migrations/postgres/0008_database_id.sql")),
    (9, "speed", include_str!("../../../migrations/postgres/0009_speed.sql")),
];

/// All migrations known to this version. Does not use `sqlx::migrate!`, because that macro compiles both database drivers a
/// second time, for use by the compiler itself.
pub(super) static MIGRATIONS: LazyLock<Migrator> = LazyLock::new(|| {
    let migration = |(version, description, text): (i64, &'static str, &'static str)| {
        Migration::new(version, description.into(), MigrationType::Simple, text.into_sql_str(), false)
    };
    let mut migrator = Migrator::with_migrations(FILES.map(migration).into());

    // Its own lock belongs to the session, which a pooler may hand to another client.
    migrator.set_locking(false);
    migrator
});

/// What is installed after the migrations.
const ADDITIONS: [&str; 3] = [
    include_str!("sql/ordering_schema.sql"),
    include_str!("../../../migrations/postgres-additions/v0_4.sql"),
    include_str!("sql/views.sql"),
];

/// The tables, indexes, sequences and views of the hub. Within a schema, they all need different names.
pub(super) fn relation_names() -> Vec<&'static str> {
    let name = |line: &'static str| {
        let words = line.strip_prefix("CREATE ")?.split(' ');
        words.skip_while(|word| !["TABLE", "INDEX", "SEQUENCE", "VIEW"].contains(word)).nth(1)
    };
    let scripts = FILES.iter().map(|(_, _, text)| *text).chain(ADDITIONS);
    scripts.flat_map(str::lines).filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first bytes of each checksum, as stored in databases of released versions.
    const RELEASED: [(i64, &str, &str); 9] = [
        (1, "messages", "0c3bf86e4e97c858"),
        (2, "copies", "7dc967412a0d6d10"),
        (3, "store copy", "f7c826c3457c312b"),
        (4, "audit", "c7494815d1bfc80d"),
        (5, "backlog bytes", "5a0ae2f4be56da56"),
        (6, "copies generation", "30d5195810637b2d"),
        (7, "transactions", "f925d10082189e12"),
        (8, "database id", "2de8aa0415b5957d"),
        (9, "speed", "87b9eb62a85a2e3b"),
    ];

    #[test]
    fn released_migrations_are_unchanged() {
        let found: Vec<(i64, &str, String)> = MIGRATIONS
            .iter()
            .map(|one| {
                let checksum = one.checksum.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
                (one.version, &*one.description, checksum)
            })
            .collect();
        let released = RELEASED.map(|(version, name, checksum)| (version, name, checksum.to_owned()));
        assert_eq!(found[..released.len()], released);
    }

    #[test]
    fn every_file_is_built_in() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../migrations/postgres");
        assert_eq!(std::fs::read_dir(folder).unwrap().count(), FILES.len());
    }
}
