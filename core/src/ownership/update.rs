//! One owner's change of a subscription, a schedule or an access rule, and what other owners do not allow.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Fields, Owned, Owner};

/// Values that make something exist, once enough of them are set.
pub trait Resource: Fields {
    /// Whether these are enough.
    fn is_complete(&self) -> bool;

    /// The fields that a registration changes only if it names them.
    fn kept_by_registrations() -> Vec<Self::Field> {
        Vec::new()
    }
}

/// Why another owner's decision does not allow a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Conflict {
    /// A removal would end what a higher owner has set.
    #[error("{} has set it", owner.with_article())]
    HigherOwner { owner: Owner },
    /// A manifest would change what another one owns.
    #[error("it belongs to the manifest with the label {label:?}")]
    OtherManifest {
        /// The label of the other one.
        label: Arc<str>,
    },
}

/// All manifests are one [`Owner`], and their labels tell them apart.
///
/// # Errors
/// A manifest with the label `given` would change what carries another one.
pub fn check_label(
    owner: Owner,
    given: Option<&Arc<str>>,
    current: Option<&Arc<str>>,
) -> Result<(), Conflict> {
    match current {
        Some(label) if owner == Owner::Manifest && given != current => {
            Err(Conflict::OtherManifest { label: Arc::clone(label) })
        }
        _ => Ok(()),
    }
}

impl<T: Fields> Owned<T> {
    /// Whether `owner` may give these values another label. Only a manifest can take them from a manifest.
    pub fn may_relabel(&self, owner: Owner) -> bool {
        owner == Owner::Manifest || !self.by_owner.contains_key(&Owner::Manifest)
    }
}

/// What the owners have set of a [`Resource`]. The values of higher owners outlast a removal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Labelled<T> {
    pub values: Owned<T>,
    /// Names the manifest that manages it.
    pub label: Option<Arc<str>>,
}

/// What an owner does to its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change<T, F> {
    /// These replace all that it has set.
    Replace(T),
    /// Only the named fields change.
    Patch {
        set: T,
        /// The fields that it gives back.
        unset: Vec<F>,
    },
    /// Removes the whole, with the values of the lower owners. A manifest removes only its own, so that the
    /// result is the same before and after the service's next start.
    Remove,
}

/// A change of the values `T`, whose fields are `F`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update<T, F> {
    /// Whose values change.
    pub owner: Owner,
    /// How they change.
    pub change: Change<T, F>,
    /// The label from now on; with `None`, it stays. A manifest's must be the current one, if there is one.
    pub label: Option<Arc<str>>,
    /// Whether a manifest may change what carries another label.
    pub take_over: bool,
}

impl<T: Resource> Update<T, T::Field> {
    /// An update without a label.
    pub const fn new(owner: Owner, change: Change<T, T::Field>) -> Self {
        Self { owner, change, label: None, take_over: false }
    }

    /// What the owners have set afterwards.
    ///
    /// # Errors
    /// It would undo what a higher owner or another manifest has set.
    pub fn apply_to(&self, old: &Labelled<T>) -> Result<Labelled<T>, Conflict> {
        let Self { owner, change, label, take_over } = self;
        if !take_over {
            check_label(*owner, label.as_ref(), old.label.as_ref())?;
        }

        let mut values = old.values.clone();
        match change {
            Change::Replace(given) if *owner == Owner::Registration => {
                values.replace(*owner, given.clone(), &T::kept_by_registrations());
            }
            Change::Replace(given) => values.replace(*owner, given.clone(), &[]),
            Change::Patch { set, unset } => values.patch(*owner, set, unset.iter().cloned()),
            Change::Remove if *owner == Owner::Manifest => {
                values.replace(*owner, T::default(), &[]);
                return Ok(Labelled { values, label: None });
            }
            Change::Remove => return old.removed_by(*owner),
        }

        let label = label.clone().filter(|_| old.values.may_relabel(*owner));
        Ok(Labelled { values, label: label.or_else(|| old.label.clone()) })
    }
}

impl<T: Resource> Labelled<T> {
    /// What the owners above `owner` have set.
    #[must_use]
    pub fn above(&self, owner: Owner) -> Self {
        let values = self.values.above(owner);
        let label = self.label.clone().filter(|_| values.by_owner.contains_key(&Owner::Manifest));
        Self { values, label }
    }

    fn removed_by(&self, owner: Owner) -> Result<Self, Conflict> {
        let rest = self.above(owner);
        let is_enough = |owner: &Owner| rest.values.up_to(*owner).applied().is_complete();

        match rest.values.by_owner.keys().copied().find(is_enough) {
            Some(owner) => Err(Conflict::HigherOwner { owner }),
            None => Ok(rest),
        }
    }
}
