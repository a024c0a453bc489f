//! Pages of the tables in the control state, by their keys.

use std::fmt::Display;
use std::ops::Bound;
use std::str::FromStr;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::registry::Service;

use crate::extract::Params;

const DEFAULT_LIMIT: u32 = 100;
const MAX_LIMIT: u32 = 1_000;

/// Where a page starts, and how long it is.
pub(crate) struct Pager<K> {
    pub(crate) after: Option<K>,
    pub(crate) limit: usize,
}

impl<K: FromStr + Display + Clone> Pager<K> {
    /// Reads the `cursor` and `limit` parameters.
    pub(crate) fn from_params(params: &mut Params) -> Self {
        let after = params.parsed("cursor", "the `next_cursor` of the previous page");
        let limit = params.number("limit", 1, MAX_LIMIT).unwrap_or(DEFAULT_LIMIT) as usize;
        Self { after, limit }
    }

    /// The keys from the start of the page on.
    pub(crate) fn range(&self) -> (Bound<K>, Bound<K>) {
        (self.after.clone().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
    }

    /// The first entries of [`Self::range`], and where the next page starts.
    pub(crate) fn take<T>(
        &self,
        mut entries: impl Iterator<Item = (impl Display, T)>,
    ) -> (Vec<T>, Option<String>) {
        let (keys, items): (Vec<_>, Vec<_>) = entries.by_ref().take(self.limit).unzip();
        (items, keys.last().filter(|_| entries.next().is_some()).map(ToString::to_string))
    }
}

/// Pages of what each service has.
pub(crate) type ServicePager = Pager<ServiceName>;

impl ServicePager {
    /// The items of the page, and where the next one starts. `show` gives `None` for a service that is left
    /// out.
    pub(crate) fn page<T>(
        &self,
        state: &State,
        show: impl Fn(&Service) -> Option<T>,
    ) -> (Vec<T>, Option<String>) {
        self.take(
            state.services.range(self.range()).filter_map(|(name, service)| Some((name, show(service)?))),
        )
    }
}
