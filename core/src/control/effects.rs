//! The effects of an entry on the control state, for the [replicas' hash](crate::replica).
//!
//! They are hashed in the frozen shapes of a snapshot, so that all versions that write the same formats get
//! the same hash.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::requests::RequestTable;
use super::wire::encode_snapshot;
use super::{ServiceRecoveries, State};
use crate::access::{AccessRules, Revocations};
use crate::hash::StableHash;
use crate::job::Jobs;
use crate::saga::Sagas;
use crate::transaction::Transactions;

/// Hashes what differs between two states. Unchanged items cost nothing, because the states share them.
pub(super) fn hash(before: &State, after: &State) -> u64 {
    hash_state(&difference(before, after))
}

pub(super) fn hash_state(state: &State) -> u64 {
    let encoded = encode_snapshot(state, &RequestTable::default(), None);
    StableHash::default().bytes(&encoded).finish()
}

/// A state with only the items that were added, changed or removed, and with the small values.
fn difference(before: &State, after: &State) -> State {
    let mut transactions = Transactions::default();
    transactions.pause.clone_from(&after.transactions.pause);
    for (_, transaction) in changed(before.transactions.all(), after.transactions.all()) {
        transactions.put(Arc::unwrap_or_clone(transaction));
    }

    // A saga that has just ended is in both maps, and its end wins.
    let mut sagas = Sagas::default();
    let ended = changed(before.sagas.ended(), after.sagas.ended());
    let open = changed(before.sagas.open(), after.sagas.open());
    for saga in ended.values().chain(open.values().filter(|saga| !ended.contains_key(&saga.id))) {
        sagas.put(saga.as_ref().clone());
    }

    let mut jobs = Jobs::default();
    for (_, job) in changed(before.jobs.all(), after.jobs.all()) {
        jobs.put(Arc::unwrap_or_clone(job));
    }

    let publications_only = before.publications_only.diff(&after.publications_only).map(|item| {
        let (imbl::ordset::DiffItem::Add(name) | imbl::ordset::DiffItem::Remove(name)) = item;
        name.clone()
    });

    State {
        cluster: after.cluster,
        clock: after.clock,
        revision: after.revision,
        last_node: after.last_node,
        members: changed(&before.members, &after.members),
        services: changed(&before.services, &after.services),
        subscriptions: changed(&before.subscriptions, &after.subscriptions),
        subscription_owners: changed(&before.subscription_owners, &after.subscription_owners),
        backfills: changed(&before.backfills, &after.backfills),
        deleted_topics: changed(&before.deleted_topics, &after.deleted_topics),
        replaced_topics: changed(&before.replaced_topics, &after.replaced_topics),
        publications_only: publications_only.collect(),
        access: AccessRules(changed(&before.access.0, &after.access.0)),
        rule_owners: changed(&before.rule_owners, &after.rule_owners),
        revocations: Revocations(changed(&before.revocations.0, &after.revocations.0)),
        breakers: changed(&before.breakers, &after.breakers),
        breaker_defaults: after.breaker_defaults,
        decisions: changed(&before.decisions, &after.decisions),
        transactions,
        sagas,
        restored_sagas: changed(&before.restored_sagas, &after.restored_sagas),
        restored_at: after.restored_at,
        schedules: changed(&before.schedules, &after.schedules),
        schedule_owners: changed(&before.schedule_owners, &after.schedule_owners),
        disabled_schedules: changed(&before.disabled_schedules, &after.disabled_schedules),
        firings: changed(&before.firings, &after.firings),
        jobs,
        formats: after.formats,
        upgraded_at: after.upgraded_at,
        keeps_dead_letters: after.keeps_dead_letters,
        limits_history_by_default: after.limits_history_by_default,
        founded_with: after.founded_with,
        origins: Arc::clone(&after.origins),
        restore_hold: after.restore_hold,
        database: after.database.clone(),
        // Each node collects its own.
        recoveries: ServiceRecoveries::default(),
    }
}

/// The added and changed items as they are now, and the removed ones as they were.
fn changed<K: Ord + Clone, V: PartialEq + Clone>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
) -> OrdMap<K, V> {
    let item = |difference: DiffItem<'_, '_, K, V>| match difference {
        DiffItem::Add(key, value)
        | DiffItem::Update { new: (key, value), .. }
        | DiffItem::Remove(key, value) => (key.clone(), value.clone()),
    };
    before.diff(after).map(item).collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use crate::control::test_log::{apply_checked, upgraded};
    use crate::control::{Command, Machine, SagaCommand};
    use crate::formats::Formats;
    use crate::id::SagaId;
    use crate::port::MemoryMachine as _;
    use crate::saga;

    fn start_saga(number: u128) -> Command {
        let definition = saga::tests::definition("c").into();
        Command::Saga(SagaCommand::Start {
            id: SagaId(Uuid::from_u128(number)),
            definition,
            limits: saga::Limits::FIXED,
        })
    }

    #[test]
    fn the_hash_starts_with_the_entry_that_finishes_the_upgrade() {
        let mut machine = Machine::default();
        apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_3));
        assert_eq!(machine.replica_hash(), None);

        apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_4));
        assert!(machine.replica_hash().is_some());
    }

    #[test]
    fn with_the_formats_of_0_7_the_hash_restarts_from_the_whole_state() {
        let mut intact = Machine::default();
        apply_checked(&mut intact, Command::FinishUpgrade(Formats::V0_6));
        apply_checked(&mut intact, start_saga(1));
        let without_hash = Machine { replica_hash: None, ..intact.clone() };
        let mut damaged = intact.clone();
        damaged.state.sagas = saga::Sagas::default();

        let [intact, without_hash, damaged] = [intact, without_hash, damaged].map(|mut machine| {
            apply_checked(&mut machine, Command::FinishUpgrade(Formats::V0_7));
            machine.replica_hash()
        });

        assert_eq!(without_hash, intact);
        assert_ne!(damaged, intact);
    }

    #[test]
    fn a_repeated_finish_does_not_restart_the_hash() {
        let mut intact = upgraded();
        let mut diverged = Machine { replica_hash: Some(7), ..intact.clone() };

        apply_checked(&mut intact, Command::FinishUpgrade(Formats::V0_7));
        apply_checked(&mut diverged, Command::FinishUpgrade(Formats::V0_7));

        assert_ne!(diverged.replica_hash(), intact.replica_hash());
    }

    #[test]
    fn an_entry_with_other_effects_changes_the_hash_for_good() {
        let mut intact = upgraded();
        apply_checked(&mut intact, start_saga(1));
        let mut damaged = intact.clone();
        damaged.state.sagas = saga::Sagas::default();

        let mut are_equal_after = |command: Command| {
            apply_checked(&mut intact, command.clone());
            apply_checked(&mut damaged, command);
            intact.replica_hash() == damaged.replica_hash()
        };
        assert!(are_equal_after(start_saga(2)));
        assert!(!are_equal_after(start_saga(1)), "only one of them knew this saga");
        assert!(!are_equal_after(start_saga(3)));
    }
}
