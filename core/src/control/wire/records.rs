//! The control state as many small records, so that a copy of it is kept current by writing only what has
//! changed. A record is a series of the parts of a snapshot.
//!
//! The *root* has all that no record has. It leaves out the remembered requests, which last for a minute.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

use super::saga;
use super::snapshot::{decode_part, decode_snapshot, encode_snapshot, write_parts};
use super::transaction::transaction_part;
use crate::access::{AccessRules, Revocations};
use crate::codec::{CodecError, Envelope};
use crate::control::requests::RequestTable;
use crate::control::{Machine, State};
use crate::formats::Formats;
use crate::id::RequestId;
use crate::job::Jobs;
use crate::saga::Sagas;
use crate::transaction::Transactions;

/// A record that one state has, and another lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordChange {
    /// The later state has it.
    Added(Bytes),
    /// The earlier state had it.
    Removed(Bytes),
}

impl State {
    /// Encodes the root.
    #[must_use]
    pub fn root_record(&self) -> Vec<u8> {
        let mut transactions = Transactions::default();
        transactions.pause.clone_from(&self.transactions.pause);

        let root = Self {
            services: OrdMap::new(),
            subscriptions: OrdMap::new(),
            subscription_owners: OrdMap::new(),
            schedule_owners: OrdMap::new(),
            rule_owners: OrdMap::new(),
            backfills: OrdMap::new(),
            access: AccessRules::default(),
            revocations: Revocations::default(),
            breakers: OrdMap::new(),
            decisions: OrdMap::new(),
            schedules: OrdMap::new(),
            firings: OrdMap::new(),
            jobs: Jobs::default(),
            sagas: Sagas::default(),
            transactions,
            deleted_topics: OrdMap::new(),
            replaced_topics: OrdMap::new(),
            publications_only: OrdSet::new(),
            restored_sagas: OrdMap::new(),
            disabled_schedules: OrdMap::new(),
            ..self.clone()
        };
        encode_snapshot(&root, &RequestTable::default(), None)
    }

    /// Reports how the records differ from those of an earlier state; since the default state, that is all of
    /// them. Unchanged items cost nothing, because the states share them.
    ///
    /// A record is found by its content, which depends on the formats. So if those differ, all records are
    /// removed and added again.
    pub fn record_changes(&self, before: &Self, mut report: impl FnMut(RecordChange)) {
        if before.formats == self.formats {
            self.diff_records(before, self.formats, &mut report);
        } else {
            let empty = Self::default();
            empty.diff_records(before, before.formats, &mut report);
            self.diff_records(&empty, self.formats, &mut report);
        }
    }

    fn diff_records(&self, before: &Self, formats: Formats, report: impl FnMut(RecordChange)) {
        let mut diff = Diff { before, after: self, formats, report };

        diff.items(|state| &state.services, |state, item| state.services = item);
        diff.items(|state| &state.subscriptions, |state, item| state.subscriptions = item);
        diff.items(|state| &state.subscription_owners, |state, item| state.subscription_owners = item);
        diff.items(|state| &state.schedule_owners, |state, item| state.schedule_owners = item);
        diff.items(|state| &state.rule_owners, |state, item| state.rule_owners = item);
        diff.items(|state| &state.backfills, |state, item| state.backfills = item);
        diff.items(|state| &state.access.0, |state, item| state.access.0 = item);
        diff.items(|state| &state.revocations.0, |state, item| state.revocations.0 = item);
        diff.items(|state| &state.breakers, |state, item| state.breakers = item);
        diff.items(|state| &state.decisions, |state, item| state.decisions = item);
        diff.items(|state| &state.schedules, |state, item| state.schedules = item);
        diff.items(|state| &state.firings, |state, item| state.firings = item);
        diff.items(
            |state| state.jobs.all(),
            |state, item| item.into_iter().for_each(|(_, job)| state.jobs.put(Arc::unwrap_or_clone(job))),
        );

        diff.encoded_items(
            |state| state.sagas.open(),
            |_, saga| encode_part(&saga::snapshot_part(saga, formats)),
        );
        diff.encoded_items(
            |state| state.sagas.ended(),
            |_, saga| encode_part(&saga::snapshot_part(saga, formats)),
        );
        diff.encoded_items(
            |state| state.transactions.all(),
            |_, one| encode_part(&transaction_part(one, formats)),
        );

        diff.whole(|state| &state.deleted_topics, |state, all| state.deleted_topics = all);
        diff.whole(|state| &state.replaced_topics, |state, all| state.replaced_topics = all);
        diff.whole(|state| &state.publications_only, |state, all| state.publications_only = all);
        diff.whole(|state| &state.restored_sagas, |state, all| state.restored_sagas = all);
        diff.whole(|state| &state.disabled_schedules, |state, all| state.disabled_schedules = all);
    }
}

impl Machine {
    /// Puts a state together from its root and its records, in any order.
    ///
    /// # Errors
    /// One of them is damaged, or comes from a newer version.
    pub fn from_records(root: Bytes, records: impl IntoIterator<Item = Bytes>) -> Result<Self, CodecError> {
        let mut machine = decode_snapshot(root)?;
        for mut record in records {
            while !record.is_empty() {
                let (_, part) = Envelope::read(&mut record)?;
                decode_part(&mut machine, &part)?;
            }
        }
        Ok(machine)
    }
}

struct Diff<'a, F> {
    before: &'a State,
    after: &'a State,
    formats: Formats,
    report: F,
}

impl<F: FnMut(RecordChange)> Diff<'_, F> {
    /// A record for each item of a map. `set` puts a map of one item into an empty state.
    fn items<K: Ord + Clone, V: PartialEq + Clone>(
        &mut self,
        map: fn(&State) -> &OrdMap<K, V>,
        set: fn(&mut State, OrdMap<K, V>),
    ) {
        let formats = self.formats;
        self.encoded_items(map, |key, value| {
            encode_alone(set, OrdMap::unit(key.clone(), value.clone()), formats)
        });
    }

    fn encoded_items<K: Ord, V: PartialEq>(
        &mut self,
        map: fn(&State) -> &OrdMap<K, V>,
        encode: impl Fn(&K, &V) -> Bytes,
    ) {
        for difference in map(self.before).diff(map(self.after)) {
            if let DiffItem::Remove(key, value) | DiffItem::Update { old: (key, value), .. } = difference {
                (self.report)(RecordChange::Removed(encode(key, value)));
            }
            if let DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } = difference {
                (self.report)(RecordChange::Added(encode(key, value)));
            }
        }
    }

    /// One record for a collection that is a single part of a snapshot, unless it is empty.
    fn whole<T: PartialEq + Clone + Default>(&mut self, get: fn(&State) -> &T, set: fn(&mut State, T)) {
        let (old, new) = (get(self.before), get(self.after));
        if old == new {
            return;
        }

        if *old != T::default() {
            (self.report)(RecordChange::Removed(encode_alone(set, old.clone(), self.formats)));
        }
        if *new != T::default() {
            (self.report)(RecordChange::Added(encode_alone(set, new.clone(), self.formats)));
        }
    }
}

/// The parts of a state that has nothing but this value.
fn encode_alone<T>(set: fn(&mut State, T), value: T, formats: Formats) -> Bytes {
    let mut state = State::default();
    set(&mut state, value);

    let mut out = BytesMut::new();
    write_parts(&state, formats, &mut out);
    out.freeze()
}

fn encode_part(part: &Envelope) -> Bytes {
    let mut out = BytesMut::new();
    part.write(RequestId(Uuid::nil()), &mut out);
    out.freeze()
}
