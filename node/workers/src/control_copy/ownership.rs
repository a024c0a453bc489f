//! Decides whether a cluster may write the copy that it finds in the database.

use hub_core::control::State;
use hub_core::formats::Formats;
use hub_core::port::{CopyHeader, MIN_COPY_SILENCE};
use uuid::Uuid;

/// Why a cluster leaves a copy alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conflict {
    /// Another cluster still writes it, or has done so a moment ago.
    InUse,
    /// This cluster was restored from a backup, and an operator may yet prefer the copy.
    NotResumed,
    /// This cluster began with empty folders beside the copy, and has to stop. A node refuses to found such a
    /// cluster, but two nodes can each found one at the same moment, on a database without a copy.
    NewCluster,
    /// The same for a cluster that an earlier version has founded, and that has a state of its own by now. It
    /// goes on, unless a repeated request could start the other's open sagas or transactions again.
    Tolerated,
}

/// `accepted` is the cluster whose copy an operator has given up.
pub(super) fn find_conflict(
    copy: &CopyHeader,
    state: &State,
    generation: u64,
    accepted: Option<Uuid>,
) -> Option<Conflict> {
    if Some(copy.source.cluster.as_u128()) == state.cluster {
        // A later generation was recovered from another node's folder.
        return (copy.source.generation > generation).then_some(Conflict::InUse);
    }

    if state.restore_hold.is_some() {
        Some(Conflict::NotResumed)
    } else if state.origins.is_empty() && accepted != Some(copy.source.cluster) {
        let is_tolerated = state.founded_with < Some(Formats::V0_7) && !copy.has_open_work;
        Some(if is_tolerated { Conflict::Tolerated } else { Conflict::NewCluster })
    } else {
        (copy.age < MIN_COPY_SILENCE).then_some(Conflict::InUse)
    }
}

impl Conflict {
    /// What an operator has to know.
    pub(super) fn explain(self, copy: &CopyHeader) -> String {
        let (cluster, at) = (copy.source.cluster, copy.written_at);
        let restore = format!(
            "the database has the services, sagas and other control state of the cluster {cluster} as of {at}, and no copy of \
             this one's. To continue with that state, stop all nodes and run `message-hub backup restore --from-database --data \
             FOLDER`"
        );

        match self {
            Self::InUse => format!(
                "another cluster, {cluster}, writes its control state to this database, so this one keeps no copy: stop one of them"
            ),
            Self::NewCluster => format!(
                "this cluster is new, but the database has the control state of the cluster {cluster}, as of {at}. Empty the data \
                 folder. Then join that cluster with --join, or if its nodes are lost, run `message-hub backup restore \
                 --from-database --data FOLDER`. To give up its state, set MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={cluster}"
            ),
            Self::NotResumed => format!("{restore}. `message-hub cluster resume` overwrites it"),
            Self::Tolerated => {
                format!(
                    "{restore}. To overwrite it, restart the nodes with MESSAGE_HUB_POSTGRES__ACCEPT_DATABASE={cluster}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hub_core::control::RestoreHold;
    use hub_core::port::{CopySource, CopyVersion};
    use hub_core::time::Timestamp;

    use super::*;

    const OWN: u128 = 1;
    const OTHER: u128 = 2;

    fn copy(cluster: u128, generation: u64, age: Duration) -> CopyHeader {
        CopyHeader {
            version: CopyVersion { sequence: 1, root: Uuid::nil() },
            source: CopySource { cluster: Uuid::from_u128(cluster), generation, term: 1, revision: 1 },
            has_open_work: false,
            written_at: Timestamp::EPOCH,
            age,
        }
    }

    fn new_cluster() -> State {
        State { cluster: Some(OWN), founded_with: Some(Formats::V0_7), ..State::default() }
    }

    #[test]
    fn a_cluster_writes_its_own_copy_unless_a_later_generation_does() {
        let conflict =
            |generation| find_conflict(&copy(OWN, generation, Duration::ZERO), &new_cluster(), 1, None);

        assert_eq!([0, 1, 2].map(conflict), [None, None, Some(Conflict::InUse)]);
    }

    #[test]
    fn a_new_cluster_overwrites_only_the_copy_that_an_operator_has_named() {
        let silent = copy(OTHER, 0, MIN_COPY_SILENCE);
        let conflict =
            |accepted: Option<u128>| find_conflict(&silent, &new_cluster(), 0, accepted.map(Uuid::from_u128));

        let refused = Some(Conflict::NewCluster);
        assert_eq!([None, Some(3), Some(OTHER)].map(conflict), [refused, refused, None]);
    }

    #[test]
    fn an_upgraded_cluster_goes_on_beside_another_copy_unless_that_has_open_work() {
        let upgraded = State { founded_with: Some(Formats::V0_6), ..new_cluster() };
        let conflict = |has_open_work| {
            find_conflict(
                &CopyHeader { has_open_work, ..copy(OTHER, 0, MIN_COPY_SILENCE) },
                &upgraded,
                0,
                None,
            )
        };

        assert_eq!([false, true].map(conflict), [Some(Conflict::Tolerated), Some(Conflict::NewCluster)]);
    }

    #[test]
    fn a_restored_cluster_overwrites_a_copy_once_it_is_resumed_and_the_other_is_silent() {
        let resumed = State { origins: [OTHER].into(), ..new_cluster() };
        let paused =
            State { restore_hold: Some(RestoreHold { backup_at: Timestamp::EPOCH }), ..resumed.clone() };
        let conflict = |state, age| find_conflict(&copy(OTHER, 0, age), state, 1, None);

        assert_eq!(conflict(&paused, MIN_COPY_SILENCE), Some(Conflict::NotResumed));
        assert_eq!(conflict(&resumed, Duration::from_secs(1)), Some(Conflict::InUse));
        assert_eq!(conflict(&resumed, MIN_COPY_SILENCE), None);
    }
}
