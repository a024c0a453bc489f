//! Pages of what each service has, by the names of the services.

use std::ops::Bound;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::registry::Service;

use crate::extract::Params;

const DEFAULT_LIMIT: u32 = 100;
const MAX_LIMIT: u32 = 1_000;

/// Where a page starts, and how long it is.
pub(crate) struct ServicePager {
    after: Option<ServiceName>,
    limit: usize,
}

impl ServicePager {
    /// Reads the `cursor` and `limit` parameters.
    pub(crate) fn from_params(params: &mut Params) -> Self {
        let after = params.parsed("cursor", "the `next_cursor` of the previous page");
        let limit = params.number("limit", 1, MAX_LIMIT).unwrap_or(DEFAULT_LIMIT) as usize;
        Self { after, limit }
    }

    /// The items of the page, and where the next one starts. `show` gives `None` for a service that is left out.
    pub(crate) fn page<T>(
        &self,
        state: &State,
        show: impl Fn(&Service) -> Option<T>,
    ) -> (Vec<T>, Option<String>) {
        let start = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let services = state.services.range::<_, ServiceName>((start, Bound::Unbounded));
        let mut shown = services.filter_map(|(name, service)| Some((name, show(service)?)));
        let mut items = Vec::new();
        let mut last = None;
        for (name, item) in shown.by_ref().take(self.limit) {
            items.push(item);
            last = Some(name.to_string());
        }
        (items, last.filter(|_| shown.next().is_some()))
    }
}
