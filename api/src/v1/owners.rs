//! Whose values a call sets, and how a response shows [who has set what](hub_core::ownership).
//!
//! The call decides the owner, and the token only has to allow it. So a worker that happens to have an
//! operator's token still sets the service's own values.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use hub_core::control::State;
use hub_core::ownership::{Change, Fields, Owned, Owner, Resource, Update};

use crate::extract::Params;

/// What the query of a call that sets all its caller's values says about that caller.
#[derive(Clone, Copy)]
pub(super) struct Author {
    pub(super) owner: Owner,
    pub(super) take_over: bool,
}

impl Author {
    /// Reads [`ManifestParams`](crate::parameters::ManifestParams). A service may apply a file for itself,
    /// but must not replace the manifest of its operators with it.
    pub(super) fn read(params: &mut Params, is_admin: bool) -> Self {
        let is_manifest = params.flag("manifest") && is_admin;
        let owner = if is_manifest { Owner::Manifest } else { Owner::Registration };
        Self { owner, take_over: params.flag("take_over") }
    }

    /// The update that replaces all its values.
    pub(super) fn replace<T: Resource>(self, values: T, label: Option<Arc<str>>) -> Update<T, T::Field> {
        Update { owner: self.owner, change: Change::Replace(values), label, take_over: self.take_over }
    }
}

/// The owner of a patch, or of another act that nothing repeats at a start.
pub(super) const fn operator_or_own(is_admin: bool) -> Owner {
    if is_admin { Owner::Operator } else { Owner::Registration }
}

/// Who removes something, by [`PruneParam`](crate::parameters::PruneParam), and a manifest's label.
pub(super) fn read_remover(params: &mut Params, is_admin: bool) -> (Owner, Option<Arc<str>>) {
    match params.text("prune").filter(|_| is_admin) {
        Some(label) => (Owner::Manifest, Some(label.into())),
        None => (operator_or_own(is_admin), None),
    }
}

/// The same as an update.
pub(super) fn read_removal<T: Resource>(params: &mut Params, is_admin: bool) -> Update<T, T::Field> {
    let (owner, label) = read_remover(params, is_admin);
    Update { label, ..Update::new(owner, Change::Remove) }
}

/// The owner of each field, by their names; `None` if the cluster does not record them yet.
pub(super) fn owner_names<T: Fields>(state: &State, values: &Owned<T>) -> Option<BTreeMap<String, String>> {
    let owners = values.owners().map(|(field, owner)| (field.to_string(), owner.into_str().to_owned()));
    state.owns_all_values().then(|| owners.collect())
}

/// The values that do not apply, by the name of their owner.
pub(super) fn overridden<T: Fields>(values: &Owned<T>) -> BTreeMap<String, T> {
    values.overridden_values().into_iter().map(|(owner, own)| (owner.into_str().to_owned(), own)).collect()
}

/// What an operator sets before the upgrade is finished has no owner.
pub(super) const NOT_LASTING: &str = "the next start of the service or the next `apply` can undo this. To make it last, finish the upgrade, and set it again";

/// One sentence for each part of an update that does not show in the `values` that it has made of those
/// `before`.
pub(super) fn warnings<T: Fields>(
    state: &State,
    update: &Update<T, T::Field>,
    before: &Owned<T>,
    values: &Owned<T>,
) -> Vec<String> {
    let (given, unset) = match &update.change {
        Change::Replace(given) => (given, &[][..]),
        Change::Patch { set, unset } => (set, unset.as_slice()),
        Change::Remove => return Vec::new(),
    };

    let applied = values.applied();
    let differs = |field: &T::Field| {
        let mut wanted = applied.clone();
        wanted.copy(field, given);
        given.has(field) && wanted != applied
    };
    let overridden = values.overridden(update.owner).filter(|(field, _)| differs(field));
    let remaining = unset.iter().filter_map(|field| {
        before.owner_of(field).filter(|owner| *owner != update.owner).map(|owner| stays(field, owner))
    });
    let is_temporary = update.owner == Owner::Operator && !state.owns_all_values() && *given != T::default();

    let warnings = overridden.map(|(field, by)| does_not_apply(field, by)).chain(remaining);
    warnings.chain(is_temporary.then(|| NOT_LASTING.to_owned())).collect()
}

pub(super) fn does_not_apply(field: impl Display, by: Owner) -> String {
    format!("`{field}` does not apply as given: {} overrides it", by.with_article())
}

pub(super) fn stays(field: impl Display, by: Owner) -> String {
    format!("`{field}` stays, because {} has set it", by.with_article())
}
