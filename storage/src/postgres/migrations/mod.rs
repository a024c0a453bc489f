//! The list of PostgreSQL's schema changes. `migrations/README.md` explains how to add one.

mod adoption;
mod runner;

pub(super) use runner::{apply_pending, count_pending, is_hub_database};

use crate::migration::{Migration, migration};

/// In order, each with the oldest version that can run on it.
const MIGRATIONS: &[Migration] = &[
    migration!("postgres", "0001_messages", "0.1.0"),
    migration!("postgres", "0002_copies", "0.1.0"),
    migration!("postgres", "0003_store_copy", "0.1.0"),
    migration!("postgres", "0004_audit", "0.1.0"),
    migration!("postgres", "0005_backlog_bytes", "0.1.0"),
    migration!("postgres", "0006_copies_generation", "0.1.0"),
    migration!("postgres", "0007_transactions", "0.1.0"),
    migration!("postgres", "0008_database_id", "0.1.0"),
    migration!("postgres", "0009_speed", "0.1.0"),
    migration!("postgres", "0010_ordering_messages", "0.2.0"),
    migration!("postgres", "0011_ordering_held", "0.2.0"),
    migration!("postgres", "0012_ordering_deliveries", "0.2.0"),
    migration!("postgres", "0013_markers_and_key_locks", "0.3.0"),
    migration!("postgres", "0014_database_id_comment", "0.3.0"),
    migration!("postgres", "0015_partition_functions", "0.4.0"),
    migration!("postgres", "0016_views", "0.2.0"),
    migration!("postgres", "0017_control_copy", "0.5.0"),
    migration!("postgres", "0018_message_flows", "0.5.0"),
    migration!("postgres", "0019_delivery_flows", "0.5.0"),
    migration!("postgres", "0020_marker_location", "0.5.0"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::tests::{
        assert_allows_the_last_release, assert_checksums, assert_lists_every_file,
    };

    #[test]
    fn every_file_is_listed_in_order() {
        assert_lists_every_file("postgres", MIGRATIONS.iter());
    }

    #[test]
    fn every_migration_lets_the_last_release_run() {
        MIGRATIONS.iter().for_each(assert_allows_the_last_release);
    }

    #[test]
    fn released_migrations_are_unchanged() {
        #[rustfmt::skip]
        let released = [
            0xe151_7f76, 0x6be4_c9b6, 0x120c_afc9, 0x88b2_67ff, 0xf59c_14b5, 0x8aa3_fcac, 0xb806_a6df, 0x1873_ec4c,
            0x63de_535c, 0x17a6_09c3, 0xcc5e_5138, 0xfe8e_401c, 0xb70f_75af, 0x9e17_ab97, 0x94e7_f15f, 0x9be9_98d4,
            0x65f0_607d, 0x518e_e6c4, 0xbabf_908c,
        ];
        assert_checksums(MIGRATIONS.iter(), &released);
    }
}
