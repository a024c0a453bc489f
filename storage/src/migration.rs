//! An entry in a store's list of schema changes, and the rule that says which versions can run on a database.
//!
//! `migrations/README.md` explains how to add one.

/// One SQL file under `migrations`.
#[derive(Debug)]
pub(crate) struct Migration {
    /// The file's name without `.sql`. It begins with the number, in four digits.
    pub(crate) name: &'static str,
    pub(crate) sql: &'static str,
    /// The oldest version of the hub that can run on a database with this change.
    pub(crate) min_version: &'static str,
}

/// Builds in the file `migrations/STORE/NAME.sql`. The last argument is [`Migration::min_version`].
macro_rules! migration {
    ($store:literal, $name:literal, $min_version:literal) => {
        $crate::migration::Migration {
            name: $name,
            sql: include_str!(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../migrations/",
                $store,
                "/",
                $name,
                ".sql"
            )),
            min_version: $min_version,
        }
    };
}
pub(crate) use migration;

impl Migration {
    /// Its place in the list, from 1.
    pub(crate) fn number(&self) -> i64 {
        self.name.bytes().take(4).fold(0, |number, digit| number * 10 + i64::from(digit - b'0'))
    }
}

/// A newer version has changed the schema in a way that this one cannot work with.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the migration {name} needs message-hub {min_version} or newer, and this is {THIS_VERSION}")]
pub struct IncompatibleMigration {
    name: String,
    min_version: String,
}

const THIS_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Checks that this version can run on a database with a migration that it does not know.
pub(crate) fn check_unknown(name: String, min_version: String) -> Result<(), IncompatibleMigration> {
    match major_minor(&min_version) {
        Some(needed) if Some(needed) <= major_minor(THIS_VERSION) => Ok(()),
        _ => Err(IncompatibleMigration { name, min_version }),
    }
}

/// Patch releases change no schema, so the rest of a version does not count.
fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
pub(crate) mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// Checks that `list` has the files of the store's folder, in order, and numbered from 1 without a gap.
    pub(crate) fn assert_lists_every_file<'a>(store: &str, list: impl Iterator<Item = &'a Migration>) {
        let folder = format!("{}/../migrations/{store}", env!("CARGO_MANIFEST_DIR"));
        let mut files: Vec<_> =
            std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name()).collect();
        files.sort();

        let mut listed = Vec::<std::ffi::OsString>::new();
        for (number, migration) in (1..).zip(list) {
            assert_eq!(migration.number(), number, "{}", migration.name);
            listed.push(format!("{}.sql", migration.name).into());
        }
        assert_eq!(listed, files);
    }

    /// Checks that `migration` leaves the database usable for the release before this version.
    pub(crate) fn assert_allows_the_last_release(migration: &Migration) {
        let needed = major_minor(migration.min_version).unwrap();
        assert!(needed < major_minor(THIS_VERSION).unwrap(), "{} needs {needed:?}", migration.name);
    }

    /// Checks that `list` begins with files of these checksums: the first four bytes of their SHA-256.
    pub(crate) fn assert_checksums<'a>(list: impl Iterator<Item = &'a Migration>, expected: &[u32]) {
        for (migration, expected) in list.zip(expected) {
            assert_eq!(Sha256::digest(migration.sql)[..4], expected.to_be_bytes(), "{}", migration.name);
        }
    }

    fn check(min_version: &str) -> Result<(), IncompatibleMigration> {
        check_unknown("0099_new".to_owned(), min_version.to_owned())
    }

    #[test]
    fn an_unknown_migration_is_accepted_if_it_allows_this_version() {
        assert_eq!(check("0.1.0"), Ok(()));
        assert_eq!(check(THIS_VERSION), Ok(()));
    }

    #[test]
    fn an_unknown_migration_is_refused_if_it_needs_a_newer_or_unreadable_version() {
        let (major, minor) = major_minor(THIS_VERSION).unwrap();

        for needed in [&format!("{major}.{}.0", minor + 1), &format!("{major}.100.0"), "99.0.0", "", "next"] {
            let error = check(needed).unwrap_err().to_string();
            assert!(error.contains(&format!("0099_new needs message-hub {needed} or newer")), "{error}");
        }
    }
}
