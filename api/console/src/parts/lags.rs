//! The backlogs of subscribers, from all their senders.

use hub_types::stats::{ServiceStats, ServiceStatsPage};

use crate::api::Problem;
use crate::request::PageRequest;
use crate::text;
use crate::viewer::Viewer;

#[derive(Default)]
pub(crate) struct Lags {
    /// The services that have a backlog.
    lagging: Vec<ServiceStats>,
    /// Whether these are all.
    is_complete: bool,
}

impl Lags {
    pub(crate) async fn read(request: &PageRequest) -> Result<Self, Problem> {
        let page = request.get_optional("/api/v1/stats/services?sort=backlog&limit=500").await?;
        let Some(ServiceStatsPage { mut items, next_cursor, .. }) = page else { return Ok(Self::default()) };

        let least = items.last().and_then(|last| last.backlog);
        let is_complete = least.is_some_and(|least| least == 0 || next_cursor.is_none());
        items.retain(|service| service.backlog > Some(0));
        Ok(Self { lagging: items, is_complete })
    }

    pub(crate) fn describe(&self, me: &Viewer, name: &str) -> String {
        let Some(service) = self.lagging.iter().find(|service| service.name.as_str() == name) else {
            let is_known = self.is_complete && me.may("services:read cluster:admin", name);
            return if is_known { "no backlog" } else { "backlog unknown" }.to_owned();
        };

        let due = service.oldest_due_seconds.filter(|seconds| *seconds > 0);
        let facts = [
            Some(format!("{} open", text::count(service.backlog))),
            due.map(|seconds| format!("due for {}", text::seconds(seconds))),
            service.unpolled_since.map(|_| "nobody polls".to_owned()),
        ];
        text::list(facts.into_iter().flatten())
    }
}
