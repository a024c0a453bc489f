//! The size of the database above which history is deleted.

use crate::control::State;
use crate::formats::Formats;

/// The most space that is left for the write-ahead log, the end of the Raft log, and what arrives between two
/// checks.
const MAX_MARGIN: u64 = 512 << 20;

/// The volume of a node's data folder. Neither figure includes the space that has to stay free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its size.
    pub usable_bytes: u64,
    /// The same without the files that do not belong to the message store.
    pub available_bytes: u64,
}

impl Volume {
    /// Two fifths: a node that gets a snapshot holds two databases for a while, beside its logs.
    const fn auto_limit(&self) -> u64 {
        self.usable_bytes / 5 * 2
    }

    /// The largest database with which the node still accepts messages. `None` if it refuses them even with
    /// an empty one, so that deleting history does not help.
    fn capacity(self) -> Option<u64> {
        (self.available_bytes > 0).then(|| self.available_bytes - MAX_MARGIN.min(self.available_bytes / 4))
    }
}

/// The setting `messages.retention_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryLimit {
    /// History goes only by its age.
    Unlimited,
    /// A share of the smallest volume.
    Auto,
    /// A fixed size.
    Bytes(u64),
}

impl HistoryLimit {
    /// The limit that applies in this cluster, with or without a setting.
    #[must_use]
    pub fn effective(setting: Option<Self>, state: &State) -> Self {
        // An earlier version has restored it without a limit.
        let was_restored = !state.origins.is_empty() && state.formats >= Formats::V0_7;
        match setting {
            Some(limit) => limit,
            None if state.limits_history_by_default || was_restored => Self::Auto,
            None => Self::Unlimited,
        }
    }

    /// The limit for voters with these volumes, as far as they are known. It is never so high that a majority
    /// would refuse messages first.
    #[must_use]
    pub fn resolve(self, volumes: &[Option<Volume>]) -> Option<u64> {
        let wanted = match self {
            Self::Unlimited => return None,
            Self::Auto => volumes.iter().flatten().map(Volume::auto_limit).min()?,
            Self::Bytes(bytes) => bytes,
        };

        (!volumes.is_empty()).then(|| wanted.min(Self::capacity(volumes)))
    }

    /// The largest database with which a majority still accepts messages.
    pub fn capacity(volumes: &[Option<Volume>]) -> u64 {
        // The median, so that other files on one node's disk do not cost all nodes their history.
        let mut capacities: Vec<u64> =
            volumes.iter().map(|volume| volume.and_then(Volume::capacity).unwrap_or(u64::MAX)).collect();
        capacities.sort_unstable();
        capacities.get(capacities.len() / 2).copied().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::{Machine, RestoreParams};
    use crate::time::Timestamp;

    const GIB: u64 = 1 << 30;

    fn volumes<const N: usize>(sizes: [(u64, u64); N]) -> [Option<Volume>; N] {
        sizes
            .map(|(usable, available)| Volume {
                usable_bytes: usable * GIB,
                available_bytes: available * GIB,
            })
            .map(Some)
    }

    #[test]
    fn a_restored_cluster_has_a_limit_unless_an_operator_turns_it_off() {
        let restore = RestoreParams { cluster: 9, incarnation: 9, backup_at: Timestamp::EPOCH };
        let (restored, _) = Machine::default().restored(&restore);

        assert_eq!(HistoryLimit::effective(None, restored.state()), HistoryLimit::Auto);
        assert_eq!(
            HistoryLimit::effective(Some(HistoryLimit::Unlimited), restored.state()),
            HistoryLimit::Unlimited
        );
    }

    #[test]
    fn a_cluster_that_an_earlier_version_restored_gets_a_limit_once_the_upgrade_is_finished() {
        let limit = |formats, origins: &[u128]| {
            HistoryLimit::effective(None, &State { formats, origins: origins.into(), ..State::default() })
        };

        assert_eq!(limit(Formats::V0_6, &[5]), HistoryLimit::Unlimited);
        assert_eq!(limit(Formats::V0_7, &[5]), HistoryLimit::Auto);
        assert_eq!(limit(Formats::V0_7, &[]), HistoryLimit::Unlimited, "it was only upgraded");
    }

    #[test]
    fn auto_is_two_fifths_of_the_smallest_volume() {
        assert_eq!(HistoryLimit::Auto.resolve(&volumes([(50, 50), (10, 10), (50, 50)])), Some(4 * GIB));
    }

    #[test]
    fn other_files_lower_the_limit_only_if_they_fill_a_majority_of_the_disks() {
        assert_eq!(HistoryLimit::Auto.resolve(&volumes([(10, 1), (10, 10), (10, 10)])), Some(4 * GIB));
        assert_eq!(HistoryLimit::Auto.resolve(&volumes([(10, 1), (10, 1), (10, 10)])), Some(768 << 20));
    }

    #[test]
    fn a_full_disk_alone_does_not_lower_the_limit_while_the_others_are_unknown() {
        let [full] = volumes([(10, 1)]);
        assert_eq!(HistoryLimit::Auto.resolve(&[full, None, None]), Some(4 * GIB));
    }

    #[test]
    fn history_stays_if_deleting_all_of_it_would_not_free_the_reserve() {
        assert_eq!(HistoryLimit::Auto.resolve(&volumes([(10, 0)])), Some(4 * GIB));
    }

    #[test]
    fn a_limit_above_the_disk_still_gives_way_to_new_messages() {
        assert_eq!(HistoryLimit::Bytes(8 * GIB).resolve(&volumes([(10, 10)])), Some(8 * GIB));
        assert_eq!(HistoryLimit::Bytes(80 * GIB).resolve(&volumes([(10, 10)])), Some(9_728 << 20));
    }

    #[test]
    fn nothing_is_limited_without_a_limit_or_a_measured_volume() {
        assert_eq!(HistoryLimit::Unlimited.resolve(&volumes([(10, 1)])), None);
        assert_eq!(HistoryLimit::Auto.resolve(&[]), None);
    }
}
