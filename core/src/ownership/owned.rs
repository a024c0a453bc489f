//! The values of all owners, and those among them that apply.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::Owner;

/// What one owner has set: fields, each of which may have a value. The default has none.
pub trait Fields: Clone + Default + PartialEq {
    /// A field that has an owner of its own. It is displayed as its name in the API.
    type Field: Clone + Ord + Display;

    /// The fields that have a value.
    fn named(&self) -> impl Iterator<Item = Self::Field>;

    /// Gives the field the value that it has in `source`, or none.
    fn copy(&mut self, field: &Self::Field, source: &Self);

    /// Whether the field has a value.
    fn has(&self, field: &Self::Field) -> bool {
        self.named().any(|named| named == *field)
    }

    /// The owner whose value of another field keeps `owner`'s value of this one from applying.
    fn suspended_by(_owned: &Owned<Self>, _field: &Self::Field, _owner: Option<Owner>) -> Option<Owner> {
        None
    }
}

impl<K: Clone + Ord + Display, V: Clone + PartialEq> Fields for BTreeMap<K, V> {
    type Field = K;

    fn named(&self) -> impl Iterator<Item = K> {
        self.keys().cloned()
    }

    fn copy(&mut self, key: &K, source: &Self) {
        match source.get(key) {
            Some(value) => self.insert(key.clone(), value.clone()),
            None => self.remove(key),
        };
    }

    fn has(&self, key: &K) -> bool {
        self.contains_key(key)
    }
}

/// Values, by who has set them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned<T> {
    /// What each owner has set. No entry is empty. Boxed, because a map reserves room for eleven.
    pub by_owner: BTreeMap<Owner, Box<T>>,
    /// What was set before the cluster recorded owners. Every owner may change and reset it.
    pub unowned: T,
}

impl<T: Fields> Owned<T> {
    /// Values that have no owner yet.
    pub const fn unowned(values: T) -> Self {
        Self { by_owner: BTreeMap::new(), unowned: values }
    }

    /// Whether nobody has set anything.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Replaces all that `owner` has set, and resets what has no owner. The `kept` fields change only if
    /// `given` names them.
    pub fn replace(&mut self, owner: Owner, mut given: T, kept: &[T::Field]) {
        let previous = self.by_owner.remove(&owner).unwrap_or_default();
        let unowned = std::mem::take(&mut self.unowned);

        for field in kept {
            if !given.has(field) {
                given.copy(field, &previous);
                self.unowned.copy(field, &unowned);
            }
        }
        self.store(owner, given);
    }

    /// Gives back the values of `owner` for the fields in `unset`, and then adds those of `set`.
    pub fn patch(&mut self, owner: Owner, set: &T, unset: impl IntoIterator<Item = T::Field>) {
        let mut own = self.by_owner.remove(&owner).unwrap_or_default();
        let empty = T::default();

        for field in unset {
            own.copy(&field, &empty);
            self.unowned.copy(&field, &empty);
        }
        for field in set.named() {
            own.copy(&field, set);
            self.unowned.copy(&field, &empty);
        }
        self.store(owner, *own);
    }

    fn store(&mut self, owner: Owner, values: T) {
        if values != T::default() {
            self.by_owner.insert(owner, Box::new(values));
        }
    }

    /// The values that apply.
    pub fn applied(&self) -> T {
        let mut applied = T::default();
        for field in self.fields() {
            if let Some((_, source)) = self.source(&field) {
                applied.copy(&field, source);
            }
        }
        applied
    }

    /// Each field that has an owner, with the owner whose value applies.
    pub fn owners(&self) -> impl Iterator<Item = (T::Field, Owner)> {
        self.fields().into_iter().filter_map(|field| self.owner_of(&field).map(|owner| (field, owner)))
    }

    /// The owner whose value of the field applies.
    pub fn owner_of(&self, field: &T::Field) -> Option<Owner> {
        self.source(field)?.0
    }

    /// The fields whose value by `owner` does not apply, each with the owner who overrides it.
    pub fn overridden(&self, owner: Owner) -> impl Iterator<Item = (T::Field, Owner)> {
        let own = self.by_owner.get(&owner).into_iter().flat_map(|values| values.named());
        own.filter_map(move |field| {
            let (highest, _) = self.highest(&field)?;
            let by = T::suspended_by(self, &field, highest).or(highest)?;
            (by != owner).then_some((field, by))
        })
    }

    /// The values that do not apply, by owner.
    pub fn overridden_values(&self) -> BTreeMap<Owner, T> {
        let mut all = BTreeMap::<Owner, T>::new();
        for (owner, values) in &self.by_owner {
            for (field, _) in self.overridden(*owner) {
                all.entry(*owner).or_default().copy(&field, values);
            }
        }
        all
    }

    /// The values as they would be if nobody overrode `owner`.
    #[must_use]
    pub fn up_to(&self, owner: Owner) -> Self {
        let mut values = self.clone();
        values.by_owner.retain(|other, _| *other <= owner);
        values
    }

    /// What remains when `owner` removes the whole: the values of the higher owners.
    #[must_use]
    pub fn above(&self, owner: Owner) -> Self {
        let mut by_owner = self.by_owner.clone();
        by_owner.retain(|other, _| *other > owner);
        Self { by_owner, unowned: T::default() }
    }

    /// Whose value of the field applies, and their values. `None` if the default applies.
    pub fn source(&self, field: &T::Field) -> Option<(Option<Owner>, &T)> {
        self.highest(field).filter(|(owner, _)| T::suspended_by(self, field, *owner).is_none())
    }

    fn highest(&self, field: &T::Field) -> Option<(Option<Owner>, &T)> {
        self.layers().find(|(_, values)| values.has(field))
    }

    fn fields(&self) -> BTreeSet<T::Field> {
        self.layers().flat_map(|(_, values)| values.named()).collect()
    }

    /// The highest owner first.
    fn layers(&self) -> impl Iterator<Item = (Option<Owner>, &T)> {
        let owned = self.by_owner.iter().rev().map(|(owner, values)| (Some(*owner), &**values));
        owned.chain([(None, &self.unowned)])
    }
}
